"""Decides in steps which matches of a storm are news.

Each pair of a key and a subscription is judged by itself, from all events of that key. So a bucket has some
keys, or some subscriptions of one key, and `decide` gives the same result as for the whole publication.
The table changes only after the commit, so nothing ever has to be taken back.
"""

from __future__ import annotations

import time
from array import array
from collections import Counter, deque
from collections.abc import Sequence
from functools import partial
from itertools import islice, zip_longest
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.delivery.durable.grouping import lengths_of, with_end
from pubsub_cluster.coordinator.delivery.durable.intake import Matched, News, QueueIntake
from pubsub_cluster.coordinator.delivery.durable.news.decision import NO_KEY, Decision, Offers, decide
from pubsub_cluster.coordinator.delivery.durable.news.digested import Digested, digest_changes
from pubsub_cluster.coordinator.delivery.durable.news.memory import Memory, ends_of, salted
from pubsub_cluster.coordinator.delivery.durable.news.origins import origin_of
from pubsub_cluster.coordinator.delivery.durable.news.pair_log import Entry, encode_columns
from pubsub_cluster.coordinator.delivery.durable.news.pairs import (
    NO_PAIRS,
    Mask,
    Pairs,
    RuleTest,
    counts_by_queue,
)
from pubsub_cluster.coordinator.delivery.durable.stored import StoredShare
from pubsub_cluster.coordinator.delivery.durable.storm.buckets import (
    Bucket,
    Buckets,
    part_of,
    ranges,
    sorted_into,
)
from pubsub_cluster.coordinator.delivery.durable.storm.budget import Budget
from pubsub_cluster.coordinator.steps import Steps

OFFER_SIZE_BYTES = 150  # while `decide` runs
NEWS_SIZE_BYTES = 16  # its match, its queue, and its places in the order of buckets and in its share
CLEARED_SIZE_BYTES = NEWS_SIZE_BYTES + 8
WITHDRAWAL_SIZE_BYTES = 160
STEP_WITHDRAWALS = 1_024


class _Part(NamedTuple):
    """The changed pairs of a bucket. Until `complete`, the entry has also those that are not kept."""

    bucket: Bucket
    entry: Entry
    is_kept: Mask
    digested: Digested | None


