"""Counts rejected rows by file and reason in each task, and merges the counts."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from pubsub_cluster.base.errors import PubSubError

REASONS_MAX = 1_000
"""Distinct reasons tracked per task; further ones are counted together."""


class Rejects:
    """Counts rows by file and reason, keeping the first as an example."""

    def __init__(self) -> None:
        self._rows: Counter[tuple[str | None, str]] = Counter()
        self._first: dict[tuple[str | None, str], tuple[str | None, str | None]] = {}

    def add(self, file: str | None, reason: str, rows: int = 1, first: Any = None, seen: Any = None) -> None:
        """Count rejected rows; `file` is None for a DataFrame."""
        key = file, reason if len(self._rows) < REASONS_MAX else "many different reasons"
        self._rows[key] += rows
        shown = (None if first is None else str(first), None if seen is None else str(seen)[:200])
        self._first.setdefault(key, shown)

    def add_events(self, file: str | None, refused: Mapping[int, PubSubError], names: Any) -> None:
        """Count events that break the schema; `names` has their ids."""
        for at, error in refused.items():
            self.add(
                file,
                error.condition,
                1,
                names[at] if getattr(names[at], "is_valid", True) else None,
                error.seen,
            )

    def add_lines(self, lines: Iterable[str]) -> None:
        """Merge the `lines` of other tasks."""
        for line in lines:
            record = json.loads(line)
            self.add(record["file"], record["reason"], record["rows"], record["first"], record["seen"])

    def lines(self) -> list[str]:
        """Return `records` as JSON strings."""
        return [json.dumps(record) for record in self.records()]

    def records(self) -> list[dict[str, Any]]:
        """Return one record per file and reason: ``file, rows, first, reason, seen``."""
        return [
            {"file": file, "rows": rows, "first": first, "reason": reason, "seen": seen}
            for ((file, reason), rows), (first, seen) in zip(
                self._rows.items(), self._first.values(), strict=True
            )
        ]
