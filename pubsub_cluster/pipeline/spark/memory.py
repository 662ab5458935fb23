"""How much memory an executor has for its Python workers, which map the layouts."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

import pyarrow as pa

from pubsub_cluster.pipeline.spark.features import is_local
from pubsub_cluster.system.memory_limit import usable_memory_bytes

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

OVERHEAD_BYTES_MIN = 384 << 20
"""The least that Spark gives an executor beside its heap."""
_measured: WeakKeyDictionary[SparkSession, int] = WeakKeyDictionary()


def executor_memory_bytes(spark: SparkSession | None) -> int:
    """Return an executor's memory outside its JVM heap. On a cluster, one task per session measures it."""
    if spark is None or is_local(spark):
        return usable_memory_bytes()
    if spark not in _measured:
        (row,) = spark.range(0, 1, 1, 1).mapInArrow(_measure, "size long").collect()
        _measured[spark] = memory_beside_heap(row["size"], lambda name: spark.conf.get(name, None))
    return _measured[spark]


def memory_beside_heap(container_bytes: int, setting: Callable[[str], str | None]) -> int:
    """Return what Spark's settings leave to Python in a container or host of this size."""
    heap = _bytes(setting("spark.executor.memory") or "1g")
    limits = [max(container_bytes - heap, OVERHEAD_BYTES_MIN)]
    if python := _bytes(setting("spark.executor.pyspark.memory") or "0"):
        limits.append(python)
    elif setting("spark.master") == "yarn":  # it may enforce its limit without a control group
        factor = float(setting("spark.executor.memoryOverheadFactor") or 0.1)
        overhead = _bytes(setting("spark.executor.memoryOverhead") or "0")
        limits.append(overhead or max(int(factor * heap), OVERHEAD_BYTES_MIN))
    return min(limits)


def _bytes(size: str) -> int:
    """Convert a memory setting, which Spark has validated; its default unit is MiB."""
    number, unit = re.findall(r"(\d+)([bkmgtp]?)", size.lower())[0]
    return int(number) << 10 * "bkmgtp".index(unit or "m")


def _measure(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for _ in batches:
        yield pa.RecordBatch.from_pydict({"size": [usable_memory_bytes()]})
