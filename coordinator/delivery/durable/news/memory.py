"""What queues with a key or a cooldown remember, and its changes between a decision and its commit.

A publication is first planned, which changes nothing, because a full queue may still refuse it. When its
record is staged, the plan is applied, so that the next publication sees it. A failed write takes it back.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.delivery.durable.endings import NEVER, NO_ROW, Gaps
from pubsub_cluster.coordinator.delivery.durable.grouping import lengths_of, mixed
from pubsub_cluster.coordinator.delivery.durable.intake import Matched, News, QueueIntake, QueueMatches
from pubsub_cluster.coordinator.delivery.durable.leases import Leases
from pubsub_cluster.coordinator.delivery.durable.news.decision import (
    NO_DECISION,
    NO_KEY,
    Decision,
    Offers,
    decide,
)
from pubsub_cluster.coordinator.delivery.durable.news.digested import Successors, digest_changes
from pubsub_cluster.coordinator.delivery.durable.news.origins import Origins, origin_of
from pubsub_cluster.coordinator.delivery.durable.news.pair_log import Entry, Withdrawal, encode_columns
from pubsub_cluster.coordinator.delivery.durable.news.pairs import (
    Found,
    Mask,
    Pairs,
    PairTable,
    counts_by_queue,
    joined,
)
from pubsub_cluster.coordinator.delivery.durable.news.policies import KeySource, Now, Policies
from pubsub_cluster.coordinator.delivery.durable.queues import Queue, Queues
from pubsub_cluster.coordinator.delivery.durable.stored import StoredShare
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.registry.clock import AHEAD_US_MAX, Clock
from pubsub_cluster.shm.catalogue import CatalogueReader

ENTRY_WEIGHT = 16  # replaying an entry costs about as much as this many pairs
REPLAYED_PAIRS = 1 << 18  # at a time
AT_ONCE_PAIRS_MAX = 1 << 15  # a publication with more events, or whose keys have more, is a storm
AT_ONCE_GAPS_MAX = 1 << 13  # and so is one that must look up the subscriptions of more
RECENT_OFFERS = 1_000
OPEN_SHARE = 0.8  # of the limit; the rest is kept for queues that have less than an equal share
FIGURES = ("suppressed", "withdrawn", "without_key", "not_remembered")
RuleIdentities = Callable[[CatalogueReader, I4], U8]
"""Returns `Pairs.rule` for catalogue rows."""


class NewsPlan(NamedTuple):
    """A decision about a publication, and the matches that it lets through."""

    news: News | None
    decision: Decision
    origin: int
    offered: U4
    without_key: U4


class Change(NamedTuple):
    """A change of the pairs, with its entry in the log and what is needed to apply it or take it back."""

    entry: Entry
    found: Found
    is_replaced: Mask
    before: Pairs
    after: Pairs
    figures: Sequence[tuple[str, U4]] = ()


class Memory:
    """The pairs of all queues.

    Attributes
    ----------
    figures : dict of int to Counter of str
        The counts of `FIGURES` since the start, by queue number.
    totals : dict of str to Counter of str
        The same by tenant, including deleted queues.
    recent : dict of int to Counter of str
        A keyed queue's latest matches: about `RECENT_OFFERS` ``offered``, and those ``without_key``.
    log_weight : float
        The work of replaying the log, in pairs.
    """

    def __init__(
        self,
        queues: Queues,
        leases_of: Callable[[Queue], Leases],
        identities: RuleIdentities,
        size_max: int,
        clock: Clock,
    ) -> None:
        self._queues, self._leases_of, self.identities = queues, leases_of, identities
        self._size_max, self._clock = size_max, clock
        self.table = PairTable()
        self.figures: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self.totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.recent: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self.log_weight = 0.0
        self.origins = Origins()
        self._staged: dict[int, Change] = {}  # by record
        self._policies, self._revision = Policies(()), -1

    @property
    def policies(self) -> Policies:
        """The present settings of the open queues."""
        if self._revision != self._queues.filter_revision:
            queues = list(self._queues.filtering())
            self._policies = Policies(queue for queue in queues if queue.is_open)
            self._revision = self._queues.filter_revision if len(self._policies) == len(queues) else -1
        return self._policies

    def restore(self, entries: Iterable[Entry | None]) -> bool:
        """Replay the log; return whether it was intact.

        A lost entry may have ended a match, so all that precedes it is dropped: the queues then repeat
        notifications, but miss none.
        """
        is_intact, waiting, waiting_count = True, list[Pairs](), 0
        for entry in entries:
            if entry is None:
                self.table, is_intact, waiting, self.log_weight = PairTable(), False, [], math.inf
                continue
            waiting.append(pairs := entry.pairs())
            waiting_count += pairs.size + ENTRY_WEIGHT
            if waiting_count >= REPLAYED_PAIRS:
                self.table.put(joined(waiting))
                waiting, waiting_count = [], 0
            self.note(entry, pairs.size)
            for withdrawal in entry.withdrawals:  # the checkpoint after it may be missing
                self._withdraw(withdrawal)
        self.table.put(joined(waiting))
        return is_intact

    # ---- publications --------------------------------------------------------------------------

    def now(self, matched_at: int = INT64_MAX) -> Now:
        """Return the time for cooldowns and lifetimes, by default the present.

        It follows the system's clock. The time of publications stands still after that has been set back.
        """
        now_us = self._clock.certain_us()
        return Now(min(matched_at, now_us), INT64_MAX if self._clock.is_injected else now_us + AHEAD_US_MAX)

    def unseen_origin(self, matched: Matched) -> int | None:
        """Return a publication's origin; None if no queue takes only news, or it has counted already."""
        tenant = tenant_of(matched.publisher)
        if not self._queues.filtering_count(tenant) or tenant not in self.policies.sources:
            return None
        return None if self.origins.is_resent(origin := origin_of(matched)) else origin

    def plan(self, matched: Matched, origin: int, intake: QueueIntake) -> Steps[NewsPlan | None]:
        """Decide which matches are news; None if that is too much for one step.

        It may wait for a worker, and the plan is valid only if the table has not changed meanwhile.
        """
        policies, tenant = self.policies, tenant_of(matched.publisher)
        offered = intake.offered(matched, matched.matches.rows)
        if not (len(offered.match) or self.table.size or self._staged):
            return NewsPlan(None, NO_DECISION, origin, offered.queue, offered.queue)
        slots, matches = policies.slots(offered.queue), matched.matches
        if not (is_open := slots < len(policies)).all():
            offered, slots = QueueMatches(offered.match[is_open], offered.queue[is_open]), slots[is_open]
        event_count = len(matches.offsets) - 1
        if event_count > AT_ONCE_PAIRS_MAX:
            return None
        keys = yield from self._keys(matched, tenant, slots, event_count)
        event = np.arange(event_count).repeat(lengths_of(matches.offsets))[offered.match]
        event += policies.source[slots] * event_count
        rules = self.identities(matched.catalogue, rows := matches.rows[offered.match])
        offers, number = Offers(event, rules, offered.queue, slots), policies.tenant_numbers[tenant]
        find = partial(self.table.find_few, count_max=AT_ONCE_PAIRS_MAX)

        def find_ends(gaps: Gaps) -> Steps[tuple[I8, I4] | None]:
            gaps = gaps._replace(events=gaps.events % event_count) if len(keys) > event_count else gaps
            return ends_of(gaps, matched, intake, policies, AT_ONCE_GAPS_MAX)

        decision = yield from decide(
            find, policies, number, keys, offers, self.now(matched.matched_at), self.is_waiting, find_ends
        )
        if decision is None:
            return None
        told = decision.is_news.nonzero()[0]
        news = News(event[told], rows[told], offered.queue[told], np.zeros(len(told), np.bool_))
        if (cleared := decision.cleared) is not None:
            own: list[np.ndarray] = [news.event, news.row, news.queue, news.is_cleared]
            added: list[np.ndarray] = [*cleared, np.ones(len(cleared.row), np.bool_)]
            news = News._make(map(np.append, own, added))
        if len(keys) > event_count:
            news = news._replace(event=news.event % event_count)
        return NewsPlan(news, decision, origin, offered.queue, offered.queue[keys[event] == NO_KEY])

    def _keys(self, matched: Matched, tenant: str, offered_slots: I8, event_count: int) -> Steps[U8]:
        """Return the events' keys for each of a tenant's sources in turn. Reading one decodes the batch."""
        policies, keys_of = self.policies, matched.keys_of
        sources, needed = policies.sources[tenant], {0}
        if len(sources) > 1:  # one without matches or pairs has nothing to decide
            slots = np.append(offered_slots, policies.slots(np.fromiter(self.table.counts, np.uint32)))
            needed = set(
                policies.source[slots[policies.tenant[slots] == policies.tenant_numbers[tenant]]].tolist()
            )
        keys = np.zeros((len(sources), event_count), np.uint64)
        for at in needed:
            if (key := sources[at].key) is not None:
                keys[at] = salted((yield from keys_of(key)), sources[at])
        return keys.ravel()

    def change_of(self, plan: NewsPlan, shares: Sequence[StoredShare], offsets: I8, now_s: float) -> Change:
        """Complete a plan for the shares that are about to be staged.

        `offsets` has, for each match of the news, the place of its notification in its queue's share.
        """
        decision, after = plan.decision, plan.decision.after
        withdrawals = []
        if (digested := digest_changes(decision)) is not None:
            successors = self.successors(shares, now_s)
            successors.add(after, digested, offsets)
            withdrawals = list(successors.take_withdrawals())
            successors.finish()
        is_kept = self.within_limit(decision, {})
        figures = self.figures_of(decision, plan.offered, plan.without_key, is_kept)
        before = decision.before
        if not is_kept.all():
            before, after = before.take(is_kept), after.take(is_kept)
        entry = Entry(encode_columns(after), [plan.origin], withdrawals)
        return Change(entry, decision.found, decision.is_replaced, before, after, figures)

    def successors(self, shares: Sequence[StoredShare], now_s: float) -> Successors:
        """Return what links the digested pairs to these shares."""
        return Successors(self._queues, shares, now_s)

    @staticmethod
    def figures_of(decision: Decision, offered: U4, without_key: U4, is_kept: Mask) -> list[tuple[str, U4]]:
        """Return figures, each with a queue number for every time that it counts."""
        return [
            ("offered", offered),
            ("suppressed", offered[~decision.is_news]),
            ("without_key", without_key),
            ("not_remembered", decision.after.queue[~is_kept]),
        ]

    def needs_record(self, plan: NewsPlan) -> bool:
        """Return whether a publication without notifications must wait for a commit.

        It must even if it changes nothing, while a change that it has seen may yet be taken back.
        """
        return bool(plan.decision.after.size or self._staged)

    def stage(self, record: int, change: Change) -> None:
        """Apply a change that is being written with a record."""
        self.table.replace(change.found, change.is_replaced, change.after)
        self._staged[record] = change._replace(found=Found(change.before, []))  # do not pin merged runs
        self.note(change.entry, change.after.size)

    def committed(self, record: int) -> None:
        """Withdraw what a durable change takes out of digests."""
        if (change := self._staged.pop(record, None)) is None:
            return
        self.count(change)
        self.withdraw(change.entry.withdrawals)

    def withdraw(self, withdrawals: Iterable[Withdrawal]) -> None:
        """Take notifications out of digests."""
        for one in withdrawals:
            if self._withdraw(one):
                self.add_figure("withdrawn", one.queue, 1)
            elif one.is_update and (queue := self._queues.get(one.queue)) is not None:
                self._leases_of(queue).withdraw(one.successor)  # its digest has been leased meanwhile

    def failed(self, record: int) -> None:
        """Take back the changes of a record and of all later ones."""
        while self._staged and next(reversed(self._staged)) >= record:
            _, change = self._staged.popitem()
            self.table.put(change.before)
            self.origins.take_back(change.entry)

    def count(self, change: Change) -> None:
        """Add a change's figures."""
        for name, queues in change.figures:
            for number, count in counts_by_queue(queues):
                self.add_figure(name, number, count)

    def add_figure(self, name: str, number: int, count: int) -> None:
        """Add to one of `FIGURES` of a queue, or to its ``offered`` matches."""
        if (queue := self._queues.get(number)) is None:
            return
        if name in ("offered", "without_key"):
            if queue.defined.settings.key is None:
                return
            recent = self.recent[number]
            if name == "offered" and (earlier := recent[name]) > 2 * RECENT_OFFERS:
                recent[name], recent["without_key"] = (
                    RECENT_OFFERS,
                    recent["without_key"] * RECENT_OFFERS // earlier,
                )
            recent[name] += count
        self.figures[number][name] += count
        self.totals[queue.tenant][name] += count

    def lacks_keys(self, queue: Queue) -> bool:
        """Return whether most of a queue's recent matches had no key."""
        recent = self.recent.get(queue.number)
        return recent is not None and 2 * recent["without_key"] > recent["offered"]

    def note(self, entry: Entry, pair_count: int) -> None:
        """Take an entry of the log that was read at the start, or is being written."""
        self.log_weight += ENTRY_WEIGHT + pair_count + len(entry.withdrawals)
        self.log_weight += 0 if entry.ends_rewrite else len(entry.passed)
        self.origins.note(entry)

    def within_limit(self, decision: Decision, added: Mapping[int, int]) -> Mask:
        """Return which of the changed pairs may be stored. Those that are known already always may.

        `added` counts, by queue, the new pairs of a storm that are not in the table yet.
        """
        table, queues = self.table, decision.after.queue
        is_kept = np.ones(len(queues), np.bool_)
        size = table.size + sum(added.values())
        if size + len(queues) <= OPEN_SHARE * self._size_max:
            return is_kept
        is_new = decision.before.is_blank() & ~decision.after.is_blank()
        for number, count in counts_by_queue(queues[is_new]):
            own_room = self._size_max // len(self.policies) - table.counts[number] - added.get(number, 0)
            room = min(self._size_max - size, max(int(OPEN_SHARE * self._size_max) - size, own_room), count)
            is_kept[np.flatnonzero(is_new & (queues == number))[max(room, 0) :]] = False
            size += max(room, 0)
        return is_kept

    # ---- digests -------------------------------------------------------------------------------

    def forgetting(self, queue: Queue, keys: U8, sequences: Sequence[int], handles: Sequence[int]) -> Change:
        """Return the change that forgets the pairs of some notifications, each with one subscription."""
        policies = self.policies
        slot = policies.slots(np.array([queue.number], np.uint32))[0]
        source = policies.sources[queue.tenant][policies.source[slot]]
        found = self.table.find(np.unique(salted(keys, source)))
        wanted = {(queue.number, one, handle % 2**32) for one, handle in zip(sequences, handles, strict=True)}
        columns = found.pairs.queue, found.pairs.sequence, found.pairs.rule >> np.uint64(32)
        known = zip(*(column.tolist() for column in columns), strict=True)
        is_replaced = np.fromiter(map(wanted.__contains__, known), np.bool_)
        before = found.pairs.take(is_replaced)
        return Change(Entry(encode_columns(before.blanked())), found, is_replaced, before, before.blanked())

    def is_waiting(self, queues: U4, sequences: I8) -> Mask:
        """Return which notifications can still be withdrawn."""
        is_waiting = np.zeros(len(queues), np.bool_)
        for number, _ in counts_by_queue(queues):
            queue = self._queues[number]
            own = np.flatnonzero((queues == number) & (sequences >= queue.head))
            is_waiting[own] = list(map(self._leases_of(queue).can_withdraw, sequences[own].tolist()))
        return is_waiting

    def _withdraw(self, withdrawal: Withdrawal) -> bool:
        if (queue := self._queues.get(withdrawal.queue)) is None:
            return False
        leases = self._leases_of(queue)
        has_lost_successor = withdrawal.successor and leases.deliverable(withdrawal.successor) is None
        return not has_lost_successor and leases.withdraw(withdrawal.sequence)


