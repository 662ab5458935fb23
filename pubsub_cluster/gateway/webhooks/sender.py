"""Delivers the notifications of one queue to its webhook.

Each owner's notifications are sent in order, and different owners are served concurrently, so a slow owner
does not hold up the rest. The sender leases about as much as the target has lately managed to take.
`consumer` holds the leases, `batching` forms the requests, `target` posts them, and `retries` decides what
follows a failure.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections import deque
from itertools import chain
from typing import Literal

import msgspec

from pubsub_cluster.base.errors import PubSubError, UnknownQueueError
from pubsub_cluster.client.queue_items import QueueItem, QueueItems
from pubsub_cluster.gateway.webhooks.batching import Batch, Lane, lanes_of, split_first
from pubsub_cluster.gateway.webhooks.consumer import ACK, RELEASE, Ask, Consumer, Outcome
from pubsub_cluster.gateway.webhooks.retries import PAUSE_S_MIN, UNAVAILABLE, Breaker, retry_delay_s
from pubsub_cluster.gateway.webhooks.signing import Signer, message_id
from pubsub_cluster.gateway.webhooks.target import KEEP_ALIVE_S, Failure, Target
from pubsub_cluster.protocol.queues import RECEIVE_MAX, Webhook
from pubsub_cluster.protocol.webhook_policy import AddressPolicy
from pubsub_cluster.system.log_setup import event

GONE, TOO_LARGE = 410, 413
PREFETCH_S = 0.2  # a receive asks for about what the target has taken in this time
TURN_S = 5.0  # after this long, an owner's remaining notifications go back behind those of others
PARTS_WAIT_S = 1.0  # how long untried requests have priority over the parts of a failed one
ERROR_PAUSE_S = 1.0
log = logging.getLogger("pubsub_cluster.webhooks")


class WatchedQueue(msgspec.Struct, frozen=True):
    """A queue as the ``watch`` request describes it."""

    tenant: str
    name: str
    webhook: Webhook | None
    token: str = ""
    version: int = 0
    secrets: tuple[str, ...] = ()
    previous_until: float = 0.0
    attempts_max: int = 1
    digest_s: float = 0.0
    suspended: str | None = None
    digest_at: str | None = None
    recalled: tuple[int, ...] = ()  # the sequences of leased notifications that have been erased
    is_keyed: bool = False  # and without `notify_cleared`

    @property
    def is_digest(self) -> bool:
        """Whether an owner's notifications come together."""
        return self.digest_s > 0 or self.digest_at is not None

    @property
    def is_keyed_digest(self) -> bool:
        """Whether events can change its digests until they are leased. These must not be leased ahead."""
        return self.is_keyed and self.is_digest

    @property
    def destination(self) -> tuple[str, Webhook | None, float, str | None]:
        """What cannot change while a `Sender` runs."""
        return self.token, self.webhook, self.digest_s, self.digest_at


