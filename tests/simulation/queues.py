"""Follows each notification of a queue from its commit to its consumer."""

import contextlib
import math
from collections import defaultdict
from itertools import takewhile

from tests.simulation.deliveries import Deliveries
from tests.simulation.model import Alert, KeyedModel, by_key
from tests.simulation.notification import Absence, Notification
from tests.simulation.violation import require


class QueueLedger:
    """One queue, whose key and owners stay the same for a whole run."""

    def __init__(self, tenant, name, settings, catalogue, history):
        self.tenant, self.name, self.settings, self._catalogue = tenant, name, settings, catalogue
        self.model = KeyedModel(**settings) if "key" in settings else None
        self.replaces = self.model is not None and self.model.replaces
        self.is_digest = "digest_s" in settings or "digest_at" in settings
        self._is_retested = (self.is_digest or "key" in settings) and not settings.get("notify_cleared")
        self.drops = settings.get("on_full") == "drop_oldest"
        self.stored = {}  # by sequence
        self._history, self.deliveries = history, Deliveries(self, history)
        self.erasing = set()  # owners
        self._unaccounted = {}  # notifications that may still be owed, by sequence
        self._receiving = []  # for each open receive, the version of the rules as it began
        self._latest = {}  # notifications, by key and handle
        self._of_key = defaultdict(list)  # all of them, outside a digest
        self._once_kept = set()  # the numbers of events, each with a handle
        self._tested_versions = set()  # of the rules, while a receive was open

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
                if not rule.is_enabled and self._history.failed_test_s > attempt.arrived_s:
                    # A paused rule gets no batch refused, so a test that fails leaves its alert as it is.
                    outcomes |= self.model.outcomes(alerts, rule, [], now)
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
        return lambda: self._take(batch, attempt, fitting, notifications)

    def _possible(self, key, attempt):
        """Return the states that a batch may have found. In a digest, they depend on the notification."""
        alerts, handle = self.model.alerts[key], key[1]
        if self._may_be_reset(key):
            return alerts | {Alert()}
        if not self.replaces or (latest := self._latest.get(key)) is None or handle in latest.let_go:
            return alerts
        found = {one._replace(waits=True) for one in alerts if self._may_wait(latest, attempt)}
        if not found or latest.was_away(attempt.arrived_s, math.inf):
            found |= alerts
        elif latest.received or latest.is_deleted:  # a crash has brought it back, perhaps without its alert
            found |= {one for one in alerts if one.state == "normal"}
        if self.model.notifies_once and handle in latest.received and found == alerts:
            return alerts
        # A digest that leaves it out settles it, and forgets the alert.
        return found | alerts | {Alert()} if self._was_edited(latest, handle) else found

    def _may_be_reset(self, key):
        """Outside a digest, any notification that a receive leaves out resets its key's alert."""
        return any(self._is_left_out(one, key[1]) for one in self._of_key[key])

    def _may_wait(self, notification, attempt):
        """No lease begins between a decision and its commit, so one that runs now is older than both."""
        history, now = self._history, self._history.now
        is_settled = history.has_lasted(notification.acknowledged, attempt.moment)
        return not (is_settled or notification.is_held(now, now))

    def _was_edited(self, notification, handle):
        forms = self._catalogue.since(notification.version, handle)
        return len({one and (one.expression, one.is_enabled) for one in forms}) > 1

    def _is_stale(self, notification, handle):
        """Return whether a receive may have tested it against a rule that is paused or does not match."""
        self._note_tests()
        versions = [one for one in self._tested_versions if one >= notification.version]
        forms = [self._catalogue.at[one].get(handle) for one in versions]
        return any(rule and not rule.matches(notification.event) for rule in forms)

    def _take(self, batch, attempt, fitting, notifications):
        new = {(one.event["room"], handle): one for one in notifications for handle in one.handles}
        for key, outcomes in fitting.items():
            self.model.alerts[key] = {one.alert for one in outcomes}
            if self.replaces and (earlier := self._latest.get(key)) and key[1] not in earlier.let_go:
                self._keep(earlier, key, batch, attempt.version, outcomes)
                if key in new and self._may_wait(earlier, attempt):
                    new[key].waits_since_s = min(new[key].waits_since_s, earlier.waits_since_s)
        self._store(notifications)

    def _keep(self, earlier, key, batch, version, outcomes):
        """Note the latest match that has come while a notification was away, unless it has ended."""
        room, handle = key
        rule = self._catalogue.at[version][handle]
        events = [one for one in batch.events if one["room"] == room]
        if matches := list(filter(rule.matches, events)):
            earlier.kept[handle] = matches[-1], version
            self._once_kept.add((matches[-1]["n"], handle))
        after_match = takewhile(lambda one: not rule.matches(one), reversed(events))
        has_ended = any(self.model.ends(rule, one) for one in after_match)
        if has_ended or any(set(one.actions) - {"repeat", "clear"} for one in outcomes):
            earlier.kept.pop(handle, None)

    def count_timers(self, rows):
        """Check the kept events that enter a digest, in place of notifications that an edit has taken out."""
        notifications = []
        for sequence, row in rows.items():
            if row.is_cleared:
                notifications.append(self._removal(sequence, row))
                continue
            since_s = math.inf
            for handle in row.handles:
                key = row.event["room"], handle
                require(
                    (row.event["n"], handle) in self._once_kept, "a timer reports a kept event", self, row
                )
                earlier = self._latest[key]
                require(self._was_edited(earlier, handle), "only an edit brings a kept event", self, row)
                since_s = min(since_s, earlier.arrived_s)
                forms = filter(None, self._catalogue.since(row.version, handle))
                span = self._history.span_since(since_s)
                self.model.alerts[key] = {Alert(one.expression, "reported", span) for one in forms}
            times = self._history.span_since(since_s), since_s, since_s
            notifications.append(
                Notification(sequence, row.owner, row.handles, row.event, False, row.version, *times, None)
            )
        self._store(notifications)

    def _removal(self, sequence, row):
        """Check the clearing of removed rules' alarms."""
        version, now_s = self._catalogue.version, self._history.now.at_s
        for handle in row.handles:
            alerts = self.model.alerts[key := (row.event["room"], handle)]
            is_open = any(one.state == "reported" for one in alerts)
            require(is_open and handle not in self._catalogue.at[version], "a removal clears once", self, row)
            self.model.alerts[key] = {Alert()}
        times = self._history.span_since(now_s), now_s, now_s
        return Notification(sequence, row.owner, row.handles, row.event, True, version, *times, None)

    @property
    def may_bring_kept_events(self):
        return self.replaces and bool(self._once_kept)

    def unreported(self):
        """Return the kept events that match a rule whose edit has taken their key out of a digest."""
        return [
            (one, handle)
            for (_, handle), one in self._latest.items()
            if handle in one.kept
            and not (handle in one.received or one.is_deleted)
            and all(
                rule and rule.matches(one.kept[handle][0])
                for rule in self._catalogue.since(one.kept[handle][1], handle)
            )
        ]

    def _store(self, notifications):
        for one in notifications:
            require(one.sequence not in self.stored, "sequences are unique", self, one)
            self.stored[one.sequence] = self._unaccounted[one.sequence] = one
            for handle in () if self.is_digest else one.handles:
                self._of_key[one.event["room"], handle].append(one)
            for handle in one.handles if self.replaces else ():
                if earlier := self._latest.get(key := (one.event["room"], handle)):
                    earlier.let_go.add(handle)
                self._latest[key] = one
        for owner in self.erasing:
            self.discard(owner, math.inf)
        self.deliveries.note_size()

    def note_unstored(self, batches):
        """Notifications take room already while they are being written."""
        count = 0
        for batch in batches:
            if batch.tenant == self.tenant and batch.is_admitted and batch.counted != batch.attempts[-1]:
                rules = self._rules(batch.attempts[-1].version).values()
                count += sum(
                    len({one.owner for one in rules if one.matches(event)}) for event in batch.events
                )
        self.deliveries.note_size(count)

    def discard(self, owner, through):
        for one in self.stored.values():
            if one.owner == owner and one.sequence <= through:
                one.is_disturbed = one.is_deleted = True

    def certain_count(self):
        """Return how many notifications the queue holds at least."""
        if self.is_digest or self._is_retested:
            return 0
        return sum(not (one.received or one.is_deleted or one.may_be_dropped) for one in self.stored.values())

    def remembered_bounds(self):
        """Return the least and the most alerts that the queue needs once all cooldowns are over."""
        rules, least, most = self._rules(self._catalogue.version), 0, 0
        for key, alerts in self.model.alerts.items():
            if (handle := key[1]) in rules:
                are_needed = [one.state != "normal" for one in alerts]
                may_be_forgotten = (
                    self.replaces and key in self._latest and self._was_edited(self._latest[key], handle)
                )
                least += all(are_needed) and not (may_be_forgotten or self._may_be_reset(key))
                most += any(are_needed)
        return least, most

    def find(self, item):
        """Return the notification that a client has been shown."""
        one = self.stored.get(item.sequence)
        require(one is not None, "only committed notifications are shown", self, item)
        is_same = (item.owner, item.event, item.state == "cleared") == (one.owner, one.event, one.is_cleared)
        may_lack = self._is_retested
        has_rules = set(item.handles) <= set(one.handles) if may_lack else item.handles == one.handles
        require(is_same and has_rules, "notifications arrive as stored", self, item, one)
        if item.expr is not None and "n" in one.event:  # a removed rule has none
            rules = self._catalogue.at[one.version]
            wanted = [rules[handle].expression.decode().strip('"') for handle in item.handles]
            require(item.expr == wanted, "expressions are those of the match", self, item, wanted)
        return one

    def leased(self, items, asked, lease_s, are_tests_reliable):
        """Check the reply to a receive as it is sent."""
        self.deliveries.leased(items, asked, lease_s)
        for item in items if self._is_retested and are_tests_reliable else ():
            one = self.stored[item.sequence]
            for handle in item.handles:
                forms = self._catalogue.since(max(asked.version, one.version), handle)
                is_match = any(rule and rule.matches(one.event) for rule in forms)
                require(is_match, "digests follow edits", self, one)

    def lease_begun(self, sequences):
        """In a keyed digest, decisions see a lease before its reply is made, and even if none is."""
        for sequence in sequences:
            one = self.stored[sequence]
            require(not self._is_withdrawn(one), "no lease has what no alert keeps", self, one)
            one.absences.append(Absence(self._history.now.at_s, math.inf))

    def _may_have_left(self, one):
        """Return whether it may have been a dead letter, or settled until a crash undid that."""
        return one.received or one.is_disturbed or one.attempt >= self.deliveries.lowest_attempts_max

    def _is_withdrawn(self, one):
        if self._may_have_left(one) or not one.let_go.issuperset(one.handles):
            return False
        return not any(self._is_left_out(one, handle) for handle in one.handles)

    @contextlib.contextmanager
    def receiving(self, version):
        """Wrap a receive, which may test notifications against the rules from this version on."""
        self._receiving.append(version)
        try:
            yield
        finally:
            self._note_tests()
            self._receiving.remove(version)

    def _note_tests(self):
        if self._receiving:
            self._tested_versions.update(one for one in self._catalogue.at if one >= min(self._receiving))

    def check_alerts(self, is_stored):
        """Find the alerts that have let go of their notifications. `is_stored` takes a room and a handle.

        One that is still stored would hold back its next match, so its notification must arrive.
        """
        for key, one in self._latest.items():
            if (handle := key[1]) in one.let_go or one.sequence not in self._unaccounted or is_stored(*key):
                continue
            span = self._history.span_since(one.arrived_s)
            if any(self.model.may_be_blank(alert, span) for alert in self.model.alerts[key]):
                one.let_go.add(handle)
                self.model.alerts[key] = {Alert()}
            else:
                has_cause = self._may_have_left(one) or self._is_left_out(one, handle)
                require(has_cause, "an alert lasts while its notification waits", self, one, handle)

    def check_settled(self, is_settled):
        """Check that the coordinator has settled nothing that is still owed."""
        for sequence in list(filter(is_settled, self._unaccounted)):
            one = self._unaccounted.pop(sequence)
            is_lost = self.is_owed(one) and not one.may_be_dropped
            require(not is_lost, "a report is delivered, dropped for a cause, or unsettled", self, one)

    def missing(self):
        """Return the notifications that a consumer has still to get."""
        return list(filter(self.is_owed, self.stored.values()))

    def is_owed(self, one):
        owed = set(one.handles) - one.received - one.let_go
        return not (one.is_deleted or all(self._is_left_out(one, handle) for handle in owed))

    def _is_left_out(self, one, handle):
        """Return whether a receive may have taken a removed, paused or edited rule out of a notification."""
        if not self._is_retested:
            return False
        is_removed = None in self._catalogue.since(one.version, handle)
        return is_removed or self._is_stale(one, handle)
