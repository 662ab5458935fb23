"""Follows the leases of a queue, and checks that nothing is handed out too early, twice or out of order."""

import contextlib
import math
from collections import defaultdict

from pubsub_cluster.protocol.queues import ATTEMPTS_DEFAULT
from tests.simulation.notification import Absence
from tests.simulation.violation import require

DAY_S, DIGEST_AT_S = 86_400, 9 * 3_600
ROUNDING_S = 0.001
FILLING_SHARE = 0.75  # of `backlog_max`; the manual hands digests out early from nine tenths on


def next_digest_at(wall_s):
    return wall_s + (DIGEST_AT_S - wall_s) % DAY_S


class Deliveries:
    """Of one `QueueLedger`.

    Attributes
    ----------
    lowest_attempts_max : int
        Of all that the queue has been given.
    may_lack_room : bool
        It has been so full that its digests may come early.
    """

    def __init__(self, queue, history):
        self._queue, self._history = queue, history
        self.lowest_attempts_max = queue.settings.get("attempts_max", ATTEMPTS_DEFAULT)
        self.may_lack_room = False
        self._leased = {}  # by receipt: the item, when it was sent, and its absence
        self._last_leased = defaultdict(int)  # sequences, by owner
        self._are_delays_ending = False

    def unsettled(self):
        """Return all notifications that the queue may still hold, the oldest first."""
        history, now = self._history, self._history.now
        return [one for one in self._queue.stored.values() if not history.has_lasted(one.acknowledged, now)]

    def note_size(self, unstored_count=0):
        """Call this whenever the queue may have grown."""
        if (most := self._queue.settings.get("backlog_max")) is not None:
            unsettled = self.unsettled()
            self.may_lack_room |= len(unsettled) + unstored_count > FILLING_SHARE * most
            for one in unsettled[:-most] if self._queue.drops else ():
                one.may_be_dropped = True

    @contextlib.contextmanager
    def ending_delays(self):
        """Wrap a request that may end the delays of retries."""
        self._are_delays_ending = True
        try:
            yield
        finally:
            self._are_delays_ending = False
            for one in self._queue.stored.values():
                one.delayed_until_s = 0.0

    def leased(self, items, asked, lease_s):
        """Check the reply to a receive as it is sent."""
        queue, now = self._queue, self._history.now
        if queue.is_digest and not self.may_lack_room:
            for owner in dict.fromkeys(item.owner for item in items):
                self._check_digest(owner)
        self._check_turns(items)
        for item in items:
            one = queue.find(item)
            is_settled = self._history.has_lasted(one.acknowledged, asked.moment)
            require(not is_settled, "acknowledged ones stay away", queue, one)
            if not one.is_disturbed:
                if one.leased is None and item.attempt == 1:
                    self._check_first(one)
                elif one.leased is not None and one.leased.run_id == now.run_id:
                    require(now.at_s >= one.leased_until_s, "a lease lasts its time", queue, one, now)
                    is_due = now.at_s >= one.delayed_until_s or self._are_delays_ending
                    require(is_due, "a retry waits for its delay", queue, one, now)
            for absence in one.absences:
                absence.until_s = min(absence.until_s, now.at_s)
            one.absences.append(Absence(asked.arrived_s, math.inf))
            one.leased, one.leased_until_s, one.delayed_until_s = now, asked.turn_s + lease_s, 0.0
            one.attempt = max(one.attempt, item.attempt)
            self._leased[item.receipt] = item, now, one.absences[-1]

    def sent_again(self, items, lease_s):
        """Check the reply to a resent receive, which renews its lease."""
        for item in items:
            one, (_, leased, _) = self._queue.stored[item.sequence], self._leased[item.receipt]
            is_settled = self._history.has_lasted(one.acknowledged, self._history.now)
            require(one.leased == leased and not is_settled, "no ended lease is sent", self._queue, one)
            one.leased_until_s = max(one.leased_until_s, self._history.turn_s + lease_s)

    def _check_turns(self, items):
        queue, now = self._queue, self._history.now
        sequences, last = {item.sequence for item in items}, {item.owner: item.sequence for item in items}
        for one in self.unsettled():
            if one.owner in last and one.sequence not in sequences and not (one.received or one.is_disturbed):
                # A resent receive settles what it must leave out by then.
                is_held = one.is_held(now, now) and queue.is_owed(one)
                require(not is_held, "an owner has one lease at a time", queue, one)
                is_back = len(one.absences) == 1 and one.absences[0].until_s < math.inf
                if is_back and queue.is_owed(one) and not (one.may_be_dropped or queue.is_digest):
                    require(one.sequence > last[one.owner], "a retry keeps its owner's order", queue, one)

    def _check_first(self, one):
        require(one.sequence > self._last_leased[one.owner], "an owner's order is kept", self._queue, one)
        self._last_leased[one.owner] = one.sequence

    def _check_digest(self, owner):
        """A digest's time counts from its first notification, even if that has been taken out since."""
        settings, history = self._queue.settings, self._history
        # What a lease has left out comes back if a crash undoes that lease.
        leased = (one for one in self._queue.stored.values() if history.has_lasted(one.leased, history.now))
        last = max((one.sequence for one in leased if one.owner == owner), default=0)
        own = [
            one
            for one in self.unsettled()
            if one.owner == owner and (one.sequence > last or one.absences or one.is_disturbed)
        ]
        since_s = min((one.waits_since_s for one in own), default=0.0)
        span = self._history.span_since(since_s)
        if "digest_s" in settings:
            due_s = span.low_s + settings["digest_s"]
        else:
            due_s = next_digest_at(span.low_s)
        require(span.high_s >= due_s - ROUNDING_S, "no digest comes early", self._queue, span, own)

    def settling(self, action, receipts, delay_s=0.0, lease_s=None, **_):
        """Take a request as it arrives: it has its effect even if the reply cannot be sent."""
        now, turn_s = self._history.now, self._history.turn_s
        for receipt in receipts:
            item, leased, absence = self._leased[receipt]
            one = self._queue.stored[item.sequence]
            if action == "ack":
                one.received.update(item.handles)
            if one.leased == leased and one.is_held(now, now):
                one.leased_until_s = turn_s + lease_s if action == "extend" else 0.0
                if action == "release" or (action == "nack" and item.attempt < self.lowest_attempts_max):
                    one.delayed_until_s, absence.until_s = turn_s + delay_s, now.at_s

    def acknowledged(self, receipts):
        for receipt in receipts:
            one = self._queue.stored[self._leased[receipt][0].sequence]
            if not self._history.has_lasted(one.acknowledged, self._history.now):
                one.acknowledged = self._history.now
