"""Makes the decision for some events of a publication.

`pubsub_cluster.alerts` does no I/O. So this module answers its questions about `clear_when`, gaps and
pauses, for which it may wait for a worker. Afterwards it adds the events that pending alerts must keep.
"""

import contextlib
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from itertools import compress
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask, counts_by_queue, handle_of, hash_of
from pubsub_cluster.alerts.copying import Copies
from pubsub_cluster.alerts.decision import NO_MATCH, Decision, decide, report_early
from pubsub_cluster.alerts.history import Batch, Matches, Question, answer_paused, histories_of
from pubsub_cluster.alerts.transitions import Alarm, NotificationState, Now
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.coordinator.queues.deduplication.key_records import News
from pubsub_cluster.coordinator.queues.deduplication.lateness import Lateness
from pubsub_cluster.coordinator.queues.deduplication.moves import Moves, find_moves
from pubsub_cluster.coordinator.queues.deduplication.notes import NoteSource, add_notes
from pubsub_cluster.coordinator.queues.deduplication.novelty import counting_matches
from pubsub_cluster.coordinator.queues.deduplication.pending_room import PendingRoom
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies
from pubsub_cluster.coordinator.queues.deduplication.standby import stand_by
from pubsub_cluster.coordinator.queues.routing.endings import NEVER, NO_ROW, Endings
from pubsub_cluster.coordinator.queues.routing.intake import Reports
from pubsub_cluster.coordinator.queues.routing.takers import Takers
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.gaps import DERIVED
from pubsub_cluster.storage.change_groups import RECOVERY_SEPARATOR

STEP_ALERTS = 2_048  # with more, other tenants get a turn between the stages
ANY_EVENT, NO_EVENT = b'"TRUE"', b'"FALSE"'


class Screened(NamedTuple):
    """A batch after `moves` and `novelty`. Of its `match_count` matches, those at `counted` are left.

    `counted` ends with the matches `standing_by`, which the batch lacks.
    """

    batch: Batch
    match_count: int
    moves: Moves | None
    counted: I8 | None
    standing_by: Matches | None = None

    def restore(self, decision: Decision) -> Decision:
        """Return a decision about `batch` as one about what was given."""
        if self.counted is not None:
            is_notified, given = np.zeros(self.match_count, np.bool_), np.append(self.counted, NO_MATCH)
            is_notified[self.counted] = decision.is_notified
            decision = decision._replace(
                is_notified=is_notified, digested=given[decision.digested], noted=given[decision.noted]
            )
        return decision if self.moves is None else self.moves.restore(decision)


