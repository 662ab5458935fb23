"""Times small durable writes outside a cluster, to tell the disk's pauses from the cluster's."""

import os
import time
from pathlib import Path

GAP_S = 0.03


def bare_syncs_s(path: Path, seconds: float) -> list[float]:
    """Sync single bytes to a file for some time; return how long each took."""
    times_s, end_s = [], time.perf_counter() + seconds
    with path.open("ab", buffering=0) as file:
        while (start_s := time.perf_counter()) < end_s:
            file.write(b".")
            os.fdatasync(file.fileno())
            times_s.append(time.perf_counter() - start_s)
            time.sleep(GAP_S)
    return times_s
