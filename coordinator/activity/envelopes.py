"""Remembers the envelopes that publishers have reported as matched unopened, for the status."""

from collections import Counter
from typing import Any

from pubsub_cluster.protocol.envelopes import ENVELOPES, unopened_warning

SHOWN_S = 3_600.0
"""How long a warning outlasts the last such batch."""


class UnopenedEnvelopes:
    """Counts of batches, by tenant and envelope."""

    def __init__(self) -> None:
        self._seen: dict[tuple[str, str], tuple[int, float]] = {}

    def add(self, tenant: str, name: Any, now_s: float) -> None:
        """Count a batch. A name that this version does not know is ignored."""
        if type(name) is str and name in ENVELOPES:
            count, last_s = self._seen.get((tenant, name), (0, now_s))
            self._seen[tenant, name] = count + 1 if now_s - last_s < SHOWN_S else 1, now_s

    def status(self, tenant: str | None, now_s: float) -> list[dict[str, Any]]:
        """Return the recent envelopes of one tenant, or of all."""
        counts: Counter[str] = Counter()
        for (sender, name), (count, last_s) in self._seen.items():
            if tenant in (None, sender) and now_s - last_s < SHOWN_S:
                counts[name] += count
        return [
            {"envelope": name, "batch_count": count, "warning": unopened_warning(name, "envelope=")}
            for name, count in counts.most_common()
        ]
