"""The query that `match_stream` returns. It ends what runs beside it, and reports each micro-batch's counts.

Spark observes only the plan before ``foreachBatch``, and matching happens inside it. So the counts come from
the micro-batch's record, which is complete before Spark reports the progress.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from pyspark.sql import Row, SparkSession
from pyspark.sql.streaming.query import StreamingQuery

from pubsub_cluster.pipeline.spark.failures import jvm_errors
from pubsub_cluster.pipeline.storage.files import locate_table
from pubsub_cluster.pipeline.streaming.records import read_batch

POLL_S = 1.0
METRICS_NAME = "pubsub_cluster"
_OF_EVENTS = ("events", "matches", "rejected_rows")


class ClosingQuery(StreamingQuery):
    """A query that calls `close` once. A caller that has seen it end may delete its checkpoint at once.

    It calls `sync` at each poll and at the end, since no micro-batch may follow to sync the last commit.
    Its progress reports have the row that `metrics` returns for them among their observed metrics.
    """

    def __init__(
        self,
        query: StreamingQuery,
        close: Callable[[], None],
        sync: Callable[[], None],
        metrics: Callable[[Any], Any],
    ) -> None:
        vars(self).update(vars(query))
        self._sync, self._metrics = sync, metrics
        self._close, self._lock, self._closed = close, threading.Lock(), threading.Event()
        threading.Thread(target=self._watch, name="pubsub-cluster-query", daemon=True).start()

    @property
    def lastProgress(self) -> Any:
        """The newest progress report, or None."""
        return self._with_metrics(super().lastProgress)

    @property
    def recentProgress(self) -> list[Any]:
        """The reports that Spark has kept."""
        return list(map(self._with_metrics, super().recentProgress))

    def _with_metrics(self, progress: Any) -> Any:
        if progress and (row := self._metrics(progress)):
            progress.setdefault("observedMetrics", {})[METRICS_NAME] = row
        return progress

    @jvm_errors()
    def stop(self) -> None:
        """Stop the query."""
        try:
            super().stop()
        finally:
            self._close_if_ended()

    @jvm_errors()
    def processAllAvailable(self) -> None:
        """Wait until the query has read everything, as Spark does."""
        super().processAllAvailable()

    @jvm_errors()
    def awaitTermination(self, timeout: int | None = None) -> Any:
        """Wait for the query's end, as Spark does."""
        try:
            return super().awaitTermination(timeout)
        finally:
            self._close_if_ended()

    def _watch(self) -> None:
        while not self._closed.wait(POLL_S):
            self._close_if_ended()

    def _close_if_ended(self) -> None:
        with self._lock:
            with suppress(Exception):  # the session has ended, and with it all of its work
                if self._closed.is_set():
                    return
                is_active = self.isActive
                with suppress(OSError):  # at worst, a power loss then repeats the last micro-batch
                    self._sync()
                if is_active:
                    return
                self._close()
            self._closed.set()


def stream_metrics(session: SparkSession, checkpoint: str | Path, progress: Any) -> Row | None:
    """Return the counts for one progress report of `match_stream`.

    Parameters
    ----------
    session : SparkSession
    checkpoint : path or URI
        That of the stream.
    progress : StreamingQueryProgress or dict
        The ``progress`` of a listener's event, or the query's ``lastProgress``.

    Returns
    -------
    Row or None
        The ``events``, ``matches`` and ``rejected_rows`` of the micro-batch, the ``late_events`` among
        those rejected, and the number of ``invalid_rules``. The report of an idle stream has zeros, and the
        last number of invalid rules. None before the first micro-batch, and after 1,000 further ones.
    """
    fields = (
        progress
        if isinstance(progress, dict)
        else {"batchId": progress.batchId, "durationMs": progress.durationMs}
    )
    has_run = "addBatch" in fields["durationMs"]  # an idle stream reports the id of its next micro-batch
    record = read_batch(locate_table(checkpoint, session), fields["batchId"] - (not has_run))
    if record is None:
        return None
    counts = {name: getattr(record, name) * has_run for name in _OF_EVENTS}
    return Row(**counts, invalid_rules=record.invalid_rules, late_events=(record.late_events or 0) * has_run)
