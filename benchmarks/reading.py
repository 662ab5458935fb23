"""Compares the file reader with pyarrow and with plain line splitting, and measures its memory.

Run ``python -m benchmarks.reading``. Times are CPU seconds on one thread.
"""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
from pyarrow import csv, parquet

from pubsub_cluster.benchmarks.clock import timed
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)
from pubsub_cluster.readers import Reader
from pubsub_cluster.readers.formats.tables import table_lines

ROW_COUNT = 100_000
SCALE = 10
_READ_AND_REPORT = """
import sys
from pubsub_cluster.readers import Reader
for block in Reader(sys.argv[1]).blocks(tables=True): pass
print(open("/proc/self/status").read())
"""


def write_files(folder: Path) -> None:
    """Write seeded orders in each format, once and `SCALE` times over."""
    chance = np.random.default_rng(1)
    table = pa.table(
        {
            "id": np.arange(ROW_COUNT),
            "city": chance.choice(["Berlin", "Köln", "New York", "Paris"], ROW_COUNT),
            "title": [f"Item {number}, used" for number in chance.integers(0, 50_000, ROW_COUNT)],
            "price": chance.uniform(0, 500, ROW_COUNT).round(2),
            "rooms": pa.array(chance.integers(0, 9, ROW_COUNT), mask=chance.random(ROW_COUNT) < 0.1),
            "paid": chance.random(ROW_COUNT) < 0.5,
            "day": (np.datetime64("2026-01-01") + chance.integers(0, 365, ROW_COUNT)).astype(str),
        }
    )
    lines = table_lines(table)
    for scale in (1, SCALE):
        whole = pa.concat_tables([table] * scale)
        csv.write_csv(whole, folder / f"{scale}.csv")
        parquet.write_table(whole, folder / f"{scale}.parquet")
        (folder / f"{scale}.ndjson").write_bytes(b"\n".join(lines * scale) + b"\n")
        (folder / f"{scale}.json").write_bytes(b"[" + b",".join(lines * scale) + b"]")


def _read(path: Path) -> int:
    return sum(len(block.numbers) for block in Reader(path).blocks(tables=True))


def _split_lines(path: Path) -> int:
    with path.open("rb") as file:
        return sum(len(chunk.split(b"\n")) - 1 for chunk in iter(partial(file.read, 1 << 20), b""))


BASELINES: dict[str, Callable[[Path], int]] = {
    "ndjson": _split_lines,
    "csv": lambda path: len(csv.read_csv(path, csv.ReadOptions(use_threads=False))),
    "parquet": lambda path: len(parquet.read_table(path, use_threads=False)),
}


def _seconds(read: Callable[[Path], int], path: Path) -> float:
    row_count, _, cpu_s = timed(partial(read, path))
    if row_count != ROW_COUNT * SCALE:
        raise AssertionError(f"wrong number of rows in {path.name}")
    return cpu_s


def _peak_mib(path: Path) -> int:
    status = subprocess.check_output([sys.executable, "-c", _READ_AND_REPORT, path], text=True)
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) >> 10


@benchmark("reading", rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Alternate the reader with each format's baseline, and measure peak memory at both sizes."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        write_files(folder)
        for suffix in (*BASELINES, "json"):
            results, path = Results(suffix), folder / f"{SCALE}.{suffix}"
            if suffix in BASELINES:
                readers = {"reader": _read, "baseline": BASELINES[suffix]}
                times = alternate(
                    {key: partial(_seconds, read, path) for key, read in readers.items()}, options.rounds
                )
                for key, seconds in times.items():
                    results.add(key, "s", *seconds)
                results.add_ratio("reader / baseline", times["reader"], times["baseline"])
            for scale in (1, SCALE):
                results.add(
                    f"peak memory, {scale * ROW_COUNT:,} rows", "MiB", _peak_mib(folder / f"{scale}.{suffix}")
                )
            yield results


if __name__ == "__main__":
    raise SystemExit(main())
