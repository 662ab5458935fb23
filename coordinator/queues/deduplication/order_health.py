"""Notices an `order_by` that does not work, for the health verdict."""

from collections import Counter
from dataclasses import dataclass

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN

UNORDERED_LEAD, LATE_LEAD = LEADS = "unordered_lead", "late_lead"
"""Figures of a publication: how many more of its keyed events had that fault than had not."""
LEAD_MAX = 1_000
"""After a long time of events with or without an order, this many others change the verdict."""
LATE_US = 3_600 * 10**6  # a replay is late too, but ends sooner
PERIOD_US, CARRIED_MAX = 600 * 10**6, 10
"""Late events must lead in each period. A small lead is carried over, or the verdict would flicker."""
WATCHED_KEYS_MAX = 1 << 16
STILL_US = 1_800 * 10**6  # several readings may share a time, and a poll may repeat the last one
STILL_RANKS = 10**7
"""Ten seconds of an ISO time, and a few of a number. A time in the wrong unit creeps on by less."""
EXAMINED_KEYS_MAX = 16  # of one publication; they stand for the others


class Overlaps:
    """Tells uploads that overlap from a clock that is wrong.

    A logger that sends its last six hours every hour has mostly late readings, and loses none. Its late
    readings lead up to the one that was its newest before, which comes again. A wrong clock's do not.
    """

    def __init__(self) -> None:
        self._late_counts = Counter[int]()  # by key; an upload may take several publications

    def explained(self, names: I8, is_late: Mask, is_newest_again: Mask) -> int:
        """Take some events, each with a name of its key; return how many late ones turn out to be resent."""
        if len(self._late_counts) > WATCHED_KEYS_MAX:
            self._late_counts.clear()
        self._late_counts.update(names[is_late].tolist())
        return sum([self._late_counts.pop(name, 0) for name in names[is_newest_again & ~is_late].tolist()])

    def __bool__(self) -> bool:
        return bool(self._late_counts)


class Standstills:
    """Notices keys whose time has stopped. Equal times are not late, but with `event_time` no wait ends.

    A closed market stands still too. So that counts against a queue only while it holds back a match.
    """

    def __init__(self) -> None:
        self.held_at_us: dict[int, int] = {}  # by queue: when it last did so for such a key
        self._since: dict[int, tuple[int, int]] = {}  # by key: a rank, and since when it has hardly moved

    def share(self, names: I8, ranks: I8, now_us: int) -> float:
        """Take keys that a publication has hardly advanced; return which share has long stood still."""
        if len(self._since) > WATCHED_KEYS_MAX:
            self._since.clear()
        still = []
        for name, rank in zip(
            names[:EXAMINED_KEYS_MAX].tolist(), ranks[:EXAMINED_KEYS_MAX].tolist(), strict=True
        ):
            if name not in self._since or abs(rank - self._since[name][0]) >= STILL_RANKS:
                self._since[name] = rank, now_us
            still.append(now_us - self._since[name][1] >= STILL_US)
        return sum(still) / max(len(still), 1)

    def holds_back(self, queue: int, now_us: int) -> bool:
        """Return whether a queue has recently held back a match of a key that stands still."""
        return now_us - self.held_at_us.get(queue, INT64_MIN) < LATE_US


@dataclass(slots=True)
class OrderHealth:
    """The running sums of one queue's `LEADS`."""

    _unordered_lead: int = 0
    _late_lead: int = 0
    _period_us: int = INT64_MIN  # when the present one began
    _first_late_us: int = INT64_MAX
    _last_late_us: int = 0

    @property
    def lacks_order(self) -> bool:
        """Whether most recent events had no usable value."""
        return self._unordered_lead > 0

    @property
    def is_mostly_late(self) -> bool:
        """Whether events that are late or stand still have been in the majority for `LATE_US`."""
        return self._late_lead > 0 and self._last_late_us - self._first_late_us >= LATE_US

    def add(self, figure: str, lead: int, now_us: int) -> None:
        """Take a publication's figure."""
        if figure == UNORDERED_LEAD:
            self._unordered_lead = min(max(self._unordered_lead + lead, -LEAD_MAX), LEAD_MAX)
            return
        if (age_us := now_us - self._period_us) >= PERIOD_US:
            if self._late_lead <= 0:
                self._first_late_us = INT64_MAX
            self._late_lead = min(max(self._late_lead, 0), CARRIED_MAX) if age_us < LATE_US else 0
            self._period_us = now_us
        self._late_lead += lead
        if lead > 0:
            self._first_late_us = min(self._first_late_us, now_us)
            self._last_late_us = now_us
