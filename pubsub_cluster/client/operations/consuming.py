"""`queue_consume`: the loop that receives from a queue, calls a handler and settles.

The loop works on one receive for at most `HOLD_S`, and hands back the rest: at once, as far as the handler's
pace foretells it. So a slow handler neither gets stale items nor keeps them from other consumers. A smaller
receive would do that too, but would split an owner's items.

While a handler runs, the loop can do nothing, so a thread with a connection of its own looks after the leases
(`_Keeper`). Settling a receipt twice is harmless, and the two need no lock.
"""

import inspect
import logging
import math
import threading
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from itertools import chain
from typing import Any, Protocol

from pubsub_cluster.base.errors import CallerError, ClusterError, PubSubError, UndeliverableError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.operations.handlers import (
    Handler,
    check_handler,
    check_has_run,
    is_fatal,
    is_interruption,
    text_of,
)
from pubsub_cluster.client.operations.queues import QueueCalls, checked_wait_s, seconds_of
from pubsub_cluster.client.queue_items import QueueItem
from pubsub_cluster.client.retry_delays import retry_delay_s
from pubsub_cluster.protocol.queues import LEASE_S_DEFAULT, RECEIVE_DEFAULT, Receive, read_fields
from pubsub_cluster.system.greenlets import start_daemon

HOLD_S = 0.2
SHARING_S = 2 * HOLD_S  # by then, another consumer has handed back what it cannot begin
STOP_S = 0.5  # how long a stop may go unnoticed while nothing is due
PAUSE_S = 1.0  # after the cluster has failed
QUIET_LEASES = 3  # a handler that takes longer is logged, and again whenever its time has doubled
RENEWED_LEASES_MAX = 60  # then the handler counts as hung, and its lease ends as a failed attempt
log = logging.getLogger("pubsub_cluster.client")


class Stop(Protocol):
    """An `Event` of `threading`, `asyncio` or `multiprocessing`."""

    def is_set(self) -> bool: ...


class ConsumeCalls(QueueCalls):
    """The consumer's loop; part of `Calls`."""

    async def queue_consume(
        self,
        name: str,
        handler: Handler,
        *,
        wait_s: float | timedelta = math.inf,
        stop: Stop | None = None,
        max: int = RECEIVE_DEFAULT,
        lease_s: float | timedelta = LEASE_S_DEFAULT,
    ) -> dict[str, int]:
        """Call ``handler(owner, items)`` for each owner's notifications or digest, and settle them.

        Items are acknowledged when the handler returns. If it raises, the error is logged, and that owner's
        items come again after a growing delay. `UndeliverableError` makes dead letters of them at once.
        `SystemExit` and its kin count as a failure too, and are raised again. The call waits through a
        restart of the cluster or a cut network. It returns how many notifications were ``handled``, and how
        many ``failed``; those that the handler has nacked or released itself are in neither count.

        Parameters
        ----------
        name : str
        handler : callable
            Called for one owner at a time, in the caller's thread. `AsyncClient` also takes a coroutine
            function. It must not modify an ``event``, which several owners' items may share. It must finish
            its work before it returns.
        wait_s : float
            Return once nothing has been due for this long: 0 for a cron job or a test. The default is never.
        stop : threading.Event or asyncio.Event, optional
            Once it is set, let the running handler finish, release the items that were not tried, and return.
        max : int
            As for `queue_receive`. Except in a digest, a handler gets at most this many items.
        lease_s : float
            How long the items of a killed consumer wait. Leases are extended while a handler runs, for up to
            60 times this long.

        Raises
        ------
        CallerError
            Waiting cannot help: the queue does not exist, for example, the account may not use it, or the
            handler has returned a coroutine or a future instead of doing its work.
        ClusterError
            With a `wait_s`, no cluster answered a new client, or the cluster has failed for `wait_s` plus the
            client's ``timeout_s``.
        PubSubError
            The client is closed.
        """
        check_handler(handler)
        if stop is not None and not hasattr(stop, "is_set"):
            raise CallerError("`stop` is not an event", seen=stop, remedy="Pass a `threading.Event`.")
        read_fields({"max": max, "lease_s": seconds_of(lease_s)}, Receive, "options")
        consumer = _Consumer(self, name, handler, stop or threading.Event(), max, seconds_of(lease_s))
        return await consumer.run(checked_wait_s(wait_s))


@dataclass(slots=True)
class _Held:
    """What the consumer holds of one receive.

    Attributes
    ----------
    groups : list of list of QueueItem
        By owner.
    end_s : float
        No handler begins after this time, except the first.
    begun : int
        How many of the groups have gone to the handler. The loop counts a group before it reads the clock,
        and the keeper reads the clock first, so the keeper never releases a group that is then handled.
    running, handled : list of QueueItem
        Those without an outcome, and those that are still to be acknowledged.
    fatal : BaseException or None
        The failure of the running handler, if it ends the consumer.
    """

    groups: list[list[QueueItem]] = field(default_factory=list)
    end_s: float = math.inf
    begun: int = 0
    running: list[QueueItem] = field(default_factory=list)
    handled: list[QueueItem] = field(default_factory=list)
    fatal: BaseException | None = None

    def untried(self) -> list[QueueItem]:
        return list(chain.from_iterable(self.groups[self.begun :]))


