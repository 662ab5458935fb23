"""The result of a preview, as an object, as JSON and as text."""

import dataclasses
import json
from typing import Any

from pubsub_cluster.language.lint.findings import Finding, findings_to_json

LINE_LENGTH_MAX = 160


@dataclasses.dataclass(frozen=True, slots=True)
class Preview:
    """How a subscription would behave; `str` gives a readable report.

    Attributes
    ----------
    event_count, match_count : int
        Valid events tested, and those that match.
    refused_count : int
        Invalid events, which are not in `event_count`.
    complete : bool
        False if the time limit left events untested.
    examples : list of dict
        The first matching events.
    conditions : list of dict
        ``text`` and ``match_count`` of each operand of the outermost AND or OR, up to 32.
    attributes : dict
        For each attribute named, the number of events with a ``string``, ``number`` or ``boolean`` in it.
    warnings : tuple of Finding
        From the linter and from the events.
    clauses : int
        As in `Subscription`.
    cost_ns : float
        The tuner's estimate of the time to find the subscription in the index. This is not its matching time:
        patterns, comparisons of two attributes and checks are left out, and can take a thousand times as
        long.
    """

    event_count: int
    match_count: int
    refused_count: int
    complete: bool
    examples: list[dict[str, Any]]
    conditions: list[dict[str, Any]]
    attributes: dict[str, dict[str, int]]
    warnings: tuple[Finding, ...]
    clauses: int
    cost_ns: float

    @property
    def match_rate(self) -> float | None:
        """The fraction of events that match; None without events."""
        return self.match_count / self.event_count if self.event_count else None

    def to_json(self) -> dict[str, Any]:
        """Return the attributes and `match_rate` as plain JSON values."""
        fields = {field.name: getattr(self, field.name) for field in dataclasses.fields(self)}
        return {**fields, "match_rate": self.match_rate, "warnings": findings_to_json(self.warnings)}

    def lines(self) -> list[str]:
        """Return the report without its warnings."""
        lines = ["No events were tested."]
        if self.match_rate is not None:
            events = f"{self.event_count:,} event{'' if self.event_count == 1 else 's'}"
            lines = [f"Matches {self.match_count:,} of {events} ({100 * self.match_rate:.3g}%)."]
            width = len(f"{self.event_count:,}")
            lines += [f"  {each['match_count']:>{width},}  {each['text']}" for each in self.conditions]
        if not self.complete:
            lines.append("The time limit left events untested.")
        lines += [f"Example: {json.dumps(event, ensure_ascii=False)}" for event in self.examples]
        return [
            line if len(line) <= LINE_LENGTH_MAX else f"{line[: LINE_LENGTH_MAX - 3]}..." for line in lines
        ]

    def __str__(self) -> str:
        return "\n".join([*self.lines(), *(f"Warning: {finding}" for finding in self.warnings)])
