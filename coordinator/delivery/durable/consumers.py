"""Serves the consumers of named queues: waits for notifications, reads them, and settles receipts."""

from __future__ import annotations

import math
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import compress, groupby, islice
from operator import attrgetter, itemgetter
from typing import Any

from pubsub_cluster.base.errors import BusyError, CallerError, PubSubError, StoreError
from pubsub_cluster.coordinator.delivery.durable.chunk_cache import ChunkCache, chunks_since
from pubsub_cluster.coordinator.delivery.durable.digest_room import Refused, needs_room
from pubsub_cluster.coordinator.delivery.durable.leases import Item, Leases
from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox
from pubsub_cluster.coordinator.delivery.durable.queues import Queue, unknown_queue
from pubsub_cluster.coordinator.delivery.durable.retest import Retest, in_steps
from pubsub_cluster.coordinator.delivery.durable.searches import Search
from pubsub_cluster.coordinator.delivery.durable.shares import OutboxRecord
from pubsub_cluster.coordinator.runner import Line, Runner
from pubsub_cluster.coordinator.steps import Steps, guarded
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.blocks import Block, Row, encode_blocks
from pubsub_cluster.protocol.messages import Buffer
from pubsub_cluster.protocol.queues import ERROR_LENGTH_MAX, WAIT_S_MAX, DeadLetters, Receive, Settle
from pubsub_cluster.protocol.replies import Settled

INDEXED_PER_TURN = 4_000
STEP_CHUNKS = 256
INDEXING_S_MAX = 0.4  # beyond `wait_s`; then the consumer is told to ask again
WAITERS_MAX = 10_000  # per queue
CONSUMER_S = 60.0
RATE_S = 10.0  # the time constant of rates
REJECTED = "the consumer rejected it"
_ids = attrgetter("ids")


@dataclass(slots=True)
class Rate:
    """A total, and its exponentially weighted rate."""

    total: int = 0
    _recent: float = 0.0
    _at_s: float = 0.0

    def add(self, count: int, now_s: float) -> None:
        """Count something."""
        self.total += count
        self._recent, self._at_s = self.per_s(now_s) * RATE_S + count, now_s

    def per_s(self, now_s: float) -> float:
        """Return the rate."""
        return self._recent * math.exp(min(0.0, self._at_s - now_s) / RATE_S) / RATE_S


@dataclass(slots=True)
class Waiter:
    """A ``receive`` request; `through` is the last sequence that it must have seen before a digest."""

    identity: bytes
    request: str
    options: Receive
    deadline_s: float
    through: int


@dataclass(slots=True, eq=False)
class Consumed:
    """A named queue in use, and its figures since the start."""

    leases: Leases
    waiters: deque[Waiter] = field(default_factory=deque)
    seen_s: dict[bytes, float] = field(default_factory=dict)  # by connection, the latest last
    queued: Rate = field(default_factory=Rate)
    acknowledged: Rate = field(default_factory=Rate)
    delivered: int = 0
    refused: int = 0
    last_refused: Refused = field(default_factory=Refused)
    last_error: dict[str, Any] | None = None
    was_found_empty: bool = False  # by the last `receive`

    def consumer_count(self, now_s: float) -> int:
        """Return how many connections have asked for notifications recently."""
        while self.seen_s and next(iter(self.seen_s.values())) < now_s - CONSUMER_S:
            del self.seen_s[next(iter(self.seen_s))]
        return len(self.seen_s)

    def totals(self) -> dict[str, int]:
        """Return the counts of notifications since the start."""
        return {
            "queued": self.queued.total,
            "delivered": self.delivered,
            "acknowledged": self.acknowledged.total,
            "failed": self.leases.failed_count,
        }

    def take_found_empty(self) -> bool:
        """Return, once, whether the last ``receive`` got nothing: a webhook's sender then waits for news."""
        was_found_empty, self.was_found_empty = self.was_found_empty, False
        return was_found_empty

    def failed(self, message: str) -> None:
        """Remember why a delivery failed."""
        self.last_error = {"at": time.time_ns() // 1_000, "message": message[:ERROR_LENGTH_MAX]}


@dataclass(slots=True, eq=False)
class _Gathering:
    """A reply whose notifications are being read. `lease` is None for a listing."""

    consumed: Consumed
    identity: bytes
    request: str
    lease: int | None
    missing: deque[tuple[OutboxRecord, int, list[Item]]]
    blocks: list[Block] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)
    fields: dict[str, Any] = field(default_factory=dict)  # further ones for the reply
    versions: list[int] = field(default_factory=list)  # of the catalogue, when each block was matched


