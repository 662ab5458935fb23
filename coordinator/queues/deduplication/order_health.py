"""Notices an `order_by` that does not work, for the health verdict."""

from __future__ import annotations

from dataclasses import dataclass

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN

UNORDERED_LEAD, LATE_LEAD = LEADS = "unordered_lead", "late_lead"
"""Figures of a publication: how many more of its keyed events had that fault than had not."""
LEAD_MAX = 1_000
"""After a long time of events with or without an order, this many others change the verdict."""
LATE_US = 3_600 * 10**6  # a replay is late too, but ends sooner
PERIOD_US, CARRIED_MAX = 600 * 10**6, 10
"""Late events must lead in each period. A small lead is carried over, or the verdict would flicker."""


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
        """Whether late events have been in the majority for `LATE_US`."""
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
