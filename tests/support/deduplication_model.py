"""What a queue with a key or a cooldown must deliver: the manual's table, run one event at a time."""

import math
import re
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

GUIDE = (Path(__file__).parents[2] / "docs/reference/alarms.md").read_text()
MATCH, MATCH_IN_COOLDOWN, END = range(3)
ACTIONS = {
    state: [re.findall(r"\*\*(\w+)\*\*", cell) for cell in cells.split("|")]
    for state, cells in re.findall(
        r"^\| \*(normal|reported|waiting|pending)\*[^|]*\|(.*)\|$", GUIDE, re.MULTILINE
    )
}
assert ACTIONS == {
    "normal": [["report"], [], [], []],
    "reported": [["repeat"], [], ["clear"], []],
    "waiting": [["replace", "repeat"], ["replace"], ["withdraw"], []],
    "pending": [["hold"], ["hold"], ["drop"], ["report"]],
}


@dataclass
class Alert:
    version: object = None
    state: str = "normal"
    told_s: float = -math.inf
    event: int | None = None


class DeduplicationModel:
    def __init__(
        self,
        key=None,
        cooldown_s=0,
        key_ttl_s=None,
        digest_s=0,
        repeat=False,
        notify_cleared=False,
        **_,
    ):
        self.names = [key] if isinstance(key, str) else key or []
        self.cooldown_s, self.ttl_s, self.repeats, self.notifies = (
            cooldown_s,
            key_ttl_s or (math.inf if notify_cleared else 30 * 86_400),
            repeat,
            notify_cleared,
        )
        self.replaces = bool(key and digest_s and not notify_cleared)
        self.alerts, self.seen_s, self.queued = defaultdict(dict), {}, []

    def key_of(self, event):
        return tuple(event.get(name) for name in self.names)

    def take(self, event, rules, now_s, ends=lambda rule: True):
        """`rules` has the version of each matched one's expression."""
        if None in (key := self.key_of(event)):
            self.queued += [(event["n"], rule) for rule in rules]
            return
        alerts, is_forgotten = self.alerts[key], not key or now_s > self.seen_s.get(key, 0) + self.ttl_s
        self.seen_s[key] = now_s
        for rule, version in rules.items():
            if rule not in alerts or alerts[rule].version != version:
                alerts[rule] = Alert(version)
        for rule, alert in alerts.items():
            if is_forgotten and alert.state == "reported":
                alert.state = "normal"
            if rule in rules:
                column = MATCH_IN_COOLDOWN if now_s < alert.told_s + self.cooldown_s else MATCH
            elif ends(rule):
                column = END
            else:
                continue
            for action in ACTIONS[alert.state][column]:
                self.act(action, alert, (event["n"], rule), now_s)

    def act(self, action, alert, message, now_s):
        if action == "report" or (action == "repeat" and self.repeats):
            alert.state, alert.told_s, alert.event = (
                "waiting" if self.replaces else "reported",
                now_s,
                message[0],
            )
            self.queued += [] if self.replaces else [message]
        elif action == "replace":
            alert.event = message[0]
        elif action == "withdraw":
            alert.state, alert.told_s = "normal", -math.inf
        elif action == "clear":
            alert.state = "normal"
            self.queued += [(*message, "cleared")] if self.notifies else []

    def drain(self):
        found, self.queued = self.queued, []
        for rule, alert in (one for own in self.alerts.values() for one in own.items()):
            if alert.state == "waiting":
                alert.state = "reported"
                found.append((alert.event, rule))
        return sorted(found)


def message_of(item, rule):
    """Return a received item in the form of `DeduplicationModel.drain`."""
    return (item.event["n"], rule, "cleared") if item.state == "cleared" else (item.event["n"], rule)
