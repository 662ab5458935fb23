"""The coordinator's interface to the retainer process (`workers.retained.process`).

The process starts with the first batch that has `valid_until`. Batches are forwarded once matched, in
acceptance order, because the retainer treats later arrivals as newer. A new subscription is queried once it
is durable and all earlier batches are forwarded; only its own reply waits. If the process dies, its events
are counted as lost and pending queries get an error.
"""

import itertools
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, field, replace
from typing import Any

import orjson

from pubsub_cluster.base.errors import BusyError, ClusterError
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.events.publish_queue import BUSY_RETRY_AFTER_S, Publication
from pubsub_cluster.coordinator.transport.backend import RETAINER, Backend
from pubsub_cluster.coordinator.watchdog import Watched
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.workers.retained import messages as wire

UNTAKEN_SIZE_BYTES_MAX = 64 << 20
UNTAKEN_BATCHES_MAX = 8_192
IN_FLIGHT_MAX = 256  # unanswered messages; well below the socket's high-water mark
QUESTIONS_MAX = 1_024
SILENCE_S_MAX = 60.0
QUERY_SILENCE_S_MAX = 4.0  # a working retainer sends a heartbeat every second
RESPAWN_DELAY_S = 0.5


@dataclass(slots=True)
class RetainedQuery:
    """A request that waits for the retained events.

    Attributes
    ----------
    message : Ask
    results : list of dict
        Results of the queried items; each gains a ``retained`` field.
    behind : set of int
        Earlier batches that have not been forwarded yet.
    answer : callable
        Sends the reply.
    asked_at_s : float
    is_answered : bool
        An overdue query is answered with an error, but keeps its place in the queues.
    """

    message: wire.Ask
    results: list[dict[str, Any]]
    behind: set[int]
    answer: Callable[[], None]
    asked_at_s: float = field(default_factory=lambda: time.monotonic())
    is_answered: bool = False


@dataclass(slots=True)
class _ForwardedBatch:
    """A batch for the retainer; its message is released once sent."""

    message: wire.Retain | None
    event_count: int
    size_bytes: int


