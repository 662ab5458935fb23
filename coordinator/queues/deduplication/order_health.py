"""Notices an `order_by` that does not work, for the health verdict."""

from __future__ import annotations

from dataclasses import dataclass

UNORDERED_LEAD, LATE_LEAD = LEADS = "unordered_lead", "late_lead"
"""Figures of a publication: how many more of its keyed events had that fault than had not."""
LEAD_MAX = 1_000
"""After a long time of one kind of event, this many of the other change the verdict."""
LATE_US = 3_600 * 10**6  # a replay is late too, but ends sooner


@dataclass(slots=True)
class OrderHealth:
    """The running sums of one queue's `LEADS`."""

    _unordered_lead: int = 0
    _late_lead: int = 0
    _first_late_us: int = 0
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
        elif lead > 0:
            self._first_late_us = self._first_late_us if self._late_lead else now_us
            self._last_late_us = now_us
            self._late_lead = min(self._late_lead + lead, LEAD_MAX)
        elif now_us - self._last_late_us >= LATE_US:  # a slow source need not outnumber an old replay
            self._late_lead = 0
        else:
            self._late_lead = max(self._late_lead + lead, 0)
