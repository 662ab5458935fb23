"""What a queue must store of a batch: the manual's table of transitions, for one alert at a time.

Two things depend on moments that a client cannot see: whether a cooldown has just ended, and whether a
notification was leased at a decision. So an alert has a set of possible states, and what is stored must fit
one of them.
"""

import itertools
import re
from collections import defaultdict
from typing import NamedTuple

from pubsub_cluster.base.tenants import tenant_of, unqualified
from tests.simulation.history import Span
from tests.support.deduplication_model import ACTIONS, END, MATCH, MATCH_IN_COOLDOWN

STEP_BACK_S = 1.0  # a cooldown that began further in the future is over


class Rule(NamedTuple):
    """``v > above``, which an event with ``v < clears_below`` ends."""

    tenant: str
    owner: str
    expression: bytes
    above: int
    clears_below: float
    is_enabled: bool

    def matches(self, event):
        return self.is_enabled and event["v"] > self.above


class Catalogue:
    """The rules, by handle, at each committed version."""

    def __init__(self):
        self.at = {0: {}}
        self.version = 0

    def apply(self, change):
        rules = self.at[change.version] = dict(self.at[self.version])
        self.version = change.version
        if change.expression is None:
            del rules[change.handle]
            return
        above, below = (
            int(re.search(rb"\d+", text)[0]) for text in (change.expression, change.clear_when or b"99")
        )
        names = tenant_of(change.subscription_id), unqualified(change.owner)
        rules[change.handle] = Rule(*names, change.expression, above, below, change.enabled)

    def since(self, version, handle):
        """Return each form that a rule has had from a version on; None once it is removed."""
        return {rules.get(handle) for number, rules in self.at.items() if number >= version}


class Alert(NamedTuple):
    expression: bytes | None = None
    state: str = "normal"
    told: Span | None = None
    waits: bool = False  # it keeps a notification that waits in a digest


class Outcome(NamedTuple):
    """`messages` are event numbers, each with whether it clears. `actions` are those of the manual."""

    alert: Alert
    messages: tuple
    actions: tuple


class KeyedModel:
    def __init__(
        self,
        cooldown_s=0,
        repeat=False,
        notify_cleared=False,
        digest_s=0,
        digest_at=None,
        notify_once=False,
        **_,
    ):
        self.notifies_once = notify_once
        self._cooldown_s, self._repeats, self._notifies = cooldown_s, repeat, notify_cleared
        self.replaces = bool(digest_s or digest_at) and not notify_cleared
        self.alerts = defaultdict(lambda: {Alert()})  # by key and handle

    def outcomes(self, alerts, rule, events, now):
        """Return all that the events of one key in one batch may do to an alert."""
        return {
            self._run(alert, rule, events, now, is_cooling, lets_go)
            for alert in alerts
            for lets_go in {False, alert.waits and not rule.is_enabled}  # if it shares its notification
            for is_cooling in self._may_be_cooling(alert.told, now)
        }

    def ends(self, rule, event):
        """Return whether an event that does not match ends an alert."""
        return event["v"] <= rule.above and event["v"] < rule.clears_below

    def may_be_blank(self, alert, now):
        """Return whether an alert may have nothing to remember, so that its next match is reported."""
        return alert.state == "normal" and False in self._may_be_cooling(alert.told, now)

    def _may_be_cooling(self, told, now):
        if (
            told is None
            or now.low_s >= told.high_s + self._cooldown_s
            or now.high_s < told.low_s - STEP_BACK_S
        ):
            return [False]
        is_steady = told.steps_before == now.steps_after
        return [True] if is_steady and now.high_s < told.low_s + self._cooldown_s else [False, True]

    def _run(self, alert, rule, events, now, is_cooling, lets_go):
        (expression, state, told, waits), messages, actions = alert, [], []
        for event in events:
            if rule.matches(event):
                if expression != rule.expression and not self.notifies_once:
                    expression, state, told, is_cooling = rule.expression, "normal", None, False
                    waits = False
                column = MATCH_IN_COOLDOWN if is_cooling else MATCH
            elif lets_go or self.ends(rule, event):
                column = END
            else:
                continue
            row = "waiting" if waits and (state == "reported" or is_cooling) else state
            for action in ACTIONS[row][column]:
                actions.append(action)
                if action == "report" or (action == "repeat" and self._repeats):
                    state, waits, is_cooling = "reported", self.replaces, self._cooldown_s > 0
                    told = now if is_cooling else None
                    messages = [*([] if self.replaces else messages), (event["n"], False)]
                elif action == "replace":
                    state, messages = "reported", [(event["n"], False)]
                elif action == "withdraw":
                    state, told, waits, is_cooling, messages = "normal", None, False, False, []
                elif action == "clear" and not self.notifies_once:
                    state = "normal"
                    messages += [(event["n"], True)] * self._notifies
        return Outcome(Alert(expression, state, told), tuple(messages), tuple(actions))


def by_key(events):
    ordered = sorted(events, key=lambda event: event["room"])
    return {room: list(own) for room, own in itertools.groupby(ordered, lambda event: event["room"])}
