"""Collects and prints the linter's warnings for files of subscriptions."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from pubsub_cluster.cli.common import note

SHOWN_PER_CODE, KEPT_PER_CODE = 10, 1_000


class FindingLog:
    """Keeps the first findings of each kind, so that a frequent one cannot hide a rare one."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self.items: list[dict[str, Any]] = []
        self._lines: list[str] = []

    def add(self, path: str, line: int, findings: Iterable[tuple[str, str]]) -> None:
        """Record the findings for one subscription."""
        for code, message in findings:
            self.counts[code] += 1
            if self.counts[code] <= KEPT_PER_CODE:
                self.items.append({"path": path, "line": line, "code": code, "message": message})
            if self.counts[code] <= SHOWN_PER_CODE:
                self._lines.append(f"{path}:{line}: {message} [{code}]")

    def show(self) -> None:
        """Print them to standard error."""
        for line in self._lines:
            note(f"Warning: {line}")
        for code, count in self.counts.items():
            if count > SHOWN_PER_CODE:
                note(f"Warning: {count - SHOWN_PER_CODE:,} more of the kind [{code}].")
