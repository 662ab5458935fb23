"""The manual's table of transitions for queues with `hold_s`, `order_by` and `notify_cleared`.

Every reading that is not late changes its key's newest value, so the commits show the exact order of batches
and timers. Their times are known only within bounds. So each report must be one that may be due, and each
report that is certainly due must come.
"""

import itertools
import math
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from typing import NamedTuple

from tests.simulation.violation import require


class Period(NamedTuple):
    """Something has happened between these times, on the monotonic clock."""

    from_s: float
    until_s: float


@dataclass
class Waits:
    """Settings, and when they may have been in effect."""

    hold_s: float
    cooldown_s: float
    from_s: float
    until_s: float = math.inf


@dataclass
class Alarm:
    state: str = "normal"
    began: Period | None = None
    kept: int | None = None  # the number of a pending alarm's reading
    told: Period | None = None


class AlarmLedger:
    """One queue. Its messages are the room, the rule's threshold, the reading's number, and if it clears."""

    def __init__(self, name, thresholds, history):
        self.name, self._thresholds, self._history = name, thresholds, history
        self.waits = []
        self.alarms = defaultdict(Alarm)  # by room and threshold
        self.messages = []
        self.may_lack_room = False  # under a quota `pending_bytes`
        self.early_counts = Counter()  # of the reports that were certainly not due, by run

    def __repr__(self):
        return f"{self.name} {self.waits}"

    def count(self, readings, sent_s, messages):
        """Check what is stored for the readings of a batch that are not late."""
        now, left = Period(sent_s, self._history.now.at_s), defaultdict(deque)
        for room, above, *message in messages:
            left[room, above].append(tuple(message))
        for room in dict.fromkeys(one["room"] for one in readings):
            for above in self._thresholds:
                alarm = self.alarms[room, above]
                is_overdue = alarm.state == "pending" and self._is_due(alarm, now)
                require(not is_overdue, "a batch first reports what is due", self, room, above, alarm, now)
        for reading in readings:
            for above in self._thresholds:
                self._read(self.alarms[key := (reading["room"], above)], reading, above, now, left[key])
        require(not any(left.values()), "alarms equal the model's", self, readings, messages)
        self.messages += messages

    def _read(self, alarm, reading, above, now, messages):
        is_match, seen = reading["v"] > above, (self, reading, above, alarm, now)
        if is_told := bool(messages) and messages[0] == (reading["n"], not is_match):
            messages.popleft()
        if not is_match:
            require(is_told == (alarm.state == "reported"), "just the open alarms are cleared", *seen)
            alarm.state = "normal"
        elif alarm.state == "reported":
            require(not is_told, "an open alarm is not reported again", *seen)
        else:
            if alarm.state == "normal":
                alarm.state, alarm.began = "pending", now
                is_held = any(one.hold_s for one in self._waits_since(now.from_s))
                is_due = not is_held and self._has_cooled(alarm, now)
                require(is_told or not is_due, "an alarm that need not wait is reported at once", *seen)
            alarm.kept = reading["n"]
            if is_told:
                self._report(alarm, now, self.may_lack_room)

    def count_timers(self, messages):
        for room, above, number, is_cleared in messages:
            alarm = self.alarms[room, above]
            is_kept = alarm.state == "pending" and alarm.kept == number and not is_cleared
            require(is_kept, "a timer reports a pending alarm's latest reading", self, alarm, number)
            # It was decided once it was due, which may be long before its commit.
            hold_s = min(one.hold_s for one in self._waits_since(alarm.began.from_s))
            is_steady = self._is_steady_since(alarm.began.from_s)
            self._report(alarm, Period(alarm.began.from_s + hold_s * is_steady, self._history.now.at_s))
        self.messages += messages

    def _report(self, alarm, now, may_be_early=False):
        has_lasted = self._may_be_over(alarm.began, "hold_s")
        require(has_lasted or may_be_early, "no alarm is reported before hold_s", self, alarm, now)
        has_cooled = alarm.told is None or self._may_be_over(alarm.told, "cooldown_s")
        require(has_cooled or may_be_early, "no alarm is reported during its cooldown", self, alarm, now)
        self.early_counts[self._history.run_id] += not (has_lasted and has_cooled)
        alarm.state, alarm.told = "reported", now

    def _may_be_over(self, began, setting):
        wait_s = min(getattr(one, setting) for one in self._waits_since(began.from_s))
        return self._history.longest_since_s(began.from_s) >= wait_s

    def _is_due(self, alarm, now):
        hold_s = max(one.hold_s for one in self._waits_since(now.from_s))
        return self._is_over(alarm.began, hold_s, now) and self._has_cooled(alarm, now)

    def _has_cooled(self, alarm, now):
        cooldown_s = max(one.cooldown_s for one in self._waits_since(now.from_s))
        return alarm.told is None or not cooldown_s or self._is_over(alarm.told, cooldown_s, now)

    def _is_over(self, began, wait_s, now):
        return self._is_steady_since(began.from_s) and now.from_s >= began.until_s + wait_s

    def _is_steady_since(self, start_s):
        span = self._history.span_since(start_s)
        return span.steps_before == span.steps_after

    def _waits_since(self, start_s):
        return [one for one in self.waits if one.until_s >= start_s]