@dataclass(slots=True)
class RetainedService:
    """Forwards batches and queries to the retainer process.

    Parameters
    ----------
    config : ClusterConfig
    backend : Backend
    now_us : callable
        The time by the coordinator's clock.
    """

    config: ClusterConfig
    backend: Backend
    now_us: Callable[[], int]
    active: bool = False  # the process was started: something may be retained
    lost: int = 0
    restarts: int = 0
    _ready: bool = False
    _counts: wire.Counts = field(default_factory=wire.Counts)
    # Batches to retain, in acceptance order; None until matched.
    _open: dict[int, list[_ForwardedBatch] | None] = field(default_factory=dict)
    _waiting: list[RetainedQuery] = field(default_factory=list)  # blocked by those batches
    _queue: deque[_ForwardedBatch | RetainedQuery] = field(default_factory=deque)
    _handed: deque[_ForwardedBatch] = field(default_factory=deque)  # sent
    _asked: dict[int, RetainedQuery] = field(default_factory=dict)  # sent
    _untaken_size_bytes: int = 0
    _untaken: int = 0
    _questions: int = 0
    _number: Iterator[int] = field(default_factory=itertools.count)
    _heard_at_s: float = 0.0
    _past: dict[str, int] = field(default_factory=lambda: {"retained": 0, "expired": 0, "dropped": 0})

    # -- batches -------------------------------------------------------------------------------------

    def admit(self) -> None:
        """Check that the retainer can accept another batch.

        Raises
        ------
        BusyError
            The retainer's backlog is full.
        """
        if self._untaken_size_bytes >= UNTAKEN_SIZE_BYTES_MAX or self._untaken >= UNTAKEN_BATCHES_MAX:
            raise BusyError(
                "too many events are waiting to be retained",
                seen=self._untaken_size_bytes,
                limit=UNTAKEN_SIZE_BYTES_MAX,
                remedy="Retry after `retry_after_s`, or publish without `valid_until`.",
                retry_after_s=10 * BUSY_RETRY_AFTER_S,
            )
        self._start()

    def placed(self, batch_no: int, group: list[Publication]) -> None:
        """Register an accepted batch so that later queries wait for its retained events."""
        if any(publication.valid_until is not None for publication in group):
            self._open[batch_no] = None

    def done(self, batch_no: int, moment: tuple[int, int], answered: list[Publication]) -> None:
        """Forward the successful publications of a batch accepted at `moment` (version, time)."""
        if batch_no not in self._open:
            return
        now_us = self.now_us()
        self._open[batch_no] = [
            self._taken(publication, moment, now_us)
            for publication in answered
            if publication.valid_until is not None and publication.valid_until > now_us
        ]
        self._hand_over()

    def closed(self, batch_no: int) -> None:
        """Drop a failed batch and unblock the queries behind it."""
        if batch_no in self._open:
            self._open[batch_no] = []
            self._hand_over()

    def _hand_over(self) -> None:
        """Queue matched batches in acceptance order, followed by the queries they unblock."""
        while self._open:
            batch_no, handed = next(iter(self._open.items()))
            if handed is None:
                break
            del self._open[batch_no]
            self._queue.extend(handed)
            waiting, self._waiting = self._waiting, []
            for question in waiting:
                question.behind.discard(batch_no)
                (self._waiting if question.behind else self._queue).append(question)
        self._send()

    def _taken(self, publication: Publication, moment: tuple[int, int], now_us: int) -> _ForwardedBatch:
        _, publisher, batch_id = publication.key
        assert publication.valid_until is not None
        ends = (*moment, publication.valid_until, now_us)
        buffers = list(publication.buffers)
        message = wire.Retain(publisher, batch_id, *ends, publication.form.batch, buffers)
        handed = _ForwardedBatch(message, publication.form.event_count, publication.size_bytes)
        self._untaken += 1
        self._untaken_size_bytes += handed.size_bytes
        self._start()
        return handed

    # -- subscriptions -------------------------------------------------------------------------------

    @property
    def idle(self) -> bool:
        """Whether no query is pending."""
        return not self._questions

    def ask(
        self,
        made: list[tuple[int, Change]],
        results: list[dict[str, Any]],
        retained_max: int,
        answer: Callable[[], None],
    ) -> None:
        """Add matching retained events to the results of new subscriptions, then call `answer`.

        Parameters
        ----------
        made : list of (int, Change)
            Index of the result, and the change.
        results : list of dict
        retained_max : int
            Maximum events per subscription.
        answer : callable
        """
        now_us = self.now_us()
        wanted = [
            (results[idx], wire.Wanted(change.version, change.expression or b"", tenant_of(change.owner)))
            for idx, change in made
            if results[idx]["ok"]
            and (change.valid_from is None or change.valid_from <= now_us)
            and (change.valid_until is None or now_us < change.valid_until)
        ]
        if not wanted or not self.active:
            answer()
            return
        items = [item for _, item in wanted]
        message = wire.Ask(next(self._number), now_us, retained_max, items)
        question = RetainedQuery(message, [result for result, _ in wanted], set(self._open), answer)
        self._questions += 1
        if self._questions > QUESTIONS_MAX:
            self._refuse(question, f"{QUESTIONS_MAX} queries are already waiting")
            return
        (self._waiting if question.behind else self._queue).append(question)
        self._send()

    def _refuse(self, question: RetainedQuery, seen: str) -> None:
        error = ClusterError(
            "the subscription was created, but retained events could not be searched",
            seen=seen,
            remedy="Publish the events again to reach this subscription. `status` reports lost events.",
        )
        self._answer(question, [{"error": error.to_dict()}] * len(question.results))

    def _answer(self, question: RetainedQuery, found: list[Any]) -> None:
        if question.is_answered:
            return
        for result, retained in zip(question.results, found, strict=True):
            if retained is not None:
                result["retained"] = retained
        question.is_answered = True
        self._questions -= 1
        question.answer()

    def _queries(self) -> list[RetainedQuery]:
        queued = (one for one in self._queue if isinstance(one, RetainedQuery))
        return [*self._asked.values(), *queued, *self._waiting]

    # -- the process ---------------------------------------------------------------------------------

    def _start(self) -> None:
        if not self.active:
            self.active = True
            self.backend.attach(RETAINER, self)
            self.backend.spawn(RETAINER, 0.0)

    def _send(self) -> None:
        while self._ready and self._queue and len(self._handed) + len(self._asked) < IN_FLIGHT_MAX:
            entry = self._queue.popleft()
            if isinstance(entry, RetainedQuery) and entry.is_answered:
                continue
            self.backend.send(RETAINER, wire.encode(entry.message))
            if isinstance(entry, RetainedQuery):
                self._asked[entry.message.number] = entry
            else:
                entry.message = None
                self._handed.append(entry)

    def take_schema(self, schema: Schema) -> None:
        """Switch to an extended schema."""
        self.config = replace(self.config, schema=schema)
        if self._ready:
            self.backend.send(RETAINER, wire.encode(wire.SchemaExtended(schema.to_json())))

    def heard(self, body: bytes) -> None:
        """Handle a message from the retainer."""
        self._heard_at_s = time.monotonic()
        match wire.decode_from_retainer(body):
            case wire.RetainerHello():
                config = self.config
                bounds = (config.retained_events_max, config.retained_bytes_max)
                age_us = int(config.retained_age_s * 1_000_000)
                setup = wire.RetainerSetup(config.schema.to_json(), asdict(config.limits), *bounds, age_us)
                self.backend.send(RETAINER, wire.encode(setup))
                self._ready = True
            case wire.Retained(counts):
                self._counts = counts
                handed = self._handed.popleft()
                self._untaken -= 1
                self._untaken_size_bytes -= handed.size_bytes
            case wire.Found(number, answers):
                found = [orjson.Fragment(answer) if answer else None for answer in answers]
                self._answer(self._asked.pop(number), found)
            case wire.RetainerHeartbeat(counts):
                self._counts = counts
                self.backend.send(RETAINER, wire.encode(wire.Now(self.now_us())))
        self._send()

    def tick(self, now_s: float) -> None:
        """Fail the queries that wait for a silent retainer; a working one enforces its own deadline."""
        if self._ready and self._questions and now_s - self._heard_at_s > QUERY_SILENCE_S_MAX:
            for question in self._queries():
                if now_s - question.asked_at_s > QUERY_SILENCE_S_MAX:
                    self._refuse(
                        question, f"{QUERY_SILENCE_S_MAX:g} s of silence from a frozen or busy retainer"
                    )

    def watched(self, now_s: float) -> Watched:
        """Describe the process to the watchdog."""
        is_overdue = self._ready and now_s - self._heard_at_s > SILENCE_S_MAX
        return Watched("retainer", self.backend.pid(RETAINER), is_overdue=is_overdue)

    def died(self) -> None:
        """Count the lost events, fail pending queries and restart the retainer."""
        sent = [*self._handed, *(entry for entry in self._queue if isinstance(entry, _ForwardedBatch))]
        self.lost += self._counts.events + sum(handed.event_count for handed in sent)
        for name in self._past:
            self._past[name] += getattr(self._counts, name)
        questions = self._queries()
        self._waiting, self._counts, self._ready = [], wire.Counts(), False
        for kept in (self._handed, self._queue, self._asked):
            kept.clear()
        held = [handed for several in self._open.values() for handed in several or ()]
        self._untaken, self._untaken_size_bytes = len(held), sum(handed.size_bytes for handed in held)
        self.restarts += 1
        self.backend.spawn(RETAINER, time.monotonic() + RESPAWN_DELAY_S)
        for question in questions:
            self._refuse(question, "the retainer process died")

    def status(self) -> dict[str, Any]:
        """Return the retainer's status."""
        past = {name: count + getattr(self._counts, name) for name, count in self._past.items()}
        return {
            "pid": self.backend.pid(RETAINER),
            "events": self._counts.events,
            "size_bytes": self._counts.size_bytes,
            **past,
            "lost": self.lost,
            "untaken_batches": self._untaken,
            "restarts": self.restarts,
        }
