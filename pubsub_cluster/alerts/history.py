"""Lists what a batch does to each alert, in the order of the events.

An alert sees all events of its key. Matching has only said which of them match its rule. What the others mean
depends on the rule's `clear_when` or their gaps, and on whether it is paused. So a run of such misses becomes
a `Question`, which the caller answers before the decision.

Take the rule ``celsius > 8`` with ``clear_when celsius < 6``, and the readings 9, 7, 5, 4 and 9. Its history
is a match, a question about 7, 5 and 4, and another match. The answer is that 5 clears.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import repeat
from typing import NamedTuple

import numpy as np
from msgspec import Struct

from pubsub_cluster.alerts.columns import NO_KEY, Alerts, Mask, handle_of, own_keys
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import Alert, Happening, Now, Policy, Stored, load, minds_misses
from pubsub_cluster.base.arrays import I8, U4, U8

NEW = -1
TESTED_PER_KEY_MAX = 1_000
"""Paused rules have no index. If a key has more alerts of them, its events stay `UNTESTED`."""


class Matches(NamedTuple):
    """Matches, each for one queue. Those of one subscription and queue are in the order in which they count.

    `event` is an index into `Batch.keys`, and `rule` is as in `Alerts`. With `span`, a match also stands for
    its rule's matches at the next events of its key, so many in all. None of those may be news.
    """

    event: I8
    rule: U8
    queue: U4
    span: I8 | None = None

    def take(self, chosen: I8 | Mask) -> Matches:
        """Return some of the matches."""
        span = None if self.span is None else self.span[chosen]
        return Matches(self.event[chosen], self.rule[chosen], self.queue[chosen], span)


class Batch(NamedTuple):
    """All that a decision needs.

    Attributes
    ----------
    keys : uint64[events]
        The key of each event, or `NO_KEY`.
    matches : Matches
        None of them may be late.
    known : Alerts
        The stored alerts of these keys, and those under the `own_keys` of the matches without a key.
    notification_states : int64[known]
        The `NotificationState` of each.
    may_ignore : callable
        Given the keys and rules of some alerts, returns which may outlast a miss, or whether all may.
    late : mapping of int to bool[events]
        By queue, the events that its `order_by` ignores.
    times_us : mapping of int to int64[events]
        By queue, when each event counts if the queue has `event_time`.
    places : mapping of int to int64[events]
        By queue, the order in which the events count, if its `order_by` has sorted them.
    changes : mapping of int to bool[events]
        By queue, the events that change a value in its `watch`.
    """

    keys: U8
    matches: Matches
    known: Alerts
    notification_states: I8
    policies: Policies
    now: Now
    may_ignore: Callable[[U8, U8], Mask | bool] = lambda *_: False
    late: Mapping[int, Mask] = {}
    times_us: Mapping[int, I8] = {}
    places: Mapping[int, I8] = {}
    changes: Mapping[int, Mask] = {}

    def alert_keys(self) -> U8:
        """Return the key under which each match's alert is stored."""
        keys = self.keys[self.matches.event]
        if np.count_nonzero(keys) == len(keys):
            return keys
        return np.where(keys == NO_KEY, own_keys(self.matches.rule, self.matches.queue), keys)


class History(Struct, gc=False):
    """One alert, and what happens to it.

    Attributes
    ----------
    rule : int
        As it is stored. `new_rule` is that of its matches, which differs after an edit.
    source : int
        Its index in `Batch.known`, or `NEW`.
    matches : sequence of int
        Indices into `Batch.matches`.
    happenings, events : list
        What happens, and the event at which each does.
    """

    key: int
    queue: int
    policy: Policy
    rule: int
    new_rule: int
    alert: Alert
    source: int
    matches: Sequence[int]
    happenings: list[Happening] = []
    events: list[int] = []

    def add(self, happening: Happening, event: int) -> None:
        """Append a happening."""
        self.happenings.append(happening)
        self.events.append(event)


class Question(Struct, gc=False):
    """Asks what some consecutive misses mean: ``key_events[start:stop]``.

    They stand at `place` in their history. Without an answer, the first of them is a `Happening.MISS`.
    """

    history: History
    place: int
    key_events: list[int]
    start: int
    stop: int

    def answer_clear_when(self, offset: int) -> None:
        """Say which of the misses is the first to satisfy `clear_when`; below 0 if none does."""
        if offset < 0:
            self.history.happenings[self.place] = Happening.MISS_IN_BETWEEN
        else:
            self.history.happenings[self.place] = Happening.MISS_THAT_CLEARS
            self.history.events[self.place] = self.key_events[self.start + offset]

    def answer_edited(self) -> None:
        """Add, after any other answer, that the expression has changed. A match would show that itself."""
        if not self.history.matches:
            self.history.happenings.insert(0, Happening.MISS_AFTER_EDIT)
            self.history.events.insert(0, self.key_events[self.start])


def histories_of(batch: Batch) -> tuple[list[History], list[Question]]:
    """Return the history of each known or matched alert, and the questions that these leave open."""
    histories, questions = _alerts_of(batch), list[Question]()
    events_by_key: dict[int, list[int]] = {history.key: [] for history in histories}
    for event, key in enumerate(batch.keys.tolist() if histories else ()):
        if key in events_by_key:
            events_by_key[key].append(event)
    counting: dict[tuple[int, int], list[int]] = {}
    matches = batch.matches
    stretches = list(
        zip(
            matches.event.tolist(), repeat(1) if matches.span is None else matches.span.tolist(), strict=False
        )
    )
    for history in histories:
        events = events_by_key[history.key]
        is_late, places = batch.late.get(history.queue), batch.places.get(history.queue)
        place_of = None if places is None else places.item
        if is_late is not None or places is not None:
            if (name := (history.key, history.queue)) not in counting:
                counting[name] = sorted(
                    [one for one in events if is_late is None or not is_late[one]], key=place_of
                )
            events = counting[name]
        is_change = batch.changes.get(history.queue)
        changes = [] if is_change is None else is_change[events].nonzero()[0].tolist()
        _add_events(history, events, changes, place_of, stretches, questions)
    return histories, questions