class EventTimeLedger:
    """A queue with `event_time`. The readings alone decide its messages, whatever the faults."""

    name = "own-clock"

    def __init__(self, thresholds, hold_s, cooldown_s):
        self._thresholds, self.settings = thresholds, {"hold_s": hold_s, "cooldown_s": cooldown_s}
        self._since, self._told, self._open = {}, defaultdict(int), set()  # by room and threshold

    def count(self, readings, messages):
        wanted = [
            (one["room"], above, one["n"], one["v"] <= above)
            for one in readings
            for above in self._thresholds
            if self._is_told((one["room"], above), one["v"] > above, one["t"])
        ]
        require(
            sorted(messages) == sorted(wanted),
            "alarms follow the readings' clock",
            self.settings,
            messages,
            wanted,
        )

    def _is_told(self, key, is_match, time_s):
        was_open = key in self._open
        if not is_match:
            self._since.pop(key, None)
            self._open.discard(key)
            return was_open
        has_lasted = time_s - self._since.setdefault(key, time_s) >= self.settings["hold_s"]
        if was_open or not has_lasted or time_s - self._told[key] < self.settings["cooldown_s"]:
            return False
        self._open.add(key)
        self._told[key] = time_s
        return True


class SilenceLedger:
    """A queue with `silence_s`. Only the rules in `retiring` have a `clear_when`."""

    name = "silent"

    def __init__(self, thresholds, history, silence_s):
        self._thresholds, self._history, self.silence_s = thresholds, history, silence_s
        self.retiring, self.alarms = set(), defaultdict(Alarm)

    def count(self, readings, sent_s, messages):
        wanted = []
        for one, above in itertools.product(readings, self._thresholds):
            alarm = self.alarms[one["room"], above]
            if one["v"] > above or above in self.retiring:
                wanted += [(one["room"], above, one["n"], True)] * (alarm.state == "reported")
                alarm.state = "pending" if one["v"] > above else "normal"
                alarm.began, alarm.kept = Period(sent_s, self._history.now.at_s), one["n"]
        require(sorted(messages) == sorted(wanted), "a batch only ends silences", messages, wanted)

    def count_timers(self, messages):
        for room, above, number, is_cleared in messages:
            alarm = self.alarms[room, above]
            is_kept = alarm.state == "pending" and alarm.kept == number and not is_cleared
            require(is_kept, "a silent key is reported once, with its last match", alarm, number)
            has_lasted = self._history.longest_since_s(alarm.began.from_s) >= self.silence_s
            require(has_lasted, "no key is reported before silence_s", alarm, self.silence_s)
            alarm.state = "reported"
