"""Applies the transitions to all alerts of a batch, whose events count at one moment or by `event_time`."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import (
    COOLING,
    HELD,
    LASTING,
    LISTENING,
    NO_ALARM,
    NO_ALERTS,
    OPEN,
    RESTING,
    UNKNOWN_TIME,
    UPDATED,
    Alerts,
    Mask,
)
from pubsub_cluster.alerts.event_time import Walked, walk
from pubsub_cluster.alerts.policies import Now, Policies
from pubsub_cluster.alerts.recovery import outdated
from pubsub_cluster.alerts.timeline import NEVER, Offers, Timeline
from pubsub_cluster.alerts.transitions import (
    END,
    IS_COOLING,
    MATCH,
    PHASE,
    STATES,
    Action,
    Codes,
    ModeCodes,
    Phase,
    State,
    state_codes,
)
from pubsub_cluster.base.arrays import I8, U8

NO_OFFER = -1
_DUE = STATES.index(State(Phase.DUE, is_cooling=False))

# The next state by whether the gap after an offer ends the match, by the mode, and by the state before both.
_OFFER_AND_GAP = np.stack((MATCH.state, np.take_along_axis(END.state, MATCH.state, axis=1)))


class Decision(NamedTuple):
    """The notifications of a batch, and the new state.

    Attributes
    ----------
    is_notified : bool[m]
        For each offer.
    cleared : int64
        Indices of the gaps whose ends the owners are told of.
    replaced : int64
        Indices of the known alerts that change.
    before, after : Alerts
        All c alerts that change. A new `Alerts.sequence` is still 0.
    digested : int64[c]
        The offer whose notification will have the alert in a digest, or `NO_OFFER`.
    was_waiting, is_told : bool[c]
        It has an earlier notification that can still leave a digest; it has a report in this batch.
    noted : int64[c]
        The offer from whose event the caller must make `Alerts.note`, or `NO_OFFER`.
    """

    is_notified: Mask
    cleared: I8
    replaced: I8
    before: Alerts
    after: Alerts
    digested: I8
    was_waiting: Mask
    is_told: Mask
    noted: I8


_NONE, _NO_INDICES = np.zeros(0, np.bool_), np.zeros(0, np.int64)
NO_DECISION = Decision(
    _NONE, _NO_INDICES, _NO_INDICES, NO_ALERTS, NO_ALERTS, _NO_INDICES, _NONE, _NONE, _NO_INDICES
)
"""For a batch without offers, of whose keys nothing is remembered."""


def decide(line: Timeline, ends: I8, times_us: I8 | None = None, outdating: I8 = _NO_INDICES) -> Decision:
    """Return the outcome of a batch. `ends` is `NEVER` for those of `Timeline.gaps` that end no match.

    Without `clear_when`, the first event of every gap ends it, so `ends` is `Gaps.start`.
    With `event_time`, `times_us` has the time of each offer. For the gaps `outdating`, see `recovery`.
    """
    size, alert, tails = line.before.size, line.alert, line.tails
    has_ended = line.is_renewed.copy()
    has_ended[line.gap_idx] |= ends != NEVER
    has_ended[size:] |= ~line.has_key  # no later event is about the same key
    mode, initial = _modes_and_states(line)

    state, of_offer = np.where(has_ended[:size], END.state[mode, initial], initial), mode[alert]
    if (
        line.is_edited.any()
    ):  # an alarm that its owner knows of is not held again, or it might never be cleared
        is_known = (PHASE[state] == Phase.REPORTED.value) | (PHASE[state] == Phase.WAITING.value)
        state[line.heirs[line.is_edited & is_known & line.policies.holds[line.slots]]] = _DUE
    before_offer = _states_before_offers(line, state, of_offer, has_ended[size:])
    walked = None
    if times_us is not None:
        walked = walk(line, times_us[line.order], of_offer, has_ended[size:], before_offer)
    is_report = MATCH.action.take(len(STATES) * of_offer + before_offer) == Action.REPORT.value
    state[: len(tails)] = _OFFER_AND_GAP[
        has_ended[size + tails].view(np.int8), of_offer[tails], before_offer[tails]
    ]
    state[line.is_edited] = 0

    cleared = _NO_INDICES
    if (notifies := line.policies.notifies_cleared[line.slots]).any():
        after_offer = MATCH.state[of_offer, before_offer]
        on_end = np.concatenate((END.action[mode, initial], END.action[of_offer, after_offer]))
        is_cleared = has_ended & (on_end == Action.CLEAR.value) & np.concatenate((notifies, notifies[alert]))
        cleared = is_cleared[line.gap_idx].nonzero()[0]
    return _outcome(line, state, is_report, cleared, has_ended, walked, line.gap_idx[outdating])


def decide_new(keys: U8, offers: Offers, policies: Policies, now: Now) -> Decision:
    """Return what `decide` comes to if each event has a key of its own, of which nothing is remembered.

    No queue of the offers may have alarms.
    """
    if not (size := len(offers.event)):
        return NO_DECISION
    key, slots = keys[offers.event], offers.slot
    none, unnoted = np.zeros(size, np.bool_), np.full(size, NO_OFFER)
    seen, told = policies.seen_now(slots, now.at_us), (policies.cooldown_us[slots] > 0) * (now.at_us or 1)
    before = Alerts.padded(key, offers.rule, offers.queue)
    after = before._replace(seen=seen.astype(np.uint32), told=told, sequence=before.sequence.copy())
    digested = np.where(policies.is_digest[slots], np.arange(size), NO_OFFER)
    return Decision(~none, _NO_INDICES, _NO_INDICES, before, after, digested, none, ~none, unnoted)


def decide_due(pending: Alerts, is_told: Mask, policies: Policies, now: Now) -> Decision:
    """Report some alerts whose timers have run out, and end the others. Offer i is the i-th reported one."""
    slots, none = policies.slots(pending.queue), np.zeros(pending.size, np.bool_)
    state = MATCH.state[policies.modes(slots, ~none), _DUE] * is_told
    offer, is_open = is_told.cumsum() - 1, is_told & policies.notifies_cleared[slots]
    seen = (policies.seen_now(slots, now.at_us) * is_told).astype(np.uint32)
    after = Alerts.padded(
        pending.key, pending.rule, pending.queue, seen, IS_COOLING[state] * (now.at_us or 1)
    )
    after.alarm[is_open], after.since[is_open] = OPEN, pending.since[is_open]
    digested = np.where(PHASE[state] == Phase.WAITING.value, offer, NO_OFFER)
    noted, every = np.where(is_open, offer, NO_OFFER), np.arange(pending.size)
    return Decision(is_told[is_told], _NO_INDICES, every, pending, after, digested, none, is_told, noted)


def report_early(decision: Decision, is_early: Mask, policies: Policies, now: Now) -> None:
    """Report some of the changed alerts at once, instead of keeping the events of their `noted` offers."""
    after, offer = decision.after, decision.noted[is_early]
    slots = policies.slots(after.queue[is_early])
    state = MATCH.state[policies.modes(slots, policies.has_key[slots]), _DUE]
    is_open = policies.notifies_cleared[slots]
    decision.is_notified[offer] = decision.is_told[is_early] = True
    decision.digested[is_early] = np.where(PHASE[state] == Phase.WAITING.value, offer, NO_OFFER)
    decision.noted[is_early] = np.where(is_open, offer, NO_OFFER)
    after.told[is_early] = IS_COOLING[state] * (now.at_us or 1)
    after.seen[is_early] = policies.seen_again(after.take(is_early), slots, now)
    after.sequence[is_early] = 0
    after.since[is_early & (after.alarm == LISTENING)] = now.at_us
    after.alarm[is_early] = is_open * OPEN
    after.since[is_early] *= is_open
    after.note[is_early] = b""


def refiled(alerts: Alerts, policies: Policies, now: Now) -> Alerts:
    """Let each pending alert say what it waits for now."""
    waits_for = np.where(policies.has_lasted(alerts, policies.slots(alerts.queue), now), COOLING, HELD)
    is_held = alerts.is_pending() & (alerts.alarm != LISTENING)
    return alerts._replace(alarm=np.where(is_held, waits_for, alerts.alarm).astype(np.int8))


def _modes_and_states(line: Timeline) -> tuple[ModeCodes, Codes]:
    policies, slots, before = line.policies, line.slots, line.before
    has_key = np.ones(before.size, np.bool_)
    has_key[: len(line.heads)] = line.has_key[line.heads]
    phase = line.was_matching.view(np.int8) + line.was_waiting
    if (is_pending := before.is_unreported() & line.was_matching).any():
        phase[is_pending] = Phase.PENDING.value
        phase[policies.is_due(before, slots, line.now)] = Phase.DUE.value
    is_cooling = policies.is_cooling(before, slots, line.now) & (has_key | ~policies.has_key[slots])
    return policies.modes(slots, has_key), state_codes(phase, is_cooling)


def _states_before_offers(line: Timeline, first: Codes, mode: ModeCodes, has_ended: Mask) -> Codes:
    """Return the state that each offer meets, given the one that each alert's first offer meets.

    An offer with its gap maps states to states. A prefix scan composes these maps, so that a thousand events
    of one key take ten rounds at most. From its third use in a row a map changes nothing, and is skipped.
    """
    states: Codes = first[line.alert]
    if len(line.heads) == len(states):
        return states
    step, is_used = 2 * line.alert + has_ended, np.ones(len(states), np.bool_)
    is_used[2:] = (step[2:] != step[1:-1]) | (step[2:] != step[:-2])
    used, places = is_used.nonzero()[0], is_used.cumsum() - 1
    maps = _OFFER_AND_GAP[has_ended.view(np.int8)[used], mode[used]]
    earlier_count = np.arange(len(used)) - places[line.heads][line.alert[used]]
    at = earlier_count.nonzero()[0]
    distance = 1
    while len(at):
        maps[at] = maps.take(len(STATES) * at[:, None] + maps.take(at - distance, axis=0))
        distance *= 2
        at = at[earlier_count[at] >= distance]
    states[1:] = maps.take(len(STATES) * places[:-1] + states[1:])
    states[line.heads] = first[: len(line.heads)]
    return states


def _outcome(
    line: Timeline,
    state: Codes,
    is_report: Mask,
    cleared: I8,
    has_ended: Mask,
    walked: Walked | None,
    outdating: I8,
) -> Decision:
    """Turn the last state of each alert, and the offers that were reported, into a decision."""
    before, policies, now, phase = line.before, line.policies, line.now, PHASE[state]
    is_matching, has_report = phase != Phase.NORMAL.value, np.zeros(before.size, np.bool_)
    has_report[line.alert[is_report]] = True

    # Of what a digest reports, replaces and withdraws, only the last offer of a waiting alert is left.
    is_notified, digested = np.empty_like(is_report), np.full(before.size, NO_OFFER)
    is_notified[line.order] = is_report & ~(policies.is_digest[line.slots][line.alert] & line.has_key)
    waiting = (phase[: len(line.tails)] == Phase.WAITING.value).nonzero()[0]
    digested[waiting] = line.order[line.tails[waiting]]
    is_notified[digested[waiting]], is_digested = True, digested != NO_OFFER

    is_reported = is_matching & (phase < Phase.PENDING.value)
    after = before._replace(
        seen=(policies.seen_again(before, line.slots, now) * is_matching).astype(np.uint32),
        told=np.where(has_report, now.at_us or 1, before.told) * IS_COOLING[state],
        sequence=before.sequence * (is_reported & (before.seen > 0) & ~has_report & ~is_digested),
    )
    if walked is not None:
        after.told[walked.alert] = walked.told * IS_COOLING[state[walked.alert]]
    if line.is_unsettled.any():
        after = _with_unconfirmed_cooldowns(line, after, has_ended)
    after, noted = _with_alarms(line, after, phase, has_ended)
    if walked is not None:
        _without_timers(line, after, noted, walked)
    if policies.any_listens:
        is_heard = policies.listens[line.slots] & (after.alarm == HELD)
        after.alarm[is_heard], after.since[is_heard] = LISTENING, now.running_us
    if len(outdating):
        after = after._replace(rule=after.rule.copy())
        after.rule[outdating] = outdated(after.rule[outdating])
    changed = (
        is_digested
        | (after.rule != before.rule)
        | line.has_followed
        | (noted != NO_OFFER)
        | (after.alarm != before.alarm)
        | (after.since != before.since)
        | line.was_waiting  # if it stays, it keeps its notification from being withdrawn for another alert
        | (after.seen != before.seen)
        | (after.told != before.told)
        | (after.sequence != before.sequence)
    ).nonzero()[0]
    source = line.source[changed]
    return Decision(
        is_notified,
        cleared,
        source[source >= 0],
        before.take(changed),
        after.take(changed),
        digested[changed],
        line.was_waiting[changed],
        has_report[changed],
        noted[changed],
    )


def _with_unconfirmed_cooldowns(line: Timeline, after: Alerts, has_ended: Mask) -> Alerts:
    """Keep the link to a notification that may never arrive, while its cooldown can hold back a match."""
    before = line.before
    has_held_back = (before.alarm == UPDATED) & ~has_ended[: before.size]
    stays = line.is_unsettled & (after.seen == 0) & ((after.told != 0) | has_held_back & (before.seen == 0))
    stays &= ~line.is_edited & ~line.policies.holds[line.slots]  # with `hold_s`, a timer reports the match
    return after._replace(
        told=np.where(stays, before.told, after.told),
        sequence=np.where(stays, before.sequence, after.sequence),
    )


def _with_alarms(line: Timeline, after: Alerts, phase: Codes, has_ended: Mask) -> tuple[Alerts, I8]:
    """Fill in the columns about alarms; also return `Decision.noted` for all alerts."""
    before, policies, size = line.before, line.policies, after.size
    last = np.full(size, NO_OFFER)
    if not (policies.has_alarms[line.slots].any() or before.alarm.any() or line.is_unsettled.any()):
        return after, last
    last[: len(line.tails)] = line.order[line.tails]
    goes_on = line.was_matching & ~has_ended[:size]
    goes_on[line.alert[has_ended[size:]]] = False
    is_pending, was_open = phase >= Phase.PENDING.value, before.alarm == OPEN
    is_open = (phase == Phase.REPORTED.value) & policies.notifies_cleared[line.slots]
    is_open &= was_open | (last != NO_OFFER)  # one from before `notify_cleared` needs an event for its note
    alarm = np.where(is_pending, np.where(goes_on, before.alarm, HELD), is_open * OPEN).astype(np.int8)
    alarm[(alarm == LASTING) & (last != NO_OFFER)] = HELD  # the queue may no longer have `event_time`
    since = np.where(goes_on, np.where(before.alarm, before.since, UNKNOWN_TIME), line.now.at_us)
    stays_updated = (before.alarm == UPDATED) & (line.is_unsettled | line.was_waiting)
    is_updated = (after.sequence > 0) & (stays_updated | (line.is_unsettled & (last != NO_OFFER)))
    has_just_ended = has_ended[:size].copy()
    has_just_ended[: len(line.tails)] = has_ended[size + line.tails]
    is_updated &= ~has_just_ended
    alarm[is_updated], since[is_updated] = UPDATED, UNKNOWN_TIME
    (note := before.note.copy())[alarm == NO_ALARM] = b""
    after = after._replace(alarm=alarm, since=since * (alarm != NO_ALARM), note=note)
    return after, np.where(is_pending | is_updated | (is_open & ~was_open), last, NO_OFFER)


def _without_timers(line: Timeline, after: Alerts, noted: I8, walked: Walked) -> None:
    """Change the results of `_with_alarms` for the queues with `event_time`."""
    before, has_alarm = line.before, after.alarm[walked.alert] >= OPEN
    after.since[walked.alert[has_alarm]] = walked.since[has_alarm]
    lasting = walked.alert[after.is_pending()[walked.alert]]
    after.alarm[lasting], after.note[lasting] = LASTING, b""
    noted[lasting[before.alarm[lasting] == LASTING]] = NO_OFFER  # only a new one may need `report_early`
    rests = line.policies.has_event_time[line.slots] & (after.seen == 0) & (after.told != 0)
    rests &= after.alarm == NO_ALARM
    has_rested = (before.alarm == RESTING) & (before.told == after.told)
    after.alarm[rests] = RESTING
    after.since[rests] = np.where(has_rested, before.since, line.now.at_us)[rests]
