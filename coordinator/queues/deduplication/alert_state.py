"""What queues with a key or a cooldown remember, and its changes between a decision and its commit.

A publication is first planned (`planning`), which changes nothing, because a full queue may still refuse it.
When its record is staged, the plan is applied, so that the next one sees it. A failed write takes it back.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import repeat
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, Alerts, Mask, counts_by_queue, joined
from pubsub_cluster.alerts.decision import Decision
from pubsub_cluster.alerts.history import Matches
from pubsub_cluster.alerts.packing import Packs, pack
from pubsub_cluster.alerts.transitions import Now, seconds_of
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct, sums_by
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare
from pubsub_cluster.coordinator.queues.deduplication.bases import Bases
from pubsub_cluster.coordinator.queues.deduplication.crowding import Crowding
from pubsub_cluster.coordinator.queues.deduplication.digested import StaleAlerts, Successors, digest_changes
from pubsub_cluster.coordinator.queues.deduplication.held_back import find_held_back
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.key_records import KeyRecords
from pubsub_cluster.coordinator.queues.deduplication.lateness import Lateness, find_lateness
from pubsub_cluster.coordinator.queues.deduplication.newest import NewestRanks
from pubsub_cluster.coordinator.queues.deduplication.notes import NoteSource
from pubsub_cluster.coordinator.queues.deduplication.order_health import LEADS, OrderHealth
from pubsub_cluster.coordinator.queues.deduplication.origins import Origins, origins_of
from pubsub_cluster.coordinator.queues.deduplication.pending_room import PendingRoom
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import KeySource, QueuePolicies
from pubsub_cluster.coordinator.queues.deduplication.running_clock import RunningClock
from pubsub_cluster.coordinator.queues.deduplication.split_keys import JOINED_ALERTS_MAX, joining, spelt_keys
from pubsub_cluster.coordinator.queues.deduplication.table import AlertTable
from pubsub_cluster.coordinator.queues.routing.intake import Matched, Reports
from pubsub_cluster.coordinator.queues.routing.takers import Takers
from pubsub_cluster.coordinator.queues.store.state.jobs import Page, Update, Withdrawal
from pubsub_cluster.coordinator.queues.store.state.reading import Restored
from pubsub_cluster.coordinator.steps import Condition, Steps
from pubsub_cluster.registry.clock import AHEAD_US_MAX, Clock
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.shm.catalogue import CatalogueReader

RECENT_MATCHES = 1_000
WARNING_SHARE = 0.7  # of the limit
OPEN_SHARE = 0.8  # of the limit; the rest is kept for queues that have less than an equal share
FIGURES = (
    "suppressed",
    "withdrawn",
    "without_key",
    "not_remembered",
    "reported_early",
    "late",
    "without_order",
)
RuleIdentities = Callable[[CatalogueReader, I4], U8]
"""Returns `Alerts.rule` for catalogue rows."""


class DeduplicationPlan(NamedTuple):
    """A decision about a publication, and the matches that it lets through.

    The changed keys also have the alerts `unchanged`, and the packs `kept`. See `Update` for the rest.
    """

    reports: Reports | None
    decision: Decision
    unchanged: Alerts
    changed_keys: U8
    origins: list[int]
    passed: list[int]
    offered: U4
    without_key: U4
    lateness: Lateness = Lateness()
    room: PendingRoom | None = None
    rows: Sequence[int] = ()
    kept: Packs = Packs()
    figures: Sequence[tuple[str, int, int]] = ()


class Change(NamedTuple):
    """An update, its figures, and by queue the alerts that it writes and those of them that are new."""

    update: Update
    figures: Sequence[tuple[str, int, int]] = ()
    written: Sequence[tuple[int, int]] = ()
    added: Sequence[tuple[int, int]] = ()
    room: PendingRoom | None = None


class AlertState:
    """The alerts of all queues.

    Whatever decides about a tenant's alerts needs that tenant's delivery task queue, from `judge` to `stage`;
    so does `forget`. `committed` and `failed` come from the store, outside the task queue. See `digested`.

    Attributes
    ----------
    figures : dict of int to Counter of str
        The counts of `FIGURES` since the start, by queue number.
    totals : dict of str to Counter of str
        The same by tenant, including deleted queues.
    recent : dict of int to Counter of str
        A keyed queue's latest matches: about `RECENT_MATCHES` ``offered``, and those ``without_key``.
    withdrawn_nonces : list of int
        Of the publications whose withdrawals are carried out, but still stored.
    quotas_of : callable
        Returns a tenant's quotas.
    """

    def __init__(
        self,
        queues: Queues,
        leases_of: Callable[[Queue], Leases],
        identities: RuleIdentities,
        size_max: int,
        clock: Clock,
        table: AlertTable,
        origins: Origins,
        newest: NewestRanks,
        running: RunningClock,
        summaries_of: Callable[[CatalogueReader], RowSummaries],
    ) -> None:
        self.summaries_of = summaries_of
        self._queues, self._leases_of, self.identities = queues, leases_of, identities
        self._size_max, self._clock, self.running = size_max, clock, running
        self.table, self.origins, self.newest = table, origins, newest
        self.bases, self.crowding = Bases(), Crowding()
        self.figures: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self.totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.recent: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self._order_health: dict[int, tuple[object, OrderHealth]] = {}
        self.withdrawn_nonces: list[int] = []
        self._staged: dict[int, tuple[Change, Callable[[], None]]] = {}  # by record; see `Origins.stage`
        self._last_staged: dict[str, int] = {}  # the record, by tenant
        self._staged_counts, self._staged_added = Counter[int](), Counter[int]()  # the sums of their alerts
        self._staged_pending_bytes = Counter[str]()  # by tenant
        self.on_heard: Callable[[int], None] = lambda _: None  # see `Silence.note_heard`
        self.on_unheard: Callable[[int, int], None] = lambda *_: None  # see `Silence.note_unheard`
        # See `SubscriptionIdentities.learn`.
        self.learn: Callable[[CatalogueReader, I4], Iterable[None]] = lambda *_: ()
        self.quotas_of: Callable[[str], Mapping[str, int]] = lambda _: {}
        self._policies, self._revision = QueuePolicies((), table.totals()), -1
        self._watching, self._watching_of = self._policies, self._policies

    @property
    def policies(self) -> QueuePolicies:
        """The present settings of the open queues."""
        if self._revision != self._queues.filter_revision:
            queues = list(self._queues.filtering())
            self._policies = QueuePolicies([one for one in queues if one.is_open], self.table.totals())
            self._revision = self._queues.filter_revision if len(self._policies) == len(queues) else -1
        return self._policies

    @property
    def watching(self) -> QueuePolicies:
        """Those of the queues with `watch`. They are a copy, because policies count the events they see."""
        if (policies := self.policies) is not self._watching_of:
            numbers = [number for number, one in policies.definitions.items() if one.settings.watch]
            self._watching = QueuePolicies([self._queues[one] for one in numbers], self.table.totals())
            self._watching_of = policies
        return self._watching

    @property
    def is_filling(self) -> bool:
        """Whether the alerts are near their limit."""
        return self.table.size > WARNING_SHARE * self._size_max

    @property
    def is_empty(self) -> bool:
        """Whether no alert is stored, or being written."""
        return not (self.table.size or self._staged)

    def is_above_share(self, queue: int) -> bool:
        """Return whether the alerts are near their limit, and a queue has at least an equal share."""
        return self.is_filling and self.table.counts[queue] * len(self.table.counts) >= self.table.size

    def has_orphans(self) -> bool:
        """Return whether there are alerts of a queue that is deleted, or no longer remembers."""
        return bool(self.table.counts.keys() - {queue.number for queue in self._queues.filtering()})

    def restore(self, restored: Restored) -> None:
        """Repeat the withdrawals that the last checkpoint may lack."""
        for nonce, withdrawals in restored.withdrawals:
            self.withdrawn_nonces.append(nonce)
            for withdrawal in withdrawals or ():
                self._withdraw(withdrawal)

    # ---- publications --------------------------------------------------------------------------

    def now(self, matched_at: int = INT64_MAX) -> Now:
        """Return the time for cooldowns and lifetimes, by default the present.

        It follows the system's clock. The time of publications stands still after that has been set back.
        """
        now_us = self._clock.certain_us()
        at_us = min(matched_at, now_us)
        latest_us = INT64_MAX if self._clock.is_injected else now_us + AHEAD_US_MAX
        return Now(at_us, latest_us, self.running.read(now_us, at_us))

    def unseen_origins(self, matched: Matched) -> list[int] | None:
        """Return the origins of the publications that are not resends; None if no queue deduplicates."""
        tenant = tenant_of(matched.publisher)
        if not self._queues.filtering_count(tenant) or tenant not in self.policies.sources:
            return None
        return [one for one in origins_of(matched) if not self.origins.is_resent(one)]

    def judge(self, matched: Matched, takers: Takers, added: Mapping[int, int]) -> Steps[Judge]:
        """Return the `Judge` of a publication, at the present time; for `added`, see `within_limit`."""
        return (
            yield from self.judge_with(self.policies, self.now(matched.matched_at), matched, takers, added)
        )

    def judge_with(
        self, policies: QueuePolicies, now: Now, matched: Matched, takers: Takers, added: Mapping[int, int]
    ) -> Steps[Judge]:
        """Do `judge` for some queues, at any time."""
        identities = partial(self.identities, matched.catalogue)
        held_back = partial(find_held_back, self.table, policies, identities, matched, now.at_us)
        lateness = yield from find_lateness(
            matched, policies, self.newest, now.at_us, held_back, self.keys_by
        )
        records = KeyRecords(matched, self.newest, lateness, seconds_of(now.at_us))
        if news := (yield from records.news(policies)):
            ranks = b"".join([lateness.ranks, *records.entries])
            lateness = lateness._replace(ranks=ranks, values=matched.watched.records)
        tenant = tenant_of(matched.publisher)
        assert matched.endings is not None
        return Judge(
            tenant=tenant,
            takers=takers,
            endings=matched.endings,
            notes=NoteSource(matched.events_json, matched.version, matched.matched_at),
            policies=policies,
            now=now,
            lateness=lateness,
            room=PendingRoom(tenant, self.quotas_of(tenant).get("pending_bytes"), self.pending_bytes),
            notification_states=self.notification_states,
            within_limit=partial(self._fitting, added=added),
            identities=identities,
            on_unheard=self.on_unheard,
            alarmed=[],
            news=news,
            since=lambda rows: self.summaries_of(matched.catalogue).since.take(rows),
        )

    def pending_bytes(self, tenant: str) -> int:
        """Return the size of the events that a tenant's alerts keep, including those being written."""
        numbers = [number for source in self.policies.sources.get(tenant, ()) for number in source.queues]
        return sum(map(self.table.pending_bytes.get, numbers, repeat(0))) + self._staged_pending_bytes[tenant]

    def may_replace_each_other(self, tenant: str, keys: U8) -> bool:
        """Return whether a group of publications repeats a key, in a tenant that has a keyed digest.

        Such a group is not decided at once: its replacements would be missing from the figure ``withdrawn``.
        """
        if np.count_nonzero(distinct(keys)) == np.count_nonzero(keys):
            return False
        return any(queue.is_keyed_digest for queue in self._queues.of_tenant(tenant))

    def keys_with_alerts(self, matched: Matched, policies: QueuePolicies) -> Steps[U8]:
        """Return the events' keys for each of a tenant's sources in turn.

        Reading one decodes the batch. So of several, those that have no alerts get `NO_KEY`, unless the
        matches are runs.
        """
        if len(sources := policies.sources[tenant_of(matched.publisher)]) == 1:
            return (yield from self.keys_by(sources[0], matched))
        used = self.table.counts.keys() | self._staged_counts.keys()
        keys = np.zeros((len(sources), len(matched.matches.offsets) - 1), np.uint64)
        for at, source in enumerate(sources):
            if matched.runs or not used.isdisjoint(source.queues):
                keys[at] = yield from self.keys_by(source, matched)
        return keys.ravel()

    def keys_by(self, source: KeySource, matched: Matched) -> Steps[U8]:
        """Return `Alerts.key` for each event."""
        if source.key is None:
            return np.zeros(len(matched.matches.offsets) - 1, np.uint64)
        keys = source.salted((yield from matched.keys_of(source.key)))
        if source.has_split_keys:  # a key stays under its old hash for as long as it has alerts
            for old in map(source.salted, (yield from spelt_keys(matched, source.key))[1:]):
                keys = np.where((yield from self._have_alerts(old, old != keys)), old, keys)
        return keys

    def _have_alerts(self, keys: U8, is_asked: Mask) -> Steps[Mask]:
        asked = distinct(keys[is_asked])
        found: Mask = is_asked & np.isin(keys, asked[(yield from self.table.have_alerts(asked))])
        return found

    def split_keys(self, matched: Matched) -> Steps[list[tuple[int, int]]]:
        """Pair each further hash under which an event's key has alerts with that of `keys_by`."""
        moves: dict[int, int] = {}
        for source in self.policies.sources.get(tenant_of(matched.publisher), ()):
            if source.has_split_keys and source.key is not None:
                keys = yield from self.keys_by(source, matched)
                present, *older = map(source.salted, (yield from spelt_keys(matched, source.key)))
                for other in present, *older:
                    at = yield from self._have_alerts(other, (keys != present) & (keys != other))
                    moves.update(zip(other[at].tolist(), keys[at].tolist(), strict=True))
        return list(moves.items())

    def plan_joining(self, moves: Sequence[tuple[int, int]]) -> Steps[DeduplicationPlan | None]:
        """Return the plan that gives some `split_keys` one hash each; None if they have too many alerts."""
        keys, none = distinct(np.array(moves, np.uint64).ravel()), NO_ALERTS.queue
        if (found := (yield from self.table.find(keys, JOINED_ALERTS_MAX))) is None:
            return None
        decision = joining(alerts := found.whole(), self.notification_states(alerts), moves)
        return DeduplicationPlan(None, decision, NO_ALERTS, keys, [], [], none, none)

    def change_of(
        self, plan: DeduplicationPlan, shares: Sequence[StoredShare], offsets: I8, now_s: float
    ) -> Change:
        """Complete a plan for the shares that are about to be staged.

        `offsets` has, for each report, the place of its notification in its queue's share.
        """
        decision, after = plan.decision, plan.decision.after
        withdrawals = []
        if (digested := digest_changes(decision)) is not None:
            successors = self.successors(shares, now_s)
            successors.add(after, digested, offsets)
            withdrawals = list(successors.take_withdrawals())
            successors.finish()
        is_kept = self.within_limit(decision, {})
        figures = [
            *self.figures_of(decision, plan.offered, plan.without_key, is_kept),
            *plan.figures,
            *plan.lateness.figures,
            *(plan.room.figures if plan.room else ()),
        ]
        after = after if is_kept.all() else after.take(is_kept)
        packs = pack(after := joined([plan.unchanged, after]))  # an update has the whole state of its keys
        if plan.kept.keys:
            packs = Packs([*plan.kept.keys, *packs.keys], [*plan.kept.values, *packs.values])
        update = Update(plan.changed_keys.tolist(), packs, withdrawals, 0, plan.origins, plan.passed)
        update.rows, update.ranks, update.values = plan.rows, plan.lateness.ranks, plan.lateness.values
        return Change(
            update, figures, counts_by_queue(after.queue), added_counts(decision, is_kept), plan.room
        )

    def successors(self, shares: Sequence[StoredShare], now_s: float) -> Successors:
        """Return the `Successors` for shares that are about to be staged."""
        return Successors(self._queues, self._leases_of, shares, now_s)

    @staticmethod
    def figures_of(
        decision: Decision, offered: U4, without_key: U4, is_kept: Mask
    ) -> list[tuple[str, int, int]]:
        """Return what a decision adds to the figures, as tuples of name, queue and count."""
        found = [
            ("offered", offered),
            ("suppressed", offered[~decision.is_notified]),
            ("without_key", without_key),
            ("not_remembered", decision.after.queue[~is_kept]),
        ]
        return [(name, *one) for name, queues in found for one in counts_by_queue(queues)]

    def needs_record(self, plan: DeduplicationPlan) -> bool:
        """Return whether a publication without notifications must wait for a commit.

        It must even if it changes nothing, while a change that it has seen may yet be taken back.
        """
        lateness = plan.lateness
        return bool(
            plan.decision.after.size or plan.rows or lateness.ranks or lateness.values or self._staged
        )

    def stage(self, record: int, tenant: str, change: Change) -> None:
        """Apply a change that is about to be written with a record."""
        self.table.stage(change.update)
        self.newest.stage(change.update)
        self._staged[record] = change, self.origins.stage(change.update)
        self._last_staged[tenant] = record
        self._count_staged(change, 1)

    def staged_have_ended(self, tenant: str) -> Condition:
        """Return the condition that a tenant's changes staged so far are committed, or have failed."""
        last = self._last_staged.get(tenant)
        return lambda: last not in self._staged

    def _count_staged(self, change: Change, sign: int) -> None:
        if change.room is not None and change.room.growth_bytes:
            self._staged_pending_bytes[change.room.tenant] += sign * change.room.growth_bytes
        for sums, counts in ((self._staged_counts, change.written), (self._staged_added, change.added)):
            for number, count in counts:
                if total := sums.pop(number, 0) + sign * count:
                    sums[number] = total

    def committed(self, record: int) -> None:
        """Finish a change whose record is committed: count it, and carry out its withdrawals."""
        if record not in self._staged:
            return
        change, _ = self._staged.pop(record)
        self.table.committed(change.update)
        self.newest.committed(change.update)
        self._count_staged(change, -1)
        self.count(change)
        if change.update.withdrawals:
            self.withdraw(change.update.withdrawals)
            self.withdrawn_nonces.append(change.update.nonce)

    def withdraw(self, withdrawals: Iterable[Withdrawal]) -> None:
        """Take notifications out of digests."""
        for one in withdrawals:
            if self._withdraw(one):
                self.add_figure("withdrawn", one.queue, 1)

    def failed(self) -> None:
        """Take back all staged changes, because the oldest record that is being written has failed."""
        if self._staged:
            self.table.failed()
            self.newest.failed()
        while self._staged:
            _, (change, take_back) = self._staged.popitem()
            take_back()
            self._count_staged(change, -1)

    def count(self, change: Change) -> None:
        """Add a change's figures."""
        for figure in change.figures:
            self.add_figure(*figure, is_timer=bool(change.update.rows))  # only timers replace single rows

    def add_figure(self, name: str, number: int, count: int, is_timer: bool = False) -> None:
        """Add to one of `FIGURES` or `LEADS` of a queue, or to its ``offered`` matches.

        A timer offers an old match again, which is no sign that the queue's feed is alive.
        """
        if (queue := self._queues.get(number)) is None:
            return
        if name in LEADS:
            self.order_health(queue).add(name, count, self.now().at_us)
            return
        if name in ("offered", "without_key"):
            if queue.defined.settings.key is None:
                return
            recent = self.recent[number]
            if name == "offered" and not is_timer:
                self.on_heard(number)
            if name == "offered" and (earlier := recent[name]) > 2 * RECENT_MATCHES:
                recent[name], recent["without_key"] = (
                    RECENT_MATCHES,
                    recent["without_key"] * RECENT_MATCHES // earlier,
                )
            recent[name] += count
        self.figures[number][name] += count
        self.totals[queue.tenant][name] += count

    def order_health(self, queue: Queue) -> OrderHealth:
        """Return the statistics of a queue's `order_by`, which begin again when that setting changes."""
        if (settings := queue.defined.settings).order_by is None:
            return OrderHealth()
        order, known = (queue.defined.order_token, settings.event_time), self._order_health.get(queue.number)
        if known is None or known[0] != order:
            known = self._order_health[queue.number] = order, OrderHealth()
        return known[1]

    def lacks_keys(self, queue: Queue) -> bool:
        """Return whether most of a queue's recent matches had no key."""
        recent = self.recent.get(queue.number)
        return recent is not None and 2 * recent["without_key"] > recent["offered"]

    def within_limit(self, decision: Decision, added: Mapping[int, int]) -> Mask:
        """Return which of the changed alerts may be stored. Those that are known already always may.

        `added` counts, by queue, the new alerts of a large batch that are not in the table yet.
        """
        fits = self._fitting(decision, added)
        if np.count_nonzero(fits) == len(fits):
            return fits
        return fits | decision.after.is_pending()  # `Judge` has admitted these

    def _fitting(self, decision: Decision, added: Mapping[int, int]) -> Mask:
        table, queues = self.table, decision.after.queue
        is_kept = np.ones(len(queues), np.bool_)
        size = table.size + self._staged_added.total() + sum(added.values())
        if size + len(queues) <= OPEN_SHARE * self._size_max:
            return is_kept
        is_new = decision.before.is_blank() & ~decision.after.is_blank()
        for number, count in counts_by_queue(queues[is_new]):
            held = table.counts[number] + self._staged_added[number] + added.get(number, 0)
            own_room = self._size_max // len(self.policies) - held
            room = min(self._size_max - size, max(int(OPEN_SHARE * self._size_max) - size, own_room), count)
            is_kept[np.flatnonzero(is_new & (queues == number))[max(room, 0) :]] = False
            size += max(room, 0)
        return is_kept

    # ---- digests -------------------------------------------------------------------------------

    def forget(
        self, queue: Queue, keys: U8, sequences: Sequence[int], handles: Sequence[int], renewed: U8
    ) -> Steps[None]:
        """Reset the alerts of subscriptions that a lease has left out (`StaleAlerts`); raises `StoreError`.

        It must run in the tenant's delivery task queue.
        """
        yield self.staged_have_ended(queue.tenant)
        for source in self.policies.sources.get(queue.tenant, ()):
            if queue.number in source.queues:
                trim = partial(self._trim_stale, queue, source.salted(keys), sequences, handles, renewed)
                yield from self.table.visit(distinct(source.salted(keys)), trim)

    def _trim_stale(
        self,
        queue: Queue,
        keys: U8,
        sequences: Sequence[int],
        handles: Sequence[int],
        renewed: U8,
        page: Page,
    ) -> Steps[None]:
        if queue.is_keyed_digest:
            stale = StaleAlerts(queue.number, sequences, handles)
        else:
            stale = StaleAlerts.by_row(queue.number, page, keys, handles, renewed)
        return self.table.trim(page, stale.is_needed, stale.revised)

    def is_drained(self, number: int) -> bool:
        """Return whether a queue has no notification that could yet be left out."""
        return (queue := self._queues.get(number)) is None or not queue.held_count

    def precede_backlog(self, queues: U4, sequences: I8) -> Mask:
        """Return which notifications are older than all unsettled ones, without looking at each."""
        found = np.zeros(len(queues), np.bool_)
        for number, _ in counts_by_queue(queues):
            if (queue := self._queues.get(number)) is not None:
                found |= (queues == number) & (sequences < queue.head)
        return found

    def notification_states(self, alerts: Alerts) -> I8:
        """Return the `NotificationState` of each alert."""
        states, policies = np.zeros(alerts.size, np.int64), self.policies
        if np.count_nonzero(alerts.sequence):
            is_digest = policies.column("is_digest")[policies.slots(alerts.queue)]
            for number, _ in counts_by_queue(alerts.queue[is_digest]):
                queue = self._queues[number]
                own = np.flatnonzero((alerts.queue == number) & (alerts.sequence >= max(queue.head, 1)))
                states[own] = list(map(self._leases_of(queue).state_of, alerts.sequence[own].tolist()))
        return states

    def _withdraw(self, withdrawal: Withdrawal) -> bool:
        if (queue := self._queues.get(withdrawal.queue)) is None:
            return False
        leases = self._leases_of(queue)
        has_lost_successor = withdrawal.successor and leases.deliverable(withdrawal.successor) is None
        return not has_lost_successor and leases.withdraw(withdrawal.sequence)


def added_counts(decision: Decision, is_kept: Mask) -> list[tuple[int, int]]:
    """Return the number of new alerts by queue, given the result of `AlertState.within_limit`."""
    after = decision.after
    return counts_by_queue(after.queue[is_kept & decision.before.is_blank() & ~after.is_blank()])


def suppressed_figures(queues: U4, counts: I8) -> list[tuple[str, int, int]]:
    """Return the figures of so many matches in each of some queues, which no decision has seen."""
    numbers = distinct(queues)
    totals = zip(
        numbers.tolist(), sums_by(numbers.searchsorted(queues), counts, len(numbers)).tolist(), strict=True
    )
    return [(name, *one) for one in totals if one[1] for name in ("offered", "suppressed")]


def spanned_figures(matches: Matches) -> list[tuple[str, int, int]]:
    """Return the figures of the further matches that some stand for."""
    return [] if matches.span is None else suppressed_figures(matches.queue, matches.span - 1)