class StormNews:
    """What one storm means to the queues that take only news.

    Attributes
    ----------
    entries : list of Entry
        To be written ahead, after `complete`.
    withdrawn : Counter of int
        The notifications that leave each queue, after `decide`.
    """

    def __init__(self, matched: Matched, intake: QueueIntake, memory: Memory, budget: Budget) -> None:
        self._matched, self._intake, self._memory, self._budget = matched, intake, memory, budget
        self._policies, self._tenant = memory.policies, tenant_of(matched.publisher)
        self._origin, self._now = origin_of(matched), memory.now(matched.matched_at)
        is_resent = memory.origins.is_resent(self._origin)
        self._sources = [] if is_resent else self._policies.sources.get(self._tenant, [])
        # A clearing has no match, but the complement of its index among the cleared events and rows.
        self._match, self._queue = array("i"), array("I")
        self._cleared_event, self._cleared_row = array("i"), array("i")
        self._parts: deque[_Part] = deque()
        self._figures: Counter[tuple[str, int]] = Counter()
        self._added: Counter[int] = Counter()  # new pairs by queue
        self._leaves: dict[tuple[int, int], bool] = {}  # by queue and sequence, for the present keys
        self.entries: list[Entry] = []
        self.log_weight = 0  # of the entries; see `Memory`
        self.withdrawn: Counter[int] = Counter()

    def __len__(self) -> int:
        return len(self._match)

    def take(self, indices: I8) -> News:
        """Return some of the news, which are in no order."""
        matches, match = self._matched.matches, np.frombuffer(self._match, np.int32)[indices].astype(np.int64)
        event, row, is_cleared = matches.events_of(match), np.empty(len(match), np.int32), match < 0
        row[~is_cleared], cleared = matches.rows[match[~is_cleared]], ~match[is_cleared]
        event[is_cleared] = np.frombuffer(self._cleared_event, np.int32)[cleared]
        row[is_cleared] = np.frombuffer(self._cleared_row, np.int32)[cleared]
        return News(event, row, np.frombuffer(self._queue, np.uint32)[indices], is_cleared)

    def decide(self, offer_counts: I8) -> Steps[None]:
        """Find the news, given each event's number of offers."""
        for source_idx, source in enumerate(self._sources):
            keys = np.zeros(len(offer_counts), np.uint64)
            if source.key is not None:
                keys = salted((yield from self._matched.keys_of(source.key)), source)
            yield None
            yield from self._decide_by(source_idx, keys, offer_counts)

    def _decide_by(self, source_idx: int, keys: U8, offer_counts: I8) -> Steps[None]:
        matches, handles = self._matched.matches, self._matched.catalogue.columns.handle
        distinct, key_idx, counts = np.unique(keys, return_inverse=True, return_counts=True)
        by_key, starts = key_idx.argsort(kind="stable"), counts.cumsum() - counts
        of_events = 1 + np.maximum(offer_counts, lengths_of(matches.offsets))
        weights, bounds = np.add.reduceat(of_events[by_key], starts), with_end(starts, len(keys))
        for some in ranges(len(distinct)):
            weights[some] += self._memory.table.row_counts(distinct[some])
            yield None
        buckets = Buckets(weights)
        by_bucket = yield from sorted_into(
            buckets,
            len(matches.rows),
            lambda match: buckets.of(key_idx[matches.events_of(match)], handles.take(matches.rows[match])),
        )
        for bucket in buckets:
            if not bucket.part:
                self._leaves = {}
            events = np.sort(by_key[bounds[bucket.items.start] : bounds[bucket.items.stop]])
            yield from self._decide_bucket(bucket, source_idx, events, keys[events], by_bucket.of(bucket))
            yield None

    def _decide_bucket(
        self, bucket: Bucket, source_idx: int, events: I8, keys: U8, chosen: I8
    ) -> Steps[None]:
        matched, memory, policies = self._matched, self._memory, self._policies
        rows = matched.matches.rows[chosen]
        self._budget.check(OFFER_SIZE_BYTES * int(self._intake.queue_counts(matched, rows, True).sum()))
        at, queue = self._intake.offered(matched, rows)
        slots = policies.slots(queue)
        is_own = (slots < len(policies)) & (policies.source[slots] == source_idx)
        at, queue, slots = at[is_own], queue[is_own], slots[is_own]
        event = events.searchsorted(matched.matches.events_of(chosen))[at]
        decision = yield from decide(
            partial(memory.table.find, is_wanted=_rules_of(bucket)),
            policies,
            policies.tenant_numbers[self._tenant],
            keys,
            Offers(event, memory.identities(matched.catalogue, rows[at]), queue, slots),
            self._now,
            memory.is_waiting,
            lambda gaps: ends_of(gaps._replace(events=events[gaps.events]), matched, self._intake, policies),
        )
        assert decision is not None  # a bucket has no limit of its own
        is_kept = memory.within_limit(decision, self._added)
        for name, queues in memory.figures_of(decision, queue, queue[keys[event] == NO_KEY], is_kept):
            self._figures.update({(name, number): count for number, count in counts_by_queue(queues)})
        if decision.after.size:
            self._add_part(bucket, decision, is_kept)
        self._budget.take(NEWS_SIZE_BYTES * int(decision.is_news.sum()))
        self._match.frombytes(chosen[at[decision.is_news]].astype(np.int32).tobytes())
        self._queue.frombytes(queue[decision.is_news].tobytes())
        if (cleared := decision.cleared) is not None:
            self._budget.take(CLEARED_SIZE_BYTES * len(cleared.row))
            self._match.frombytes(
                (~len(self._cleared_row) - np.arange(len(cleared.row), dtype=np.int32)).tobytes()
            )
            self._queue.frombytes(cleared.queue.tobytes())
            self._cleared_event.frombytes(events[cleared.event].astype(np.int32).tobytes())
            self._cleared_row.frombytes(cleared.row.tobytes())

    def _add_part(self, bucket: Bucket, decision: Decision, is_kept: Mask) -> None:
        after = decision.after
        is_new = is_kept & decision.before.is_blank() & ~after.is_blank()
        self._added.update(dict(counts_by_queue(after.queue[is_new])))
        entry, digested = Entry(encode_columns(after)), digest_changes(decision, len(self))
        size_bytes = sum(map(len, entry.columns)) + is_kept.nbytes
        if digested is not None:
            size_bytes += sum(column.nbytes for column in digested) + after.sequence.nbytes
            size_bytes += WITHDRAWAL_SIZE_BYTES * len(digested.earlier)
            self._count_withdrawn(after, digested)
        self._budget.take(size_bytes)
        self._parts.append(_Part(bucket, entry, is_kept, digested))

    def _count_withdrawn(self, after: Pairs, digested: Digested) -> None:
        """A notification leaves unless one of its pairs stays, which may be in another bucket of its key."""
        columns = after.queue[digested.was_waiting], digested.earlier, after.sequence[digested.was_waiting]
        for number, sequence, kept in zip(*(column.tolist() for column in columns), strict=True):
            before = self._leaves.get((number, sequence))
            leaves = self._leaves[number, sequence] = before is not False and kept != sequence
            self.withdrawn[number] += leaves - bool(before)

    def complete(self, shares: Sequence[StoredShare], offsets: I4) -> Steps[None]:
        """Make the `entries`, given the place of each of the news in its queue's share."""
        successors = self._memory.successors(shares, time.monotonic())
        for part, following in zip_longest(self._parts, islice(self._parts, 1, None)):
            pairs = part.entry.pairs()
            if part.digested is not None:
                pairs = pairs._replace(sequence=pairs.sequence.copy())
                successors.add(pairs, part.digested, offsets)
            part.entry.columns = encode_columns(pairs.take(part.is_kept))
            self.entries.append(part.entry)
            self.log_weight += part.entry.pair_count
            yield None
            # One notification may have subscriptions in several buckets of its key.
            if following is None or following.bucket.items != part.bucket.items:
                withdrawals = successors.take_withdrawals()
                while some := list(islice(withdrawals, STEP_WITHDRAWALS)):
                    self.entries.append(Entry(encode_columns(NO_PAIRS), withdrawals=some))
                    self.log_weight += len(some)
                    yield None
        successors.finish()

    def last_entry(self, storm: int) -> Entry | None:
        """Return the entry that is stored with the record, if any queue takes only news."""
        return Entry(encode_columns(NO_PAIRS), [self._origin], completes=storm) if self._sources else None

    def apply(self, is_stored: bool) -> Steps[None]:
        """Change the table and the digests, once the record is committed or if none is needed."""
        memory = self._memory
        for (name, number), count in self._figures.items():
            memory.add_figure(name, number, count)
        if self._sources and not is_stored:
            memory.origins.pass_over(self._origin)
        while self._parts:
            bucket, entry, *_ = self._parts.popleft()
            memory.table.put(entry.pairs(), _rules_of(bucket))
            entry.columns = []  # the table grows as this is freed
            yield None
        while self.entries:
            memory.withdraw(self.entries.pop().withdrawals)
            yield None


def _rules_of(bucket: Bucket) -> RuleTest | None:
    if bucket.part_count == 1:
        return None
    return lambda rule: part_of(rule >> np.uint64(32), bucket.part_count) == bucket.part
