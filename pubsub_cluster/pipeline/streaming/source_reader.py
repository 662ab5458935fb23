"""Reads an owner's notifications as a Spark stream, at most once.

The reader listens on the driver's host from the start of the query. Notifications published while it is not
listening are neither kept nor counted. A row's ``dropped`` counts those that the cluster or the reader's
bounded queue discarded just before it.

A micro-batch interrupted by a stop is lost, because it existed only in memory. After a restart it is replaced
by one row with the count in ``dropped`` and no event.
"""

import logging
import threading
from collections.abc import Iterator
from typing import Any

import orjson
from pyspark.sql.datasource import SimpleDataSourceStreamReader

from pubsub_cluster.client import Client
from pubsub_cluster.client.listener import NotificationQueue
from pubsub_cluster.client.notifications import Notification

log = logging.getLogger("pubsub_cluster.pipeline")

ROWS_PER_READ_MAX = 50_000
Row = tuple[Any, ...]


class NotificationReader(SimpleDataSourceStreamReader):
    """The stream reader; its offset is the number of notifications consumed.

    `client` has the arguments of `Client`.
    """

    def __init__(self, owner: str, client: dict[str, Any]) -> None:
        self._owner = owner
        self._client = client
        self._listening: BackgroundListener | None = None

    def initialOffset(self) -> dict[str, int]:
        """Begin to listen."""
        self._queue()
        return {"taken": 0}

    def read(self, start: dict[str, int]) -> tuple[Iterator[Row], dict[str, int]]:
        """Return the queued notifications and the new offset."""
        rows = [_row_of(one) for one in self._queue().take(ROWS_PER_READ_MAX)]
        return iter(rows), {"taken": start["taken"] + len(rows)}

    def readBetweenOffsets(self, start: dict[str, int], end: dict[str, int]) -> Iterator[Row]:
        """Report a replayed range as lost. Spark also calls this with an empty range at the start."""
        lost = end["taken"] - start["taken"]
        return iter([(self._owner, *[None] * 7, lost)] if lost else [])

    def _queue(self) -> BackgroundListener:
        if self._listening is None:
            self._listening = BackgroundListener(self._owner, self._client)
        return self._listening


class BackgroundListener:
    """Queues notifications from a daemon thread with its own client.

    Raises `PubSubError` if the cluster does not answer, or refuses the listener.
    """

    def __init__(self, owner: str, client: dict[str, Any]) -> None:
        self._queued = NotificationQueue()
        self._error: BaseException | None = None
        self._begun = threading.Event()
        threading.Thread(target=self._listen, args=(owner, client), daemon=True).start()
        self._begun.wait()
        self._check()

    def take(self, count_max: int) -> list[Notification]:
        """Return queued notifications without blocking; re-raise the listener thread's error."""
        self._check()
        return [self._queued.popleft() for _ in range(min(count_max, len(self._queued)))]

    def _check(self) -> None:
        if self._error is not None:
            raise self._error

    def _listen(self, owner: str, client_options: dict[str, Any]) -> None:
        try:
            with (
                Client(**client_options) as client,
                client.listen(owner, on_silence=_log_disconnect, on_return=_log_reconnect) as listener,
            ):
                self._begun.set()
                for notification in listener:
                    self._queued.put(notification)
        except BaseException as error:  # re-raised in the reading thread
            self._error = error
        finally:
            self._begun.set()


def _row_of(one: Notification) -> Row:
    event = orjson.dumps(one.event).decode()
    place = (one.owner, one.publisher, one.batch_id, one.event_index)
    return (*place, list(one.handles), list(one.ids), event, one.sequence, one.dropped)


def _log_disconnect() -> None:
    log.warning("lost the connection to the cluster; waiting to reconnect")


def _log_reconnect() -> None:
    log.warning("reconnected to the cluster")