class Consumers:
    """The consumers of all named queues.

    Parameters
    ----------
    outbox : Outbox
    cache : ChunkCache
    runner : Runner
    send : callable
        ``send(identity, frames) -> bool``, see `Dispatcher`.
    retest : Retest or None
        Needed if there is a keyed digest.
    """

    def __init__(
        self,
        outbox: Outbox,
        cache: ChunkCache,
        runner: Runner,
        send: Callable[[bytes, list[Buffer]], bool],
        retest: Retest | None,
    ) -> None:
        self._outbox, self._cache, self._send, self._retest = outbox, cache, send, retest
        self._runner = runner
        self._consumed: dict[Queue, Consumed] = {}
        self._active: dict[Consumed, None] = {}  # with waiters or leases
        self._ready: dict[Consumed, None] = {}
        self._reading: dict[Consumed, None] = {}
        self.paused_tenants: set[str] = set()  # their keyed digests have outdated notifications
        self.removed_totals: dict[str, Counter[str]] = defaultdict(Counter)  # of deleted queues, by tenant

    @property
    def busy(self) -> bool:
        """True when there is work to do at once."""
        return bool(self._ready)

    def of(self, queue: Queue) -> Consumed:
        """Return a named queue's state, creating it if needed."""
        if (found := self._consumed.get(queue)) is None:
            found = self._consumed[queue] = Consumed(Leases(self._outbox, queue))
        return found

    def wake(self, queue: Queue) -> None:
        """Note that a queue may have something for its waiters."""
        if (consumed := self.of(queue)).waiters:
            self._ready[consumed] = None

    def resume(self, tenant: str) -> None:
        """Take a tenant out of `paused_tenants`."""
        if tenant in self.paused_tenants:
            self.paused_tenants.remove(tenant)
            self._ready.update((one, None) for one in self._active if one.leases.queue.tenant == tenant)

    def remove(self, queue: Queue) -> Leases | None:
        """Forget a deleted queue and fail its waiters; return its leases, which the caller must `free`."""
        if (consumed := self._consumed.pop(queue, None)) is None:
            return None
        self.fail_waiters(consumed, unknown_queue(queue.name))
        for served in (self._active, self._ready, self._reading):
            served.pop(consumed, None)
        self.removed_totals[queue.tenant].update(consumed.totals())
        return consumed.leases

    # ---- requests ------------------------------------------------------------------------------

    def receive(self, queue: Queue, identity: bytes, request: str, options: Receive, now_s: float) -> None:
        """Accept a request, which is answered now or later; raises `BusyError`."""
        consumed = self.of(queue)
        if len(consumed.waiters) >= WAITERS_MAX:
            raise BusyError("too many consumers wait for this queue", limit=WAITERS_MAX, retry_after_s=1.0)
        consumed.was_found_empty = False
        consumed.seen_s.pop(identity, None)
        consumed.seen_s[identity] = now_s
        consumed.consumer_count(now_s)
        consumed.waiters.append(Waiter(identity, request, options, now_s + options.wait_s, queue.kept))
        self._active[consumed] = None
        self._serve(consumed, now_s)

    def settle(self, queue: Queue, fields: Settle, now_s: float) -> Settled:
        """Apply receipts and count them; raise `CallerError`, and change nothing, if one is invalid."""
        consumed, held = self.of(queue), _read_receipts(queue, fields.receipts)
        leases, settled = consumed.leases, 0
        if fields.action == "ack":
            removed = 0
            for number, own in groupby(held, itemgetter(0)):
                leased_count, open_count = leases.ack_all(number, [sequence for _, sequence in own], now_s)
                settled += leased_count
                removed += open_count
            consumed.acknowledged.add(removed, now_s)
        elif fields.action == "extend":
            settled = leases.extend(held, now_s + fields.lease_s)
        else:
            error = (fields.error or REJECTED)[:ERROR_LENGTH_MAX] if fields.action == "nack" else None
            for one in held:
                settled += leases.nack(
                    *one,
                    fields.delay_s,
                    error,
                    now_s,
                    is_final=fields.is_final or None,
                    is_singled_out=len(held) == 1,
                )
            if settled and error is not None:
                consumed.failed(error)
        self.wake(queue)
        return {"settled": settled, "late": len(held) - settled}

    def dead_letters(self, queue: Queue, identity: bytes, request: str, options: DeadLetters) -> Steps[None]:
        """Answer with a page of dead letters."""
        consumed = self.of(queue)
        items = yield from consumed.leases.dead_letters(options.after, options.max)
        self._gather(consumed, identity, request, None, items)

    def list_waiting(self, queue: Queue, identity: bytes, request: str, search: Search) -> None:
        """Answer with the notifications that a search has found, now or once they are read."""
        items = search.leases.waiting(search.listed)
        is_cut_short = bool(items) and items[-1].sequence < search.listed[-1]
        following = items[-1].sequence if is_cut_short else search.next
        self._gather(self.of(queue), identity, request, None, items, next=following)

    # ---- serving -------------------------------------------------------------------------------

    def work(self, now_s: float) -> None:
        """Serve the queues that are ready."""
        ready, self._ready = self._ready, {}
        for consumed in ready:
            self._serve(consumed, now_s)

    def tick(self, now_s: float) -> None:
        """End the leases, delays and waits that are over."""
        for consumed in list(self._active):
            self._serve(consumed, now_s)
            if not (consumed.waiters or consumed.leases.leased_count):
                del self._active[consumed]

    def on_read(self, error: StoreError | None, now_s: float) -> None:
        """Continue what was waiting for the disk."""
        reading, self._reading = self._reading, {}
        for consumed in reading:
            if error is None:
                self._serve(consumed, now_s)
            else:
                self.fail_waiters(consumed, error)

    def _serve(self, consumed: Consumed, now_s: float) -> None:
        leases, waiters = consumed.leases, consumed.waiters
        leases.expire(now_s)
        is_indexing = leases.queue.tenant in self.paused_tenants and leases.queue.is_keyed_digest
        is_indexing |= leases.is_reviving and leases.queue.defined.settings.is_digest
        while waiters and not is_indexing and leases.queue.defined.suspended is None:
            waiter = waiters[0]
            try:
                is_indexing = not self._index(consumed, waiter, now_s)
            except StoreError as error:
                self.fail_waiters(consumed, error)
                return
            if not leases.ready_count or (is_indexing and _lacks_digest_parts(leases, waiter)):
                break
            number, items = leases.lease(waiter.options.max, now_s, waiter.options.lease_s)
            if items:
                waiters.popleft()
                self._gather(consumed, waiter.identity, waiter.request, number, items)
        end_s = now_s - is_indexing * INDEXING_S_MAX
        if any(waiter.deadline_s <= end_s for waiter in waiters):
            consumed.waiters = deque(waiter for waiter in waiters if waiter.deadline_s > end_s)
            for waiter in waiters:
                if waiter.deadline_s <= end_s:
                    empty = _Gathering(consumed, waiter.identity, waiter.request, 0, deque())
                    self._answer(empty, more=is_indexing)
                    consumed.was_found_empty = True

    def _index(self, consumed: Consumed, waiter: Waiter, now_s: float) -> bool:
        """Index what a waiter needs; return False if that continues later."""
        leases, count = consumed.leases, waiter.options.max
        is_digest, left = leases.queue.defined.settings.is_digest, INDEXED_PER_TURN
        leases.wake(count, now_s)
        while (is_digest or leases.ready_count < count) and (found := leases.unindexed()) is not None:
            if left <= 0:
                self._ready[consumed] = None
                return False
            share, sequence, count_max = found
            chunk, rows = share.run(sequence, min(count_max, left))
            selected = self._cache.select(share.record, chunk, rows)
            if selected is None:
                self._cache.request(chunks_since(leases.queue, sequence))
                self._reading[consumed] = None
                return False
            leases.index(share, sequence, [row.owner for row in selected[1]], now_s)
            left -= len(rows)
        if is_digest:
            outbox, queue, refused = self._outbox, leases.queue, consumed.last_refused
            leases.wake_early(
                count, now_s, lambda leaving: needs_room(outbox, queue, leaving, refused, now_s)
            )
        return True

    def _gather(
        self,
        consumed: Consumed,
        identity: bytes,
        request: str,
        lease: int | None,
        items: list[Item],
        **fields: Any,
    ) -> None:
        ordered = sorted(items, key=attrgetter("sequence"))
        runs = groupby(ordered, attrgetter("share.record", "chunk"))
        missing = deque((record, chunk, list(run)) for (record, chunk), run in runs)
        gathering, queue = (
            _Gathering(consumed, identity, request, lease, missing, fields=fields),
            consumed.leases.queue,
        )
        steps = guarded(self._complete(gathering), partial(self._outbox.queues.error_if_deleted, queue))
        self._runner.start(
            Line("receive", queue.tenant, gathering), steps, 0, partial(self._abandon, gathering)
        )

    def _read(self, gathering: _Gathering) -> Steps[None]:
        missing, leases = gathering.missing, gathering.consumed.leases
        for count in range(1, len(missing) + 1):
            if count % STEP_CHUNKS == 0:
                yield None
            record, chunk, items = missing[0]
            rows = [item.row for item in items]
            if (selected := self._cache.select(record, chunk, rows)) is None:
                yield from self._cache.fetch(record, chunk, (one[:2] for one in islice(missing, 1, None)))
                selected = self._cache.select(record, chunk, rows)
            missing.popleft()
            if selected is None:  # settled meanwhile, or damaged and dropped
                self._release(gathering, items)
            else:
                _add(gathering, *selected, items)
        if gathering.lease is not None and leases.queue.is_keyed_digest:
            yield from self._drop_stale(gathering)

    def _drop_stale(self, gathering: _Gathering) -> Steps[None]:
        assert self._retest is not None
        leases, blocks, items = gathering.consumed.leases, gathering.blocks, gathering.items
        sequences = [item.sequence for item in items]
        if (yield from self._retest.run(leases.queue, blocks, gathering.versions, sequences)):
            gathering.blocks, gathering.items, gathering.versions, left = [], [], [], iter(items)
            for block, must_pause in in_steps(blocks):
                if must_pause:
                    yield None
                _add(gathering, block, block.rows, list(islice(left, len(block.rows))))

    def _complete(self, gathering: _Gathering) -> Steps[None]:
        """Read the notifications, and send them. Their lease does not run while this waits."""
        leases, lease, left_s = gathering.consumed.leases, gathering.lease, None
        for pause in self._read(gathering):
            if lease is not None and left_s is None:
                left_s = leases.move_deadline(lease, math.inf) - time.monotonic()
            yield pause
        if lease is not None and left_s is not None:
            leases.move_deadline(lease, time.monotonic() + left_s)
        if self._answer(gathering, more=not gathering.items):
            gathering.consumed.delivered += len(gathering.items) if gathering.lease is not None else 0
        else:
            gathering.consumed.seen_s.pop(gathering.identity, None)
            self._release(gathering, gathering.items)

    def _answer(self, gathering: _Gathering, more: bool) -> bool:
        items, definition = gathering.items, gathering.consumed.leases.queue.defined
        sequences = [item.sequence for item in items]
        fields = {"sequences": sequences, "attempts": [item.attempt for item in items]}
        others: dict[str, Any] = {"include": definition.settings.include, **gathering.fields}
        if definition.settings.notify_cleared or any([block.cleared for block in gathering.blocks]):
            flags = [block.is_cleared(row) for block in gathering.blocks for row in block.rows]
            if definition.settings.notify_cleared or any(flags):  # it may have been turned off since
                others["states"] = ["cleared" if one else "matched" for one in flags]
        if gathering.lease is None:
            others["errors"] = [(item.share.errors or {}).get(item.sequence) for item in items]
        else:
            prefix = f"{definition.token}-{gathering.lease:x}-"
            others["receipts"] = [f"{prefix}{sequence}" for sequence in sequences]
            others |= {"digests": definition.settings.is_digest, "more": more}
            if definition.settings.webhook is not None:
                others |= _for_webhook_sender(gathering.consumed.leases)
                others["nonces"] = [block.nonce for block in gathering.blocks for _ in block.rows]
        reply = Reply(fields | others, [encode_blocks(gathering.blocks)])
        return self._offer(gathering.identity, reply.frames(gathering.request))

    def _abandon(self, gathering: _Gathering, error: PubSubError) -> None:
        self._release(gathering, gathering.items + [item for *_, run in gathering.missing for item in run])
        self._offer(gathering.identity, Reply({}, error=error).frames(gathering.request))

    def _release(self, gathering: _Gathering, items: list[Item]) -> None:
        """Hand back notifications that have not reached their consumer."""
        if gathering.lease is not None and gathering.consumed.leases.queue in self._outbox.queues:
            now_s = time.monotonic()
            for item in items:
                gathering.consumed.leases.nack(gathering.lease, item.sequence, 0.0, None, now_s)

    def fail_waiters(self, consumed: Consumed, error: PubSubError) -> None:
        """Answer a queue's waiting requests with an error."""
        while consumed.waiters:
            waiter = consumed.waiters.popleft()
            self._offer(waiter.identity, Reply({}, error=error).frames(waiter.request))

    def _offer(self, identity: bytes, frames: list[Buffer]) -> bool:
        try:
            return self._send(identity, frames)
        except ConnectionError:
            return False


