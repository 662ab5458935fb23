"""Takes the alerts of events that are sorted by key and time through the table of `alerts.table`.

Whether a miss ends an alert is the *outcome* of a condition, which only Python can find. The kernel remembers
outcomes by *case*: a hash of all that the condition can see of an event. It stops to ask about new cases.
"""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts import table as t
from pubsub_cluster.alerts import transitions
from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.workers.kernels._jit import kernel, leaf

STATE, SINCE, TOLD, MATCHED_AT, IS_KNOWN, IS_OPEN, CONDITION, FURTHER_CONDITION = ALERT_FIELDS = range(8)
"""A miss can change an *open* alert. The further condition decides where the first is `UNDECIDED`."""
EVENT, SERIAL, KNOWN_COUNT, OPEN_COUNT, TOLD_COUNT, ASKED_COUNT = PROGRESS_FIELDS = range(6)
"""`SERIAL` numbers the events of all calls, from 1."""
FIRST_TERM, TERM_STOP, TESTED_AT, OUTCOME = CONDITION_FIELDS = range(4)
UNKNOWN, ENDS, KEEPS, UNDECIDED = range(4)
"""The outcomes. The condition 0 has not been read yet."""
NEW_KEY, FOLLOWS_EXPIRY, IS_DELETED = 1, 2, 4
"""The flags of an event."""
_MATCH, _END, _EXPIRY = t.MATCH, t.END, t.EXPIRY
_NEXT_STATE, _ACTION, _MINDS_MISSES = t.NEXT_STATE, t.ACTION, t.MINDS_MISSES
_RESETS_SINCE, _RESETS_TOLD = t.RESETS_SINCE, t.RESETS_TOLD
_NOTHING = int(transitions.Action.NOTHING)
_timers_at = leaf(transitions.timers_at)


class KeyAlerts(NamedTuple):
    """The present key's alerts, by rule. `known` lists the rules that have one, and `open` the open ones."""

    table: I8
    cooldown_us: int
    hold_us: int
    alerts: I8
    known: I8
    open: I8
    progress: I8

    @classmethod
    def of(cls, policy: transitions.Policy, rule_count: int) -> KeyAlerts:
        """Return the state before the first event."""
        shapes = (rule_count, len(ALERT_FIELDS)), rule_count, rule_count, len(PROGRESS_FIELDS)
        alerts, known, opened, progress = (np.zeros(shape, np.int64) for shape in shapes)
        progress[SERIAL] = 1
        return cls(t.table_of(policy), policy.cooldown_us, policy.hold_us, alerts, known, opened, progress)


class SortedEvents(NamedTuple):
    """`rules` has each event's matches, from its start on. A rule outside its validity is inverted."""

    times_us: I8
    flags: I8
    starts: I8
    rules: I8


class Conditions(NamedTuple):
    """Each term of a condition compares a view with a constant.

    Attributes
    ----------
    fields : int64[conditions, CONDITION_FIELDS]
    term_view, term_constant : int64[terms], float64[terms]
    numbers, errors, kinds, cells : [views, events]
        See `pipeline.keyed.views.View`.
    cases : int64[a power of 2]
        A hash table, with an outcome in the two lowest bits of each case.
    asked : int64[rules, 3]
        The questions: a rule, its field with the condition, and the case.
    """

    fields: I8
    term_view: I8
    term_constant: F8
    numbers: F8
    errors: F8
    kinds: I8
    cells: I8
    cases: I8
    asked: I8


@leaf
def _case_of(conditions: Conditions, number: int, event: int) -> int:
    case = np.uint64(number) * np.uint64(0xD6E8FEB86659FD93)
    for term in range(conditions.fields[number, FIRST_TERM], conditions.fields[number, TERM_STOP]):
        view = conditions.term_view[term]
        distance = conditions.numbers[view, event] - conditions.term_constant[term]
        is_clear = abs(distance) > conditions.errors[view, event]  # not if either is NaN
        seen = (
            2 * conditions.kinds[view, event] + (distance > 0) if is_clear else conditions.cells[view, event]
        )
        case += np.uint64(seen)
        case = (case ^ case >> np.uint64(32)) * np.uint64(0x9E3779B97F4A7C15)
        case = (case ^ case >> np.uint64(29)) * np.uint64(0xBF58476D1CE4E5B9)
    return int(np.int64(case >> np.uint64(4))) * 4 + 4


def place_of(cases: I8, case: int) -> int:
    """Return where a case is in the table, or else belongs."""
    place = case >> 32 & len(cases) - 1
    while cases[place] != 0 and cases[place] & ~3 != case:
        place = place + 1 & len(cases) - 1
    return place


_place_of = leaf(place_of)