class Sender:
    """Serves one queue with one webhook, until it is empty or `stop` is called."""

    def __init__(self, ask: Ask, queue: WatchedQueue, policy: AddressPolicy) -> None:
        assert queue.webhook is not None
        self._queue, self._webhook = queue, queue.webhook
        self._is_stopped = False
        self._news = asyncio.Event()  # since the last receive began, something may have become ready
        self._consumer = Consumer(ask, queue.tenant, queue.name)
        self._target = Target(queue.webhook, policy)
        self._signer = Signer(queue.secrets, queue.previous_until)
        self._breaker = Breaker()
        self._waiting: deque[Lane] = deque()
        self._parts: deque[tuple[float, Lane]] = deque()  # of failed requests, with when they were split
        self._refill_at = 0  # the number of waiting lanes at which to receive more
        self._posters = asyncio.TaskGroup()
        self._poster_count = 0
        self._room = asyncio.Event()
        self._recent_count, self._counted_s = 0.0, time.monotonic()
        self._has_logged = False
        self._recalled: set[int] = set()

    def update(self, queue: WatchedQueue) -> bool:
        """Take a new report of the queue; return False if this sender cannot go on with it."""
        known = self._queue
        if self._is_stopped or queue.suspended or queue.destination != known.destination:
            return False
        if queue.version != known.version:  # resumed, put again, or with a new secret
            self._signer, self._breaker = Signer(queue.secrets, queue.previous_until), Breaker()
            self._room.set()
        self._queue = queue
        self._recalled.update(queue.recalled)
        self._news.set()
        return True

    def stop(self) -> None:
        """Finish the open requests and hand back the other notifications."""
        self._is_stopped = True
        self._news.set()
        self._release_waiting()

    async def run(self) -> None:
        """Deliver until stopped."""
        async with contextlib.aclosing(self._target), asyncio.TaskGroup() as tasks:
            tasks.create_task(self._consumer.run())
            async with self._posters:
                while await self._wait_for_room():
                    await self._receive()
                    self._start_posters()
            self._consumer.close()

    def _start_posters(self) -> None:
        for _ in range(
            min(len(self._waiting) + len(self._parts), self._webhook.concurrency - self._poster_count)
        ):
            self._poster_count += 1
            self._posters.create_task(self._post_lanes())

    async def _wait_for_room(self) -> bool:
        """Wait until more notifications are needed; return False once stopped."""
        while not self._is_stopped:
            pause_s = self._breaker.paused_until_s - time.monotonic()
            if pause_s <= 0 and not self._is_full():
                return True
            self._room.clear()
            await _wait(self._room, pause_s if pause_s > 0 else None)
        return False

    def _is_full(self) -> bool:
        if self._breaker.is_probing:
            return self._poster_count > 0
        if self._queue.is_keyed_digest:
            return self._poster_count >= self._webhook.concurrency
        return len(self._waiting) > self._refill_at

    async def _receive(self) -> None:
        """Take notifications, or wait until there may be some."""
        self._news.clear()
        try:
            items, due_in_s = await self._consumer.receive(self._prefetch_count(), self._queue.version)
        except UnknownQueueError:
            self.stop()
        except PubSubError as error:
            log.warning("cannot receive from queue %r: %s", self._queue.name, error)
            await _wait(self._news, ERROR_PAUSE_S)
        else:
            if items:
                self._take(items)
            else:
                await self._rest(due_in_s)

    def _take(self, items: QueueItems) -> None:
        batch_max = 1 if self._breaker.is_probing else self._webhook.batch_max
        digest_max = self._webhook.digest_max if self._queue.is_digest else 0
        lanes = lanes_of(items, batch_max, digest_max, self._queue.attempts_max)
        self._waiting += lanes
        self._refill_at = len(lanes) // 2
        if not self._may_post():
            self._release_waiting()

    async def _rest(self, due_in_s: float | None) -> None:
        was_idle, started_s = not self._poster_count, time.monotonic()
        await _wait(self._news, KEEP_ALIVE_S if due_in_s is None else due_in_s)
        if due_in_s is None and not self._news.is_set():
            self.stop()
        elif was_idle and time.monotonic() - started_s >= PAUSE_S_MIN:
            self._breaker.reset()  # the retry delays protect the target well enough

    def _prefetch_count(self) -> int:
        if self._breaker.is_probing:
            return min(self._breaker.failures_left, self._webhook.concurrency)
        if self._queue.is_keyed_digest:  # each has at least one notification
            return self._webhook.concurrency - self._poster_count
        now_s = time.monotonic()
        self._recent_count *= math.exp((self._counted_s - now_s) / PREFETCH_S)
        self._counted_s = now_s
        one_round = self._webhook.concurrency * self._webhook.batch_max
        return min(max(one_round, int(self._recent_count)), RECEIVE_MAX)

    async def _post_lanes(self) -> None:
        while self._waiting or self._parts:
            if not self._may_post():
                self._release_waiting()
                break
            await self._post_lane(self._next_lane())
        self._poster_count -= 1
        self._room.set()
        self._consumer.flush()  # the queue may be holding more for these owners

    def _next_lane(self) -> Lane:
        """Prefer untried requests: most succeed, and deliver more than the parts of a failed one would."""
        if self._parts and (not self._waiting or time.monotonic() - self._parts[0][0] > PARTS_WAIT_S):
            return self._parts.popleft()[1]
        if len(self._waiting) - 1 <= self._refill_at:
            self._room.set()
        return self._waiting.popleft()

    async def _post_lane(self, lane: Lane) -> None:
        end_s, tried = time.monotonic() + TURN_S, 0
        for fetched in lane:
            batch = lane[tried] = self._without_recalled(fetched)
            tried += 1
            if not batch:
                continue
            body = self._body(batch)
            sequences = [item.sequence for item in batch]
            identifier = message_id(self._queue.token, sequences, self._consumer.nonces_of(batch))
            failure = await self._target.post(body, self._signer.headers(identifier, int(time.time()), body))
            if failure is None:
                self._succeeded(batch)
            elif (next_step := await self._failed(batch, failure)) == "wait":
                break
            elif next_step == "split":
                self._parts += ((time.monotonic(), part) for part in split_first(lane[tried - 1 :]))
                self._start_posters()
                return
            if not self._may_post() or time.monotonic() > end_s:
                break
        if tried < len(lane):
            self._consumer.settle(chain.from_iterable(lane[tried:]), RELEASE)

    def _without_recalled(self, batch: Batch) -> Batch:
        if not self._recalled:
            return batch
        recalled = [item for item in batch if item.sequence in self._recalled]
        kept = [item for item in batch if item.sequence not in self._recalled]
        self._consumer.settle(recalled, RELEASE)
        self._recalled.difference_update(item.sequence for item in recalled)
        return kept

    def _may_post(self) -> bool:
        return not self._is_stopped and time.monotonic() >= self._breaker.paused_until_s

    def _release_waiting(self) -> None:
        for lane in chain((part for _, part in self._parts), self._waiting):
            self._consumer.settle(chain.from_iterable(lane), RELEASE)
        self._parts.clear()
        self._waiting.clear()
        self._room.set()

    def _body(self, batch: Batch) -> bytes:
        values = [item.event if self._webhook.body == "event" else _public(item) for item in batch]
        is_array = self._webhook.batch_max > 1 or self._queue.is_digest
        return msgspec.json.encode(values if is_array else values[0])

    def _succeeded(self, batch: Batch) -> None:
        self._consumer.settle(batch, ACK)
        self._consumer.is_failing = False
        self._recent_count += len(batch)
        self._breaker.reset()

    async def _failed(self, batch: Batch, failure: Failure) -> Literal["wait", "split", "continue"]:
        """Settle a failed request, unless it must be split to find the cause; return what its lane does."""
        self._consumer.is_failing = True
        if not self._has_logged:  # once per sender; the queue shows the latest error
            self._has_logged = True
            extra = event("webhook_failed", tenant=self._queue.tenant, queue=self._queue.name)
            log.warning("the webhook of queue %r failed: %s", self._queue.name, failure.reason, extra=extra)
        is_final = failure.status in self._webhook.dead_letter_statuses
        # Once stopped, the failure may be that of a URL that has been replaced.
        if self._is_stopped or (
            failure.status == GONE and not is_final and await self._suspend(failure.reason)
        ):
            self._consumer.settle(batch, RELEASE)
            return "wait"
        is_down = failure.status in UNAVAILABLE and not is_final
        is_last = is_final or batch[0].attempt >= self._queue.attempts_max
        if is_final:
            self._breaker.reset()
        else:
            # More last attempts would turn an outage into more dead letters.
            may_widen = not (failure.concerns_all_owners or is_last)
            self._breaker.failed(
                time.monotonic(), failure.status, failure.retry_after_s, batch[0].attempt > 1, may_widen
            )
        # An owner should get one digest, so it is split only if it would otherwise never arrive.
        is_hopeless = (is_last and not is_down) or failure.status == TOO_LARGE
        if len(batch) > 1 and (is_hopeless or not self._queue.is_digest):
            if not (is_down and failure.retry_after_s):
                return "split"
            # The parts could not be sent during the pause. One failure is enough for the queue to show why.
            self._consumer.settle(batch[1:], RELEASE)
            batch = batch[:1]
        self._recent_count += 0 if is_down else len(batch)
        delay_s = max(retry_delay_s(batch[0].attempt), failure.retry_after_s)
        self._consumer.settle(batch, Outcome("nack", delay_s, failure.reason, is_final))
        # After a dead letter the owner's later ones are due. Receiving them again would undo their splitting.
        return "continue" if is_last and not is_down else "wait"

    async def _suspend(self, reason: str) -> bool:
        """Return False if that failed, so that the response counts as an ordinary failure."""
        version = self._queue.version
        try:
            await self._consumer.suspend(reason, version)
        except PubSubError:
            return False
        if self._queue.version == version:  # otherwise it may already have been resumed
            self.stop()
        return True


async def _wait(signal: asyncio.Event, timeout_s: float | None) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await signal.wait()


def _public(item: QueueItem) -> QueueItem:
    return msgspec.structs.replace(item, receipt=None)
