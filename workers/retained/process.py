"""The retainer process: stores events and matches new subscriptions against them.

The coordinator starts it for the first batch with `valid_until`. It maps no shared memory, and only replies
to new subscriptions wait for it. Queries run round-robin in time slices, with batches stored in between.
"""

import argparse
import logging
import os
import threading
import time
from collections import deque
from dataclasses import dataclass, field

import msgspec
import orjson
import zmq

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice
from pubsub_cluster.base.errors import ClusterError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import configure_logging
from pubsub_cluster.system.process import DEFAULT_SLICE_US, leave, set_time_slice, tie_to_parent
from pubsub_cluster.workers.retained import messages as wire
from pubsub_cluster.workers.retained.store import Batch, RetainedEvents, matches_as_json

HEARTBEAT_S = 1.0
SLICE_S = 0.02  # time slice per query
WORK_S_MAX = 4.0  # CPU time per query
ANSWER_S_MAX = 8.0  # from its arrival: outlasts one slow query, but not a client's default timeout
REPLY_SIZE_BYTES_MAX = 1 << 20
"""The most event bytes in one reply. Further matches are only counted."""
log = logging.getLogger("pubsub_cluster.retainer")


@dataclass(slots=True)
class PendingQuery:
    """An `Ask` in progress. Items get an error after the monotonic time `until_s`, or `WORK_S_MAX`."""

    asked: wire.Ask
    until_s: float
    answers: list[bytes] = field(default_factory=list)
    bytes_left: int = REPLY_SIZE_BYTES_MAX
    work_s: float = 0.0

    @property
    def is_done(self) -> bool:
        """Every item has its answer."""
        return len(self.answers) == len(self.asked.items)


class KernelsNeeded(Exception):
    """The next item has a check. It can be answered once the kernels are loaded."""


class QueryRunner:
    """Runs queries against the retained events."""

    def __init__(
        self, schema: Schema, limits: Limits, events: RetainedEvents, has_kernels: bool = True
    ) -> None:
        self.has_kernels = has_kernels
        self._schema, self._limits = schema, limits
        self._reader = ExpressionReader(schema, limits)
        self._events = events

    def work(self, query: PendingQuery, until_s: float) -> None:
        """Answer at least one item of a query, and continue until `until_s`; raises `KernelsNeeded`."""
        is_spent = query.work_s >= WORK_S_MAX
        if is_spent or time.monotonic() >= query.until_s:
            cause = f"{WORK_S_MAX:g} s of work" if is_spent else f"{ANSWER_S_MAX:g} s in a busy retainer"
            late = orjson.dumps({"error": unanswered(f"more than {cause}").to_dict()})
            query.answers += [late] * (len(query.asked.items) - len(query.answers))
        while not query.is_done:
            item = query.asked.items[len(query.answers)]
            started_s = time.thread_time()
            try:
                with TimeSlice(WORK_S_MAX):
                    answer = self._answer(query, item)
            except KernelsNeeded:
                raise
            except OutOfTime as slow:
                answer = orjson.dumps({"error": unanswered(f"the pattern {slow} is too slow").to_dict()})
            except Exception as error:  # the subscription exists, so report the failure in its reply
                log.exception("retained events could not be searched")
                answer = orjson.dumps({"error": unanswered(repr(error)).to_dict()})
            query.answers.append(answer)
            query.work_s += time.thread_time() - started_s
            if time.monotonic() >= until_s:
                return

    def _answer(self, query: PendingQuery, item: wire.Wanted) -> bytes:
        asked = query.asked
        form = self._reader.normalised(msgspec.json.decode(item.expression))
        if not self.has_kernels and check_of(form) is not None:
            raise KernelsNeeded
        count, matches = self._events.matching(form, item.version, asked.now_us, asked.told_max, item.tenant)
        shown: deque[bytes] = deque()
        for text in reversed(matches_as_json(matches) if query.bytes_left > 0 else ()):
            query.bytes_left -= len(text)
            if query.bytes_left < 0:
                break
            shown.appendleft(text)
        if not count:
            return b""
        return b'{"count":%d,"events":[%b]}' % (count, b",".join(shown))


def unanswered(seen: str | None = None) -> ClusterError:
    """Return the error for a subscription that was created but not matched against retained events."""
    return ClusterError(
        "the subscription was created, but retained events could not be searched",
        seen=seen,
        remedy="Publish the events again to reach this subscription. `status` reports lost events.",
    )


