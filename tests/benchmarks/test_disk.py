"""The disk probe, which is the control for durable changes."""

import multiprocessing
import time
from pathlib import Path

from benchmarks.probes.disk import watching

SEEN_S_MAX = 20.0


def test_disk_probe_times_syncs_and_leaves_no_process_or_file(tmp_path: Path) -> None:
    before = multiprocessing.active_children()
    with watching(str(tmp_path), 500.0) as page:
        took_s: list[float] = []
        deadline = time.monotonic() + SEEN_S_MAX
        while len(took_s) < 5:
            assert time.monotonic() < deadline
            took_s += page.took_s()
        assert min(took_s) > 0.0
    assert multiprocessing.active_children() == before
    assert not list(tmp_path.iterdir())
