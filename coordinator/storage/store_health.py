"""Counts and logs a store's failed writes and damaged records, for the cluster's status."""

import logging
import math
import time
from typing import Any

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.system.log_setup import event

LOG_INTERVAL_S = 10.0
log = logging.getLogger("pubsub_cluster.coordinator")


class StoreHealth:
    """The state of one store. Its commit thread reports writes, and the event loop reports damage.

    Attributes
    ----------
    write_error : StoreError or None
        The latest failure, until a write that adds data succeeds.
    write_failures, damaged_records : int
        Since the start.
    """

    def __init__(self, what: str) -> None:
        self._what = what
        self.write_error: StoreError | None = None
        self.write_failures = self.damaged_records = 0
        self._is_logged = False
        self._quiet_until_s = -math.inf
        self._logged_damage = 0
        self._damage_due_s = -math.inf

    def failed(self, error: StoreError, count: int = 1) -> None:
        """Record `count` failed writes; none if only a test write failed."""
        self.write_error = error
        self.write_failures += count
        if not self._is_logged and time.monotonic() >= self._quiet_until_s:
            self._is_logged, self._quiet_until_s = True, time.monotonic() + LOG_INTERVAL_S
            log.error("%s", error, extra=event("writes_failing", store=self._what))

    def succeeded(self) -> None:
        """Record that data could be added."""
        self.write_error = None
        if self._is_logged:
            self._is_logged = False
            extra = event("writes_recovered", store=self._what)
            log.warning("the %s can be written again", self._what, extra=extra)

    def tick(self, now_s: float) -> None:
        """Log new damage, at most every `LOG_INTERVAL_S`."""
        total = self.damaged_records
        if total > self._logged_damage and now_s >= self._damage_due_s:
            count = total - self._logged_damage
            self._logged_damage, self._damage_due_s = total, now_s + LOG_INTERVAL_S
            message = "%d damaged or missing records in the %s: run `pubsub-cluster verify`"
            log.error(message, count, self._what, extra=event("damage_found", count=count, total=total))

    def status(self) -> dict[str, Any]:
        """Return the status fields."""
        error = self.write_error
        return {
            "write_error": None if error is None else error.condition,
            "write_failures": self.write_failures,
            "damaged_records": self.damaged_records,
        }