def _alerts_of(batch: Batch) -> list[History]:
    """Pair the known alerts with their matches. An edit changes a rule's checksum, but not its handle."""
    known, rules = batch.known, batch.matches.rule.tolist()
    matches = defaultdict[tuple[int, int, int], list[int]](list)
    names = zip(batch.alert_keys().tolist(), batch.matches.queue.tolist(), map(handle_of, rules), strict=True)
    for match, name in enumerate(names):
        matches[name].append(match)
    event_keys = batch.keys[batch.matches.event].tolist()

    def policy_of(queue: int, own: Sequence[int]) -> Policy:
        policy = batch.policies.of(queue)
        return policy.for_events_without_key() if own and event_keys[own[0]] == NO_KEY else policy

    histories: list[History] = []
    loaded: dict[tuple[Policy, Stored, int], Alert] = {}
    columns = [one.tolist() for one in (known.key, known.queue, known.rule, batch.notification_states)]
    exact = set(zip(*columns[:3], strict=True))
    for source, (key, queue, rule, state, stored) in enumerate(zip(*columns, known.states(), strict=True)):
        name = key, queue, handle_of(rule)
        own: Sequence[int] = matches.get(name, ())
        if own and rules[own[0]] != rule and (key, queue, rules[own[0]]) in exact:
            own = ()  # early releases stored an alert for each version of a rule
        elif own:
            del matches[name]
        policy = policy_of(queue, own)
        if (alert := loaded.get((policy, stored, state))) is None:
            alert = loaded[policy, stored, state] = load(policy, stored, state, batch.now)
        histories.append(
            History(key, queue, policy, rule, rules[own[0]] if own else rule, alert, source, own)
        )
    for (key, queue, _), own in matches.items():
        rule = rules[own[0]]
        histories.append(History(key, queue, policy_of(queue, own), rule, rule, Alert(), NEW, own))
    return histories


def _add_events(
    history: History,
    events: list[int],
    changes: list[int],
    place_of: Callable[[int], int] | None,
    stretches: list[tuple[int, int]],
    questions: list[Question],
) -> None:
    """Go through the events of an alert's key. There are none if its matches have no key.

    `changes` has the places among them of those that change a watched value. `stretches` has each match's
    event and span.
    """
    if len(history.matches) == len(events) > 2 and not (history.policy.has_event_time or changes):
        # No time passes between them, so only the first can be news, and only the last is kept.
        history.matches, events = [history.matches[0], history.matches[-1]], [events[0], events[-1]]
    start = 0
    for match in history.matches:
        event, span = stretches[match]
        stop = bisect_left(events, place_of(event) if place_of else event, start, key=place_of)
        if start < stop:
            _add_misses(history, events, changes, start, stop, questions)
        if changes and changes[bisect_left(changes, stop) % len(changes)] == stop:
            history.add(Happening.CHANGE, event)
        if not start and history.rule != history.new_rule:
            history.add(Happening.EDIT, event)
        history.add(Happening.MATCH, event)
        if not events:  # no later event is about the same thing
            history.add(Happening.MISS, event)
        start = stop + span
    if start < len(events):
        _add_misses(history, events, changes, start, len(events), questions)


def _add_misses(
    history: History, events: list[int], changes: list[int], start: int, stop: int, questions: list[Question]
) -> None:
    for change in changes[bisect_left(changes, start) : bisect_left(changes, stop)] if changes else ():
        if start < change:
            _add_misses(history, events, [], start, change, questions)
        history.add(Happening.CHANGE, events[start := change])
    if start or minds_misses(history.policy, history.alert):
        questions.append(Question(history, len(history.happenings), events, start, stop))
        history.add(Happening.MISS, events[start])


def add_expiries(histories: Sequence[History], keys: U8, follows_expiry: Mask) -> None:
    """Let keys expire before some events, once the questions are answered. The events are sorted by key."""
    counts, concerned = follows_expiry.cumsum().tolist(), set(keys[follows_expiry].tolist())
    for history in (one for one in histories if one.key in concerned):
        first, stop = (int(keys.searchsorted(np.uint64(history.key), side)) for side in ("left", "right"))
        happenings = [*zip(history.happenings, history.events, strict=True), (None, stop - 1)]
        history.happenings, history.events, count = [], [], counts[first - 1] if first else 0
        for happening, event in happenings:
            if count != (count := counts[event]):
                history.add(Happening.EXPIRY, event)
            if happening is not None:
                history.add(happening, event)


def answer_paused(questions: Sequence[Question]) -> list[Question]:
    """Mark questions about rules that could not match as untested, and return those that should be tested.

    Only the rule itself can tell whether such an event is a miss; see `recovery_condition`.
    """
    for question in questions:
        question.history.happenings[question.place] = Happening.UNTESTED
    counts = Counter(question.history.key for question in questions)
    return [one for one in questions if counts[one.history.key] <= TESTED_PER_KEY_MAX]
