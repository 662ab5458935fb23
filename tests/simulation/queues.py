"""Follows each notification of a queue from its commit to its consumer."""

from collections import defaultdict
from dataclasses import dataclass, field

from tests.simulation.model import Alert, KeyedModel, Span, by_key


class Violation(AssertionError):
    """Its arguments are the name of an invariant, and what was seen."""


def require(holds, invariant, *seen):
    if not holds:
        raise Violation(invariant, *seen)


@dataclass(eq=False)
class Notification:
    sequence: int
    owner: str
    handles: tuple
    event: dict
    is_cleared: bool
    version: int
    stored: Span
    received: set = field(default_factory=set)  # handles
    excused: set = field(default_factory=set)  # handles that need not arrive
    replaced: list = field(default_factory=list, repr=False)  # what it updates in a digest
    was_leased: bool = False
    is_disturbed: bool = False  # by a skip or a discard
    acknowledged: tuple | None = None  # the life, and the time
    withdrawn_by: object = field(default=None, repr=False)  # a batch

    @property
    def may_have_left(self):
        return self.was_leased or self.is_disturbed or any(one.may_have_left for one in self.replaced)


class QueueLedger:
    """One queue, whose key and owners stay the same for a whole run."""

    def __init__(self, tenant, name, settings, catalogue):
        self.tenant, self.name, self.settings, self._catalogue = tenant, name, settings, catalogue
        self.model = KeyedModel(**settings) if "key" in settings else None
        self.replaces = self.model is not None and self.model.replaces
        self.is_digest = "digest_s" in settings or "digest_at" in settings
        self.drops = settings.get("on_full") == "drop_oldest"
        self.stored = {}  # by sequence
        self.discarding = set()  # owners
        self.is_receiving = False
        self._latest = {}  # notifications, by key and handle
        self._last_leased = defaultdict(int)  # sequences, by owner

    def __repr__(self):
        return f"{self.tenant}/{self.name} {self.settings}"

    def _rules(self, version):
        prefix, rules = self.settings.get("owner_prefix", ""), self._catalogue.at[version].items()
        return {
            handle: one for handle, one in rules if one.tenant == self.tenant and one.owner.startswith(prefix)
        }

    def count(self, batch, attempt, now, notifications):
        """Check what is stored of a batch. The model changes only when the returned function is called."""
        rules, found = self._rules(attempt.version), defaultdict(tuple)
        for one in notifications:
            for handle in one.handles:
                require(handle in rules and rules[handle].owner == one.owner, "right owner", self, one)
                found[one.event["room"], handle] += ((one.event["n"], one.is_cleared),)
        fitting = {}
        for room, events in by_key(batch.events).items():
            for handle, rule in rules.items():
                key, seen = (room, handle), found[room, handle]
                if self.model is None:
                    wanted = tuple((event["n"], False) for event in events if rule.matches(event))
                    require(seen == wanted, "a batch counts wholly", self, batch, rule, seen, wanted)
                    continue
                alerts = self._possible(key, attempt)
                outcomes = self.model.outcomes(alerts, rule, events, now)
                fitting[key] = [one for one in outcomes if one.messages == seen]
                require(
                    fitting[key],
                    "reports equal the model's",
                    self,
                    batch,
                    handle,
                    rule,
                    events,
                    now,
                    alerts,
                    seen,
                    outcomes,
                )
        return lambda: self._take(batch, fitting, notifications)

    def _possible(self, key, attempt):
        alerts = self.model.alerts[key]
        if not self.replaces or (latest := self._latest.get(key)) is None:
            return alerts
        reported = {one._replace(state="reported") if one.state == "waiting" else one for one in alerts}
        if self._was_edited(latest, key[1]):  # a digest that leaves it out forgets the alert
            return alerts | reported | {Alert()}
        life, at_s = latest.acknowledged or (None, None)
        if life == attempt.life and at_s < attempt.arrived_s:
            return reported
        return alerts | reported if self._may_have_left(latest) else alerts

    def _may_have_left(self, notification):
        return self.is_receiving or notification.may_have_left

    def _was_edited(self, notification, handle):
        return (
            len({one and one.expression for one in self._catalogue.since(notification.version, handle)}) > 1
        )

    def _is_stale(self, notification, handle):
        forms = self._catalogue.since(notification.version, handle)
        return any(rule and notification.event["v"] <= rule.above for rule in forms)

    def _take(self, batch, fitting, notifications):
        new = {(one.event["room"], handle): one for one in notifications for handle in one.handles}
        for key, outcomes in fitting.items():
            # If nothing has touched a waiting alert, the loss of an acknowledgement can bring it back.
            before = {one for one in self.model.alerts[key] if one.state == "waiting"}
            after = {one.alert for one in outcomes}
            self.model.alerts[key] = after | {
                one for one in before if one._replace(state="reported") in after
            }
            if self.replaces and (earlier := self._latest.get(key)) is not None:
                takes_out = [one.actions[:1] in (("replace",), ("withdraw",)) for one in outcomes]
                if any(takes_out) or self._was_edited(earlier, key[1]):
                    earlier.excused.add(key[1])
                if all(takes_out) and len(earlier.handles) == 1 and not self._may_have_left(earlier):
                    earlier.withdrawn_by = batch
                if key in new and any("report" not in one.actions for one in outcomes):
                    new[key].replaced.append(earlier)
        self._latest |= new
        for one in notifications:
            require(one.sequence not in self.stored, "sequences are unique", self, one)
            self.stored[one.sequence] = one
        for owner in self.discarding:
            self.excuse(owner)

    def excuse(self, owner):
        for one in self.stored.values():
            if one.owner == owner:
                one.is_disturbed = True
                one.excused.update(one.handles)

    def find(self, item):
        """Return the notification that a client has been shown."""
        one = self.stored.get(item.sequence)
        require(one is not None, "only committed notifications are shown", self, item)
        is_same = (item.owner, item.event, item.state == "cleared") == (one.owner, one.event, one.is_cleared)
        may_lack = self.is_digest and self.model is not None
        has_rules = set(item.handles) <= set(one.handles) if may_lack else item.handles == one.handles
        require(is_same and has_rules, "notifications arrive as stored", self, item, one)
        if item.expr is not None:
            rules = self._catalogue.at[one.version]
            wanted = [rules[handle].expression.decode().strip('"') for handle in item.handles]
            require(item.expr == wanted, "expressions are those of the match", self, item, wanted)
        return one

    def leased(self, items, asked, are_tests_reliable):
        """Check the reply to a receive as it is sent."""
        for item in items:
            one = self.find(item)
            life, at_s = one.acknowledged or (None, None)
            require(life != asked.life or at_s > asked.arrived_s, "acknowledged ones stay away", self, one)
            if not one.was_leased and not one.is_disturbed and item.attempt == 1:
                batch = one.withdrawn_by
                require(
                    batch is None or batch.answered_s > asked.arrived_s,
                    "digests are current",
                    self,
                    one,
                    batch,
                )
                require(one.sequence > self._last_leased[one.owner], "an owner's order is kept", self, one)
                self._last_leased[one.owner] = one.sequence
            one.was_leased = True
            for handle in item.handles if self.replaces and are_tests_reliable else ():
                forms = self._catalogue.since(max(asked.version, one.version), handle)
                require(
                    any(rule and one.event["v"] > rule.above for rule in forms),
                    "digests follow edits",
                    self,
                    one,
                )

    def missing(self):
        """Return the notifications that a consumer has still to get."""
        return [
            one for one in self.stored.values() if any(self._is_owed(one, handle) for handle in one.handles)
        ]

    def _is_owed(self, one, handle):
        if handle in one.received or handle in one.excused:
            return False
        if not (self.is_digest and self.model):
            return True
        forms = self._catalogue.since(one.version, handle)
        if None in forms or (self.replaces and self._is_stale(one, handle)):
            return False
        return not any(earlier.may_have_left for earlier in one.replaced)