def ends_of(
    gaps: Gaps, matched: Matched, intake: QueueIntake, policies: Policies, count_max: float = math.inf
) -> Steps[tuple[I8, I4] | None]:
    """A `FindEnds` for gaps whose events are numbered as in the publication; None beyond `count_max`."""
    endings, notifies = matched.endings, policies.notifies_cleared[policies.slots(gaps.queue)]
    if endings is None or not (endings.conditions.exist or notifies.any()):
        return gaps.start, np.full(len(gaps.start), NO_ROW, np.int32)
    if len(gaps.start) > count_max:
        return None
    ends, rows = yield from endings.find(gaps)
    active, is_idle = (rows != NO_ROW).nonzero()[0], np.ones(len(rows), np.bool_)
    is_idle[active] = ~intake.takes(matched, gaps.queue[active], rows[active])
    # That a paused rule has no match says nothing about the thing, so its owner must not hear "cleared".
    ends[is_idle] = np.where(notifies, NEVER, gaps.start)[is_idle]
    rows[~notifies] = NO_ROW
    return ends, rows


def salted(keys: U8, source: KeySource) -> U8:
    """Return `Pairs.key` for the hashes of events' keys."""
    return np.where(keys == NO_KEY, keys, mixed(keys ^ np.uint64(source.salt)))
