"""Gathers the single events of `send` into batches.

One batch is in flight at a time, and the events that arrive meanwhile form the next. That keeps the order
across retries and restarts, because the connection resends a batch until it is answered.

By default an event waits for nothing else, because the process may end without an exit handler. A client that
*lingers* has two more waits. After a burst, the next event waits a moment, because another burst is likely. A
busy cluster names a *beat*, and events then wait for the beat, so that the batches of all processes share a
commit (`coordinator.events.linger`).

Ctrl-C may raise at any call. So events move from waiting to in flight to finished by assignments with no call
between them, and `advance` continues from any of these states.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import (
    BusyError,
    EventError,
    LimitError,
    PoisonBatchError,
    PubSubError,
    QuotaError,
)
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.calls.matches import matches_from_reply
from pubsub_cluster.client.session import Session
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.protocol.batch.payload import (
    DECODE_ERRORS,
    Payload,
    document_from_dict,
    json_bytes,
    payload_from_documents,
)
from pubsub_cluster.protocol.batch.python_values import fields_of
from pubsub_cluster.protocol.messages import Answer, Op

WAITING_EVENTS_MAX = 4_096
WAITING_BYTES_MAX = 1 << 20
"""`send` blocks while this many events or bytes wait behind the batch in flight."""
BEAT_KEPT_S = 1.0  # after so long without a reply, the cluster may be quiet again
OFFSET_BYTES = 8
_BRACE = ord("{")  # starts each JSON document here, and no MessagePack map

type OnSendError = Callable[[Any, PubSubError], object]


def document_of(event: Any) -> bytes:
    """Return a copy of one event, as MessagePack or JSON; raise `EventError` if it has neither form."""
    if type(event) is dict:
        return document_from_dict(event)
    if isinstance(event, str | bytes | bytearray | memoryview):
        if (document := json_bytes(event).strip()).startswith(b"{"):
            return document
    elif (fields := fields_of(event)) is not None:
        return document_from_dict(fields)
    raise EventError(
        "this is not one event",
        seen=type(event).__name__,
        remedy="Pass a dict, a model, a dataclass or one JSON object. Use `publish` for a batch.",
    )


def payload_of_documents(documents: list[bytes]) -> Payload:
    """Return the payload of results of `document_of` that have the same format."""
    return payload_from_documents("json" if documents[0][0] == _BRACE else "msgpack", documents)


def _event_of(document: bytes) -> Any:
    try:
        return document if document[0] == _BRACE else msgspec.msgpack.decode(document)
    except (*DECODE_ERRORS, TypeError):
        return document


class _Beat(NamedTuple):
    """One moment at which the cluster wants batches, and the time from each to the next."""

    at_s: float
    interval_s: float

    def next_s(self, now_s: float) -> float:
        return self.at_s + math.ceil((now_s - self.at_s) / self.interval_s) * self.interval_s

    def steadied(self, known: _Beat | None) -> _Beat:
        """A reply that is read late makes the beat seem later, never earlier. So follow that only slowly."""
        late_s = 0.0 if known is None else (self.at_s - known.at_s) % self.interval_s
        return _Beat(self.at_s - 0.95 * late_s, self.interval_s) if late_s < self.interval_s / 2 else self


class SendBuffer:
    """The unconfirmed events of `send` in one process. Use it only while holding the session.

    Parameters
    ----------
    session : Session
        Calls `advance` whenever it has read messages and at `due_s`, and `report` where a callback may run.
    batch_fields : callable
        Returns the header fields of a new batch.
    on_error : callable or None
        Gets each event that fails, and its error. Without it, `raise_error` raises the first.
    """

    def __init__(
        self, session: Session, batch_fields: Callable[[], dict[str, Any]], on_error: OnSendError | None
    ) -> None:
        self._session, self._batch_fields, self._on_error = session, batch_fields, on_error
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._leave_s: float | None = None  # when the waiting events may go; None once they are hurried
        self._is_burst = False  # the latest event came while earlier ones were unconfirmed
        self._beat: _Beat | None = None
        self._may_be_held = False  # the batch in flight, by the cluster
        self._request: Request | None = None
        self._in_flight: list[bytes] = []
        self._fields: dict[str, Any] = {}  # of that batch; if it is submitted again, its id prevents a repeat
        self._finished_count = 0  # events that were confirmed or have failed
        self._give_up_s = math.inf  # `timeout_s` after the latest event or progress
        # A rate quota admits a batch of any size and then refuses for as long as that batch is worth. A
        # client that waits for quotas therefore starts small, and doubles until it has to wait.
        self._batch_events_max = 1 if session.connection.waits_for_quota else WAITING_EVENTS_MAX
        self._suspect_count = 0  # so many of the first waiting events were refused together
        self._failures: deque[tuple[Any, PubSubError]] = deque()  # for `on_error`
        self._reporter: int | None = None  # the thread that is calling it
        self._error: Exception | None = None  # for `raise_error`
        self._error_count = 0

    @property
    def is_busy(self) -> bool:
        """Whether events are in flight or waiting."""
        return bool(self._in_flight or self._waiting)

    @property
    def has_failures(self) -> bool:
        """Whether `report` has something to do."""
        return bool(self._failures) and self._reporter is None

    @property
    def due_s(self) -> float:
        """When `advance` must be called although no message has come."""
        return (self._leave_s or 0.0) if self._waiting and self._request is None else math.inf

    def rest_until_s(self) -> float | None:
        """Return when the next batch is likely to be due, or None while one is in flight."""
        if self._in_flight:
            return None
        return self.due_s if self._waiting else self._next_beat_s(time.monotonic()) or math.inf

    def add(self, document: bytes) -> bool:
        """Accept an event; return False if the caller must `wait_for_room`."""
        now_s = time.monotonic()
        self._give_up_s = now_s + self._session.timeout_s
        is_first, was_burst = not self._waiting, self._is_burst
        self._is_burst = self._session.lingers and bool(self._waiting or self._in_flight)
        if is_first:
            gather_s = self._session.gather_s if was_burst else 0.0
            self._leave_s = self._next_beat_s(now_s) or now_s + gather_s
        self._waiting_bytes += len(document)
        self._waiting.append(document)
        if is_first or now_s >= self.due_s:
            if is_first and not was_burst:
                self.advance()
            self._session.keep_reading()
        return self._has_room() and not self._failures and self._error is None

    def hurry(self) -> None:
        """Let the events accepted so far wait for no others, here or in the cluster."""
        self._leave_s = None
        if self._request is None:
            self.advance()
        elif self._may_be_held:
            self._may_be_held = False
            self._session.post(Op.PING, {"hurry": True})

    def refuse(self, event: Any, error: PubSubError) -> None:
        """Note an event that has failed."""
        self._note([(event, error)])

    async def wait_for_room(self) -> None:
        """Wait until the buffer can take another event."""
        await self._wait(self._has_room)

    async def wait_for_all(self) -> None:
        """Wait until the events accepted so far are confirmed or have failed."""
        count = self._finished_count + len(self._in_flight) + len(self._waiting)
        await self._wait(lambda: self._finished_count >= count)

    def advance(self) -> None:
        """Take the reply to the batch in flight if it has come, and send the next batch if it is due."""
        if (request := self._request) is not None:
            if not request.finished:
                return
            self._take_reply(request)
        elif self._waiting:  # the cluster is not at fault for the time that they have gathered
            self._give_up_s = time.monotonic() + self._session.timeout_s
        while self._request is None and (self._in_flight or time.monotonic() >= self.due_s):
            self._submit()

    def report(self) -> None:
        """Pass the failed events to `on_error`, unless a call of it is running."""
        if not self.has_failures or self._on_error is None:
            return
        try:
            self._reporter = threading.get_ident()
            while self._failures:
                try:
                    self._session.unlocked(self._on_error, *self._failures.popleft())
                except Exception as error:
                    self.raise_later(error)
                    self._error_count += 1
                except BaseException:  # `on_error` may not have seen it
                    self._error_count += 1
                    raise
        finally:
            self._reporter = None

    def raise_later(self, error: Exception) -> None:
        """Keep an error that has no caller for `raise_error`, unless an earlier one is kept."""
        self._error = self._error or error

    def raise_error(self) -> None:
        """Raise the first error since the last call, with the number of events that have failed."""
        if (error := self._error) is None:
            return
        count = self._error_count
        if count and self._on_error is None and isinstance(error, PubSubError):
            error.fields["failed_count"] = count
            error.add_note(f"{count:,} of the events given to `send` failed; this is the error of the first.")
        self._error, self._error_count = None, 0
        raise error

    def take_unconfirmed_count(self) -> int:
        """Give up on all events; return how many were neither confirmed nor reported."""
        pending_count = len(self._in_flight) + len(self._waiting)
        count = pending_count + len(self._failures) + self._error_count
        self._finished_count += pending_count
        self._request, self._in_flight, self._waiting, self._waiting_bytes = None, [], [], 0
        self._error, self._error_count = None, 0
        self._failures.clear()
        return count

    def _next_beat_s(self, now_s: float) -> float | None:
        if self._beat is not None and now_s >= self._beat.at_s + BEAT_KEPT_S:
            self._beat = None
        return None if self._beat is None else self._beat.next_s(now_s)

    def _has_room(self) -> bool:
        return len(self._waiting) < WAITING_EVENTS_MAX and self._waiting_bytes < WAITING_BYTES_MAX

    async def _wait(self, done: Callable[[], bool]) -> None:
        """Wait for `done`, and until the failures so far are reported. The requests' deadlines bound it."""
        allowed = (None, threading.get_ident())  # `on_error` itself may send and flush
        self.hurry()
        await self._session.wait_until(lambda: done() and self._reporter in allowed)
        self.report()

    def _submit(self) -> None:
        session = self._session
        timeout_s = self._give_up_s - time.monotonic()
        if session.closed or timeout_s <= 0:
            error = session.connection.no_reply("the event was not sent, because earlier ones got no answer")
            self._take(len(self._waiting))
            self._fail(error)
            return
        assert session.connection.hello is not None
        limits = session.connection.hello["limits"]
        size_bytes_max, events_max = limits["batch_size_bytes_max"], limits["events_per_batch_max"]
        if not self._in_flight:
            self._fields = self._batch_fields()
            if self._leave_s is not None and session.lingers:
                self._fields["on_beat"] = self._beat is not None
            self._take(self._next_count(size_bytes_max, events_max))
        self._may_be_held = self._fields.get("on_beat", False)
        can_shrink = len(self._in_flight) > 1
        try:
            payload = payload_of_documents(self._in_flight)
            one = publication_of(payload, Answer.NONE, False, {**self._fields}, size_bytes_max, events_max)
            request = session.submit(Op.PUBLISH, one.fields, one.buffers, timeout_s)
        except PubSubError as error:  # an event that is larger than a batch may be
            self._fail(error.detached())
            return
        request.can_shrink, self._request = can_shrink, request

    def _next_count(self, size_bytes_max: int, events_max: int) -> int:
        """Return how many of the first waiting events have one format and fit into a batch; at least one."""
        count_max = min(self._batch_events_max, events_max)
        if self._suspect_count:
            count_max = min(count_max, max(self._suspect_count // 2, 1))
        documents = self._waiting[:count_max]
        is_json, free_bytes = documents[0][0] == _BRACE, size_bytes_max - OFFSET_BYTES
        for count, document in enumerate(documents):
            free_bytes -= len(document) + OFFSET_BYTES
            if free_bytes < 0 or (document[0] == _BRACE) is not is_json:
                return max(count, 1)
        return len(documents)

    def _take(self, count: int) -> None:
        documents = self._waiting[:count]
        self._waiting_bytes -= sum(map(len, documents))
        self._in_flight += documents
        del self._waiting[:count]

    def _take_reply(self, request: Request) -> None:
        error, documents = request.error, self._in_flight
        if error is None or _may_be_due_to_one_event(error):
            self._give_up_s = time.monotonic() + self._session.timeout_s
        if error is None:
            self._accept(request)
        elif len(documents) > 1 and (_may_be_due_to_one_event(error) or _is_queue_full(error)):
            self._suspect_count, self._batch_events_max = len(documents), len(documents) // 2
            self._waiting_bytes += sum(map(len, documents))
            self._leave_s = None
            self._waiting[:0], self._in_flight, self._request = documents, [], None
        else:
            self._fail(error)

    def _accept(self, request: Request) -> None:
        assert request.reply is not None
        documents = self._in_flight
        if "on_beat" in self._fields:
            beat = request.reply.header.get("beat")
            self._beat = beat and _Beat(request.finished_at_s + beat[0], beat[1]).steadied(self._beat)
        try:
            refused = matches_from_reply(request.reply, Answer.NONE, False, {}).refused
        except PubSubError as error:
            self._fail(error.detached())
            return
        self._finish([(_event_of(documents[event_idx]), refused[event_idx]) for event_idx in sorted(refused)])
        self._suspect_count = max(self._suspect_count - len(documents), 0)
        if (refusal := request.refusal) is not None and refusal.fields.get("limit_name") == "event_rate":
            self._batch_events_max = max(min(self._batch_events_max, int(refusal.limit)), 1)
        elif self._waiting and len(documents) == self._batch_events_max:
            self._batch_events_max = min(2 * len(documents), WAITING_EVENTS_MAX)

    def _fail(self, error: PubSubError) -> None:
        self._finish([(_event_of(document), error) for document in self._in_flight])
        self._suspect_count = 0

    def _finish(self, failures: list[tuple[Any, PubSubError]]) -> None:
        count = self._finished_count + len(self._in_flight)
        if failures:
            self._note(failures)
        self._finished_count, self._in_flight, self._request = count, [], None

    def _note(self, failures: list[tuple[Any, PubSubError]]) -> None:
        if self._on_error is not None:
            self._failures += failures
            return
        self._error_count += len(failures)
        if self._error is None:
            event, error = failures[0]
            error.fields["event"], self._error = event, error


def _may_be_due_to_one_event(error: PubSubError) -> bool:
    return isinstance(error, LimitError | PoisonBatchError) and not isinstance(error, QuotaError)


def _is_queue_full(error: PubSubError) -> bool:
    return isinstance(error, BusyError) and error.fields.get("limit_name") == "backlog_max"