class RetainerLoop:
    """The retainer's event loop, connected to the coordinator at `endpoint`."""

    _runner: QueryRunner  # from `_configure` on

    def __init__(self, endpoint: str) -> None:
        self._context = zmq.Context()
        self._socket = self._context.socket(zmq.DEALER)
        self._socket.setsockopt(zmq.LINGER, 0)
        self._socket.setsockopt(zmq.IDENTITY, f"r.{os.getpid()}".encode())
        self._socket.connect(endpoint)
        self._queries: deque[PendingQuery] = deque()
        self._heartbeat_at_s = 0.0

    def run(self) -> int:
        """Serve until shutdown."""
        self._send(wire.RetainerHello(os.getpid()))
        while True:
            is_idle = not self._socket.poll(0 if self._queries else int(HEARTBEAT_S * 1_000))
            if not is_idle and not self._take(wire.decode_to_retainer(self._socket.recv())):
                self._context.destroy(linger=0)
                return 0
            if self._queries:
                self._work()
            if time.monotonic() - self._heartbeat_at_s >= HEARTBEAT_S:
                self._heartbeat()

    @fault_point("retainer.message")
    def _take(self, message: wire.ToRetainer) -> bool:
        """Handle or queue a message; return False on shutdown."""
        match message:
            case wire.RetainerSetup() as setup:
                self._configure(setup)
            case wire.SchemaExtended(given):
                schema = Schema.from_json(given)
                self._events.schema = schema
                self._runner = QueryRunner(schema, self._limits, self._events, self._runner.has_kernels)
            case wire.Retain() as batch:
                self._retain(batch)
            case wire.Ask() as asked:
                self._queries.append(PendingQuery(asked, time.monotonic() + ANSWER_S_MAX))
            case wire.Now(now_us):
                self._events.tick(now_us)
            case wire.RetainerShutdown():
                return False
        return True

    @fault_point("retainer.configure")
    def _configure(self, setup: wire.RetainerSetup) -> None:
        limits, schema = Limits(**setup.limits), Schema.from_json(setup.schema)
        self._limits = limits
        self._events = RetainedEvents(schema, limits, setup.events_max, setup.size_bytes_max, setup.age_us)
        self._runner = QueryRunner(schema, limits, self._events, has_kernels=False)

    @fault_point("retainer.retain")
    def _retain(self, given: wire.Retain) -> None:
        moment = (given.version, given.accepted_us, given.valid_until)
        try:
            batch = Batch(given.publisher, given.batch_id, *moment, given.header, given.buffers)
            self._events.add(batch, given.now_us)
        except PubSubError as error:
            log.warning("batch not retained: %s", error)
        self._send(wire.Retained(self._events.counts))

    @fault_point("retainer.work")
    def _work(self) -> None:
        try:
            self._runner.work(self._queries[0], time.monotonic() + SLICE_S)
        except KernelsNeeded:
            self._load_kernels()
        query = self._queries.popleft()
        if query.is_done:
            self._send(wire.Found(query.asked.number, query.answers))
        else:
            self._queries.append(query)

    def _load_kernels(self) -> None:
        """Load them without falling silent, and without using up the time of any query."""
        started_s = time.monotonic()
        loading = threading.Thread(target=_warm_up, name="kernels", daemon=True)
        loading.start()
        while loading.is_alive():
            self._heartbeat()
            loading.join(HEARTBEAT_S)
        self._runner.has_kernels = True
        for query in self._queries:
            query.until_s += time.monotonic() - started_s

    def _heartbeat(self) -> None:
        self._heartbeat_at_s = time.monotonic()
        if hasattr(self, "_events"):
            self._send(wire.RetainerHeartbeat(self._events.counts))

    @fault_point("retainer.send")
    def _send(self, message: wire.FromRetainer) -> None:
        self._socket.send(wire.encode(message))


def _warm_up() -> None:
    from pubsub_cluster.workers.retained.checks import warm_up  # imports Numba, which few retainers need

    warm_up()


def main(argv: list[str] | None = None) -> int:
    """Run the retainer until shutdown or until the coordinator dies."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.workers.retained.process")
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--parent", type=int, required=True)
    options = parser.parse_args(argv)
    tie_to_parent(options.parent)
    set_time_slice(DEFAULT_SLICE_US)  # do not inherit the coordinator's short time slice
    configure_logging("retainer")
    return RetainerLoop(options.endpoint).run()


if __name__ == "__main__":
    leave(main())