class Judge(NamedTuple):
    """What all decisions about one publication share. A large batch takes many.

    In its methods, `events` has the index in the publication for each of `Batch.keys`.
    """

    tenant: str
    takers: Takers
    endings: Endings
    notes: NoteSource
    policies: QueuePolicies
    now: Now
    lateness: Lateness
    room: PendingRoom
    notification_states: Callable[[Alerts], I8]
    within_limit: Callable[[Decision], Mask]
    identities: Callable[[I4], U8]  # returns `Alerts.rule` for catalogue rows
    on_unheard: Callable[[int, int], None]  # see `Silence.note_unheard`
    alarmed: list[U8]  # gathers the keys that are left with an alarm, for `Lateness.final_ranks`
    news: Sequence[News]
    since: Callable[[I4], I8]  # returns `Change.since` for catalogue rows whose `identities` are known

    @property
    def minds_owners(self) -> bool:
        """Whether one of an owner's alerts may keep another from beginning; see `novelty`."""
        return self.tenant in self.policies.tenants_with_new

    @property
    def needs_all(self) -> bool:
        """Whether the decision must see all alerts of its keys, even those that are at rest."""
        return self.minds_owners or any(one.is_change.any() for one in self.news)

    def owners_of(self, handles: U4) -> I4:
        """Return the number of each handle's owner; -1 if it is long removed."""
        rows = self.endings.conditions.last_rows(handles)
        return np.where(rows == NO_ROW, rows, self.takers.catalogue.columns.owner.take(rows, mode="clip"))

    def families(self, handles: U4) -> U4:
        """Return a number that is equal for the subscriptions whose alerts must be decided together."""
        return self.owners_of(handles).astype(np.uint32) if self.minds_owners else handles

    def prepare(self, known: Alerts, keys: U8, events: I8, matches: Matches, rows: I4) -> Screened:
        """Return the input of `decide`; see `Batch`. A move may change a match's queue, in place."""
        late: dict[int, Mask] = {}
        times_us: dict[int, I8] = {}
        for order, is_late in self.lateness.late:
            late |= dict.fromkeys(order.queues, is_late[events])
        for order, own_us in self.lateness.times:
            times_us |= dict.fromkeys(order.queues, own_us[events])
        places = {queue: own[events] for order, own in self.lateness.places for queue in order.queues}
        changes: dict[int, Mask] = {}
        for one in self.news:
            changes |= dict.fromkeys(one.queues, one.is_change[events]) if one.is_change.any() else {}
        states, may_ignore = self.notification_states(known), partial(self._may_ignore, known, keys, events)
        batch = Batch(
            keys, matches, known, states, self.policies, self.now, may_ignore, late, times_us, places, changes
        )
        counts, owed = None, np.zeros(0, np.int64)
        if (moves := find_moves(batch, rows, self.takers, self.policies)) is not None:
            batch, counts = moves.batch, moves.counts
        if self.minds_owners and len(rows):
            owners = self.takers.catalogue.columns.owner.take(rows)
            are_news, owed = counting_matches(
                batch, self.news, events, self.since(rows), owners, self.owners_of
            )
            owed = owed if counts is None else owed[counts[owed]]
            counts = are_news if counts is None else counts & are_news
        if counts is None or counts.all():
            return Screened(batch, len(rows), moves, None)
        batch, counted = batch._replace(matches=matches.take(counts)), np.append(counts.nonzero()[0], owed)
        return Screened(batch, len(rows), moves, counted, matches.take(owed) if len(owed) else None)

    def _may_ignore(self, known: Alerts, keys: U8, events: I8, own_keys: U8, rules: U8) -> Mask | bool:
        conditions, handles = self.endings.conditions, (rules >> np.uint64(32)).astype(np.uint32)
        own_events = distinct(events[is_among(keys, distinct(own_keys))])
        if conditions.exist or conditions.may_have_gaps(distinct(handles), own_events):
            return True
        found: Mask = np.isin(handles, known.handles()[~self._are_active(known.handles(), known.queue)])
        return found

    def _are_active(self, handles: U4, queues: U4) -> Mask:
        """Return for which alerts the lack of a match is a miss: their rules could have matched."""
        is_active = self.endings.conditions.may_match(rows := self.endings.conditions.last_rows(handles))
        is_active[is_active] = self.takers.takes(queues[is_active], rows[is_active])
        return is_active

    def decide(
        self, screened: Screened, copies: Copies, events: I8
    ) -> Steps[tuple[Decision, Reports | None]]:
        """Return the decision, and its clearings if it has any. `copies` is of the screened batch."""
        histories, questions = histories_of(copies.models)
        pauses = [None] if len(histories) > STEP_ALERTS else []
        yield from pauses
        if questions:
            yield from self._answer(questions, events, copies)
            yield from pauses
        decision = copies.expand(decide(copies.models, histories))
        yield from pauses
        matched = copies.batch.matches.event
        if screened.standing_by is not None:
            decision = stand_by(decision, copies.batch, screened.standing_by)
            matched = np.append(matched, screened.standing_by.event)
        if np.count_nonzero(decision.after.alarm) or np.count_nonzero(decision.before.alarm):
            self._keep_events(decision, events[matched])
        if self.lateness.lasting:
            known = copies.batch.known
            self.alarmed.append(np.delete(known.key * _is_alarm(known), decision.replaced))
            self.alarmed.append(decision.after.key[_is_alarm(decision.after)])
        if not (decision := screened.restore(decision)).cleared:
            return decision, None
        handles, queues, cleared = np.array(sorted(decision.cleared)).T
        rows = self.endings.conditions.last_rows(handles.astype(np.uint32))
        places = self.lateness.places_of(queues, events[cleared])
        return decision, Reports(
            events[cleared], rows, queues.astype(np.uint32), np.ones(len(rows), np.bool_), places
        )

    def _answer(self, questions: list[Question], events: I8, copies: Copies) -> Steps[None]:
        handles = np.array([handle_of(one.history.rule) for one in questions], np.uint32)
        queues = np.array([one.history.queue for one in questions], np.uint32)
        runs = {(id(one.key_events), one.start, one.stop): one for one in questions}.values()
        misses = distinct(events[[event for one in runs for event in one.key_events[one.start : one.stop]]])
        minds_gaps = self.policies.column("minds_gaps")[self.policies.slots(queues)]
        with_gaps = self.endings.conditions.may_have_gaps(handles[minds_gaps], misses)
        if not (
            with_gaps
            or self.endings.conditions.exist
            or self.policies.any_listens
            or not self._are_active(handles, queues).all()
        ):
            return
        rows, conditions = yield from self.endings.conditions.of(handles, with_gaps)
        is_active = rows != NO_ROW
        is_active[is_active] = self.takers.takes(queues[is_active], rows[is_active])
        active = is_active.nonzero()[0].tolist()

        tests = [
            (questions[at], condition)
            for at in active
            if (condition := conditions[at])
            and (questions[at].history.policy.minds_gaps or not condition.startswith(DERIVED))
        ]
        offsets = yield from self.endings.first_satisfying(tests, events)
        for (question, _), offset in zip(tests, offsets, strict=True):
            question.answer_clear_when(offset)
        listening = [at for at in active if questions[at].history.policy.listens]
        for at, rule in zip(listening, self.identities(rows[listening]).tolist(), strict=True):
            if rule != questions[at].history.rule:
                questions[at].answer_edited()
        if len(active) < len(questions):
            has_moved = (
                ~is_active & (rows != NO_ROW) & self.policies.column("listens")[self.policies.slots(queues)]
            )
            yield from self._answer_moved(list(compress(questions, has_moved)), handles[has_moved], events)
            paused = list(compress(questions, ~(is_active | has_moved)))
            yield from self._answer_paused(self._unshared(paused, copies), events)

    def _answer_moved(self, questions: list[Question], handles: U4, events: I8) -> Steps[None]:
        """A queue with `silence_s` watches a moved subscription's key until it is heard from, or retired."""
        if not questions:
            return
        conditions = yield from self.endings.conditions.recoveries(handles, NO_EVENT)
        pairs = zip(questions, conditions, strict=True)
        tests = [(one, part) for one, both in pairs if both for part in both.split(RECOVERY_SEPARATOR)]
        offsets = yield from self.endings.first_satisfying(tests, events)
        for (question, _), *own in zip(tests[::2], offsets[::2], offsets[1::2], strict=True):
            question.answer_clear_when(min([one for one in own if one >= 0], default=NEVER))

    def _unshared(self, questions: list[Question], copies: Copies) -> list[Question]:
        """Leave out the paused alerts that share a digest's notification with an active one.

        Their events count as misses. Otherwise they would keep that notification beside its successor.
        """
        known, conditions = copies.batch.known, self.endings.conditions
        waiting = known.take(copies.batch.notification_states == NotificationState.WAITING)
        is_on = conditions.may_match(conditions.last_rows(waiting.handles()))
        names = hash_of(waiting.queue, waiting.sequence)
        sharing = waiting.take(~is_on & np.isin(names, names[is_on]))
        found = set(zip(sharing.key.tolist(), sharing.queue.tolist(), sharing.rule.tolist(), strict=True))
        return [
            one for one in questions if (one.history.key, one.history.queue, one.history.rule) not in found
        ]

    def _answer_paused(self, questions: list[Question], events: I8) -> Steps[None]:
        """A rule may have been paused because it is too slow, so its test must not get a batch refused."""
        by_default = defaultdict[bytes | None, list[Question]](list)  # what stands in for a `clear_when`
        for question in answer_paused(questions):
            policy = question.history.policy
            by_default[None if policy.listens else b"" if policy.minds_gaps else ANY_EVENT].append(question)
        for question in questions:
            if question.history.policy.listens:
                self.on_unheard(question.history.queue, handle_of(question.history.rule))
        for default, own in by_default.items():
            with contextlib.suppress(LimitError if default is None else PubSubError):
                yield from self._test_recoveries(own, events, default)

    def _test_recoveries(self, questions: list[Question], events: I8, default: bytes | None) -> Steps[None]:
        handles, rule_idx = np.unique(
            np.array([handle_of(one.history.rule) for one in questions], np.uint32), return_inverse=True
        )
        conditions = yield from self.endings.conditions.recoveries(handles, default)
        tests = []
        for question, at in zip(questions, rule_idx.tolist(), strict=True):
            if (condition := conditions[at]) is not None:
                tests.append((question, condition))
        offsets = yield from self.endings.first_satisfying(tests, events)
        for (question, _), offset in zip(tests, offsets, strict=True):
            question.answer_clear_when(offset)

    def _keep_events(self, decision: Decision, event_of_match: I8) -> None:
        """Add the notes. An alarm that there is no room to keep is reported at once, or it never would be."""
        if (is_pending := decision.after.is_pending()).any():
            self._report_early(decision, is_pending & ~self.within_limit(decision))
        add_notes(decision, event_of_match, self.notes, self.policies)
        if (is_excess := self.room.take(decision)).any():
            self._report_early(decision, is_excess)
            early = decision._replace(noted=np.where(is_excess, decision.noted, NO_MATCH))
            add_notes(early, event_of_match, self.notes, self.policies)

    def _report_early(self, decision: Decision, is_early: Mask) -> None:
        if is_early.any():
            report_early(decision, is_early, self.policies, self.now)
            self.room.early_counts.update(dict(counts_by_queue(decision.after.queue[is_early])))


def _is_alarm(alerts: Alerts) -> Mask:
    """A pending alarm counts, because a timer may open it without a further event."""
    found: Mask = alerts.is_pending() | (alerts.alarm == Alarm.OPEN.value)
    return found