class _Stopped(Exception):
    """The consumer was stopped while the cluster did not answer."""


class _Consumer:
    """One call of `queue_consume`."""

    def __init__(
        self, calls: QueueCalls, name: str, handler: Handler, stop: Stop, count_max: int, lease_s: float
    ) -> None:
        self.calls, self.name, self.lease_s = calls, name, lease_s
        self._handler, self._stop, self._count_max = handler, stop, count_max
        self.held = _Held()
        self._counts = {"handled": 0, "failed": 0}
        self._attempts_max = 0  # as last read
        self._ack_s = 0.0  # the fastest so far
        self._outage_s_max = math.inf
        self.has_ended = threading.Event()

    @property
    def hold_s(self) -> float:
        return min(HOLD_S, self.lease_s / 4)

    async def run(self, wait_s: float) -> dict[str, int]:
        if wait_s < math.inf:  # a cron job with a wrong address must not hang
            await self.calls._session.hello()
            self._outage_s_max = wait_s + self.calls._session.timeout_s
        may_await = True
        try:
            await self._loop(wait_s)
        except _Stopped:
            pass
        except GeneratorExit as error:  # unless it is the handler's, this coroutine is being destroyed
            may_await = error is self.held.fatal
            raise
        finally:
            self.has_ended.set()
            if may_await:
                await self._settle_held()
        return self._counts

    async def _loop(self, wait_s: float) -> None:
        keeper, is_digest = _Keeper(self), await self._read_settings()
        count, idle_until_s = 1 if is_digest else self._count_max, time.monotonic() + wait_s
        owner_count = 1  # how many the handler can begin in `hold_s`; it is slow until it proves otherwise
        has_waited = wait_s >= SHARING_S
        while not self._stop.is_set():
            poll_s = min(max(idle_until_s - time.monotonic(), 0.0), STOP_S)
            if items := await self._receive(count, poll_s):
                keeper.start()
                await self._keep_only(owner_count)
                began_s = time.monotonic()
                await self._handle_held()
                spent_s = max(time.monotonic() - began_s, 1e-6)
                if is_digest:
                    owner_count = count = self._next_count(len(items), spent_s)
                else:
                    owner_count = max(1, int(self.held.begun * self.hold_s / spent_s))
                idle_until_s, has_waited = time.monotonic() + wait_s, wait_s >= SHARING_S
            elif time.monotonic() >= idle_until_s:
                if has_waited or not (await self._queue())["leased"]:
                    break
                idle_until_s, has_waited = time.monotonic() + SHARING_S, True

    async def _queue(self) -> dict[str, Any]:
        return await self._patiently(partial(self.calls.queue_get, self.name))

    def _next_count(self, count: int, spent_s: float) -> int:
        """Lease few digests ahead: each comes whole at any `max`, and a sale cannot update a leased one."""
        fitting = int(count * self.hold_s / 2 / spent_s)
        return max(1, min(fitting, 2 * count, self._count_max))

    async def _read_settings(self) -> bool:
        """Note the queue's attempts, and return whether it has digests."""
        queue = await self._queue()
        self._attempts_max = queue["attempts_max"]
        return bool(queue["digest_s"] or queue.get("digest_at"))

    async def _receive(self, count: int, wait_s: float) -> list[QueueItem]:
        receive = partial(self.calls.queue_receive, self.name, max=count, lease_s=self.lease_s)
        items = await self._patiently(partial(receive, wait_s=wait_s, ack=self.held.handled))
        self.held = _Held(list(items.by_owner().values()), time.monotonic() + self.hold_s)
        return items

    async def _keep_only(self, owner_count: int) -> None:
        """Hand back the items of all later owners."""
        groups = self.held.groups
        if rest := list(chain.from_iterable(groups[owner_count:])):
            await self._patiently(partial(self.release, self.calls, rest))
            del groups[owner_count:]

    async def _handle_held(self) -> None:
        held, session, handler = self.held, self.calls._session, self._handler
        acknowledged_s = time.monotonic()
        returned: list[QueueItem] = []
        try:
            for number, items in enumerate(held.groups):
                held.begun = number + 1
                if self._stop.is_set() or (number and time.monotonic() >= held.end_s):
                    held.begun = number
                    await self._keep_only(number)
                    return
                held.running = items
                try:
                    result = session.unlocked(handler, items[0].owner, items.copy())
                    if result is not None and session.has_event_loop and inspect.isawaitable(result):
                        result = await result
                except BaseException as error:
                    if is_interruption(error, session.has_event_loop):
                        raise
                    if is_fatal(error, session.has_event_loop):
                        held.fatal = error
                        raise
                    await self._fail(items, error)
                else:
                    if result is not None:
                        check_has_run(result)
                    held.handled += items
                    returned += items
                held.running = []
                # A crash repeats what is not acknowledged. So only calls faster than a request share one.
                if held.handled and (now_s := time.monotonic()) - acknowledged_s >= self._ack_s:
                    await self._patiently(partial(self.acknowledge, self.calls, held))
                    held.handled, acknowledged_s = [], time.monotonic()
                    self._ack_s = min(self._ack_s or math.inf, acknowledged_s - now_s)
        finally:
            self._counts["handled"] += len(self.calls._not_handed_back(returned))

    async def release(self, calls: QueueCalls, items: list[QueueItem]) -> None:
        """Unlike `queue_release`, keep no note: so many would displace those of the handlers' own nacks."""
        if items:
            await calls._send_receipts("release", self.name, [item.receipt for item in items])

    async def acknowledge(self, calls: QueueCalls, held: _Held) -> None:
        """Acknowledge what is handled, except items that the handler itself has nacked or released."""
        if receipts := self.calls._not_handed_back(held.handled):
            await calls.queue_ack(self.name, receipts)

    async def _fail(self, items: list[QueueItem], error: BaseException) -> None:
        attempt, is_hopeless = max(item.attempt for item in items), isinstance(error, UndeliverableError)
        owner = items[0].owner
        log.error("queue %r: attempt %d for %r has failed", self.name, attempt, owner, exc_info=error)
        self._counts["failed"] += len(self.calls._not_handed_back(items))
        if attempt >= self._attempts_max:
            await self._read_settings()
        # Left to itself, the queue would take a digest apart after its last attempt, into many mails.
        last = 0 if is_hopeless else self._attempts_max
        nack = partial(self.calls._settle, "nack", self.name, error=text_of(error))
        if dead := [item for item in items if item.attempt >= last]:
            await self._patiently(partial(nack, dead, is_final=True))
        if retried := [item for item in items if item.attempt < last]:
            delay_s = retry_delay_s(max(item.attempt for item in retried))
            await self._patiently(partial(nack, retried, delay_s=delay_s))

    async def _patiently[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Repeat a call for as long as waiting may help; raises `_Stopped`."""
        has_failed, end_s = False, time.monotonic() + self._outage_s_max
        while True:
            try:
                return await call()
            except PubSubError as error:
                is_asked_to_wait = "retry_after_s" in error.fields
                if self.has_ended.is_set() or not (is_asked_to_wait or isinstance(error, ClusterError)):
                    raise
                if not (is_asked_to_wait or self._stop.is_set()) and time.monotonic() >= end_s:
                    raise
                if not has_failed:
                    log.warning("queue %r: the consumer waits for the cluster: %s", self.name, error)
                has_failed = True
            if self._stop.is_set():
                raise _Stopped
            await self.calls._session.pause(PAUSE_S)

    async def _settle_held(self) -> None:
        """Try once to leave nothing leased. An interrupted handler has not failed, so it costs no attempt."""
        held = self.held
        try:
            await self.acknowledge(self.calls, held)
            if held.fatal is not None:
                await self._fail(held.running, held.fatal)
                held.running = []
            await self.release(self.calls, held.running + held.untried())
        except PubSubError as error:
            log.warning("queue %r: some notifications may come again: %s", self.name, error)


class _Keeper(QueueCalls):
    """Settles and extends for a consumer whose handler takes long. It connects when it is first needed."""

    def __init__(self, consumer: _Consumer) -> None:
        self._consumer, self._has_started = consumer, False

    def start(self) -> None:
        if not self._has_started:
            self._has_started = True
            start_daemon("pubsub-cluster leases", self._keep)

    def _keep(self) -> None:
        consumer, seen, due_s, quiet_s = self._consumer, None, 0.0, 0.0
        try:
            while not consumer.has_ended.wait(consumer.hold_s):
                held, now_s = consumer.held, time.monotonic()
                if now_s > held.end_s and (items := held.running) and (held is not seen or now_s >= due_s):
                    if held is not seen:
                        quiet_s = QUIET_LEASES * consumer.lease_s
                    if now_s - held.end_s >= quiet_s:
                        text = "queue %r: the handler for %r has run for over %g s; it may need a timeout"
                        log.warning(text, consumer.name, items[0].owner, quiet_s)
                        quiet_s *= 2
                    if now_s - held.end_s < RENEWED_LEASES_MAX * consumer.lease_s:
                        run(self._look_after(held, is_first_time=held is not seen))
                    seen, due_s = held, now_s + consumer.lease_s / 4
        finally:
            if hasattr(self, "_session"):
                self._session.close()

    async def _look_after(self, held: _Held, is_first_time: bool) -> None:
        consumer = self._consumer
        if not hasattr(self, "_session"):
            self._session = consumer.calls._session.second()
        try:
            await self.queue_extend(consumer.name, held.running, lease_s=consumer.lease_s)
            if is_first_time:
                await consumer.acknowledge(self, held)
                await consumer.release(self, held.untried())
        except PubSubError as error:
            log.warning("queue %r: a lease may end while its handler runs: %s", consumer.name, error)
