"""Rate-limited summaries of refused input, so that a faulty client cannot flood the log."""

import logging
import math
from collections import Counter

from pubsub_cluster.system.log_setup import event

INTERVAL_S = 10.0
EXAMPLE_LENGTH_MAX = 200
log = logging.getLogger("pubsub_cluster.coordinator")


class RefusalLog:
    """Logs at most one line per kind of input and error code every `INTERVAL_S`."""

    def __init__(self) -> None:
        self._counts: Counter[tuple[str, str]] = Counter()
        self._totals: Counter[tuple[str, str]] = Counter()
        self._examples: dict[tuple[str, str], str] = {}
        self._due_s = -math.inf

    def add(self, kind: str, code: str, condition: str) -> None:
        """Count one refusal; `kind` is ``requests``, ``batches``, ``events`` or ``changes``."""
        self._counts[kind, code] += 1
        self._totals[kind, code] += 1
        self._examples[kind, code] = condition

    def status(self) -> list[dict[str, object]]:
        """Return the counts since the start."""
        return [
            {"kind": kind, "reason": code, "count": count} for (kind, code), count in self._totals.items()
        ]

    def tick(self, now_s: float) -> None:
        """Write the summary if one is due. The first refusal after a quiet period is due at once."""
        if self._counts and now_s >= self._due_s:
            self._due_s = now_s + INTERVAL_S
            self.flush()

    def flush(self) -> None:
        """Write what has been counted since the last summary."""
        for (kind, code), count in self._counts.items():
            example = self._examples.pop((kind, code))[:EXAMPLE_LENGTH_MAX]
            extra = event("refused", kind=kind, code=code, count=count)
            log.info("refused %s: %d with %s, the last: %s", kind, count, code, example, extra=extra)
        self._counts.clear()