def _add(gathering: _Gathering, block: Block, rows: list[Row], items: list[Item]) -> None:
    """Add notifications to a reply, but settle those without a subscription.

    These are stale, or blanks: settled meanwhile, or before damage to the progress.
    """
    leases = gathering.consumed.leases
    if not all(map(_ids, rows)):
        for row, item in zip(rows, items, strict=True):
            if not row.ids:
                leases.ack(gathering.lease or 0, item.sequence, time.monotonic())
        rows, items = list(filter(_ids, rows)), list(compress(items, map(_ids, rows)))
    if items:
        gathering.blocks.append(block.with_rows(rows, leases.queue.defined.settings.include))
        gathering.versions.append(block.version)
        gathering.items += items


def _for_webhook_sender(leases: Leases) -> dict[str, Any]:
    """Return what lets it notice newer settings, and sleep until something is due."""
    queue, due_in_s = leases.queue, min(max(leases.next_due_s() - time.monotonic(), 0.0), WAIT_S_MAX)
    return {
        "version": queue.version,
        "due_in_s": due_in_s if queue.waiting_count > queue.dead_count else None,
    }


def _lacks_digest_parts(leases: Leases, waiter: Waiter) -> bool:
    """Return whether notifications that belong in a waiter's digests may not be indexed yet."""
    is_behind = leases.indexed <= waiter.through or leases.is_replaying
    return is_behind and leases.queue.defined.settings.is_digest


def _read_receipts(queue: Queue, receipts: list[str]) -> list[tuple[int, int]]:
    """Return the lease and the sequence of each receipt."""
    token, held = queue.defined.token, []
    for receipt in receipts:
        try:
            own, number, sequence = receipt.split("-")
            held.append((int(number, 16), int(sequence)))
        except ValueError:
            own = ""
        if own != token:
            raise CallerError(
                f"this is not a receipt of the queue `{queue.name}`",
                seen=receipt,
                remedy="Pass each item's `receipt` unchanged. None of these receipts was applied.",
            )
    return held