@leaf
def _outcome(own: KeyAlerts, conditions: Conditions, rule: int, event: int) -> int:
    """Return whether a miss ends an alert. If that is `UNKNOWN`, there is a question about it."""
    for field in range(CONDITION, FURTHER_CONDITION + 1):
        number, serial = own.alerts[rule, field], own.progress[SERIAL]
        if number == 0 or conditions.fields[number, TESTED_AT] != serial:
            case = _case_of(conditions, number, event)
            conditions.fields[number, TESTED_AT] = serial
            conditions.fields[number, OUTCOME] = conditions.cases[_place_of(conditions.cases, case)] & 3
            if conditions.fields[number, OUTCOME] == UNKNOWN:
                at = own.progress[ASKED_COUNT]
                conditions.asked[at, 0], conditions.asked[at, 1], conditions.asked[at, 2] = rule, field, case
                own.progress[ASKED_COUNT] += 1
        if conditions.fields[number, OUTCOME] != UNDECIDED:
            break
    return int(conditions.fields[number, OUTCOME])


@leaf
def _apply(own: KeyAlerts, rule: int, case: int, time_us: int, told: I8) -> None:
    table, alerts, state = own.table, own.alerts, own.alerts[rule, STATE]
    alerts[rule, STATE] = table[state, case, _NEXT_STATE]
    if table[state, case, _RESETS_SINCE]:
        alerts[rule, SINCE] = time_us
    if table[state, case, _RESETS_TOLD]:
        alerts[rule, TOLD] = time_us
    if table[state, case, _ACTION] != _NOTHING:
        at = own.progress[TOLD_COUNT]
        told[0, at], told[1, at], told[2, at] = own.progress[EVENT], rule, table[state, case, _ACTION]
        own.progress[TOLD_COUNT] += 1


@leaf
def _begin(own: KeyAlerts, flags: int, time_us: int, told: I8) -> None:
    progress, alerts = own.progress, own.alerts
    for rule in own.known[: progress[KNOWN_COUNT]]:
        if flags & NEW_KEY:
            alerts[rule, STATE] = alerts[rule, IS_KNOWN] = alerts[rule, IS_OPEN] = 0
        else:
            _apply(own, rule, _EXPIRY, time_us, told)
    if flags & NEW_KEY:
        progress[KNOWN_COUNT] = progress[OPEN_COUNT] = 0


@leaf
def _end_misses(own: KeyAlerts, conditions: Conditions, is_deleted: bool, time_us: int, told: I8) -> None:
    """Alerts that are asked about stay open, so this can be repeated once there are answers."""
    progress, alerts, kept_count = own.progress, own.alerts, 0
    for rule in own.open[: progress[OPEN_COUNT]]:
        is_miss = alerts[rule, MATCHED_AT] != progress[SERIAL]
        if is_deleted or (is_miss and _outcome(own, conditions, rule, progress[EVENT]) == ENDS):
            alerts[rule, IS_OPEN] = own.table[alerts[rule, STATE], _END, _MINDS_MISSES]
            _apply(own, rule, _END, time_us, told)
        own.open[kept_count] = rule
        kept_count += alerts[rule, IS_OPEN]
    progress[OPEN_COUNT] = kept_count


@leaf
def _match(own: KeyAlerts, rule: int, time_us: int, told: I8) -> None:
    progress, alerts = own.progress, own.alerts
    is_cooling, has_lasted, alerts[rule, SINCE] = _timers_at(
        alerts[rule, TOLD], own.cooldown_us, alerts[rule, SINCE], own.hold_us, time_us
    )
    case = _MATCH + is_cooling + 2 * has_lasted
    if not alerts[rule, IS_KNOWN]:
        alerts[rule, IS_KNOWN], own.known[progress[KNOWN_COUNT]] = 1, rule
        progress[KNOWN_COUNT] += 1
    if own.table[alerts[rule, STATE], case, _MINDS_MISSES] and not alerts[rule, IS_OPEN]:
        alerts[rule, IS_OPEN], own.open[progress[OPEN_COUNT]] = 1, rule
        progress[OPEN_COUNT] += 1
    _apply(own, rule, case, time_us, told)


@kernel
def sweep(own: KeyAlerts, events: SortedEvents, conditions: Conditions, told: I8) -> None:
    """Go on from `EVENT` until the end, or until there are questions.

    `told` gets the event, the rule and the `Action` of each notification. It needs room for one for each open
    alert, and two for each match.
    """
    progress = own.progress
    progress[ASKED_COUNT] = 0
    while progress[EVENT] < len(events.times_us):
        event = progress[EVENT]
        time_us, rules = events.times_us[event], events.rules[events.starts[event] : events.starts[event + 1]]
        if events.flags[event] & (NEW_KEY | FOLLOWS_EXPIRY):
            _begin(own, events.flags[event], time_us, told)
            events.flags[event] &= IS_DELETED
        for rule in rules:
            own.alerts[max(rule, ~rule), MATCHED_AT] = progress[SERIAL]
        _end_misses(own, conditions, events.flags[event] == IS_DELETED, time_us, told)
        if progress[ASKED_COUNT]:
            return
        for rule in rules:
            if rule >= 0:
                _match(own, rule, time_us, told)
        progress[EVENT] += 1
        progress[SERIAL] += 1


def warm_up_sweep() -> None:
    """Compile or load the kernel."""
    integers, floats, table = np.zeros(0, np.int64), np.zeros((0, 0)), np.zeros((0, 0), np.int64)
    conditions = Conditions(table, integers, np.zeros(0), floats, floats, table, table, integers, table)
    sweep(KeyAlerts.of(transitions.Policy(), 0), SortedEvents(*[integers] * 4), conditions, table)
