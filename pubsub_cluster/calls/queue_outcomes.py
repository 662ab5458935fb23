"""The part of an explanation that says what a cluster's queues would do with the event."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

import msgspec


@dataclass(frozen=True, slots=True)
class QueueOutcome:
    """What one queue would do with an event, for one subscription.

    Attributes
    ----------
    outcome : str
        Such as ``new``, ``waiting`` or ``already_reported``; the guide to checking lists them.
    waits_for : {"digest", "hold", "cooldown", "silence", "delivery"} or None
    until : int or None
        The end of the wait or the cooldown, in microseconds since the epoch.
    text : str
        The same in words, with the time in the queue's time zone.
    is_waiting : bool
        Whether an earlier event of the key waits already. Otherwise ``waiting`` is a forecast.
    held_up_by : tuple of str
        What keeps notifications from the owner, such as ``suspended``, ``full`` or ``retrying``.
    """

    outcome: str
    waits_for: str | None
    until: int | None
    text: str
    is_waiting: bool = False
    held_up_by: tuple[str, ...] = ()


class QueueOutcomes(dict[str, QueueOutcome]):
    """Outcomes by the queue's name. `omitted` counts the further queues of a tenant that has many."""

    omitted: int = 0

    @classmethod
    def from_reply(cls, reply: Mapping[str, Any]) -> QueueOutcomes | None:
        """Read the reply to an ``explain`` request."""
        if reply["queues"] is None:
            return None
        found = cls((one["name"], msgspec.convert(one, QueueOutcome)) for one in reply["queues"])
        found.omitted = reply["queues_omitted"]
        return found

    @property
    def is_taken(self) -> bool:
        """Whether any queue takes the subscription's owner."""
        return any(one.outcome != "not_taken" for one in self.values())

    def lines(self) -> list[str]:
        """Return a line for each queue, and a last one if none takes the owner."""
        lines = [f"queue {name}: {one.text}" for name, one in self.items()]
        lines += [f"... and {self.omitted:,} more of the queues"] if self.omitted else []
        return lines if self.is_taken else [*lines, "no queue takes this subscription's owner"]

    def to_json(self) -> dict[str, Any]:
        """Return ``queues``, ``queues_omitted`` and ``is_taken``."""
        queues = [{"name": name, **asdict(one)} for name, one in self.items()]
        return {"queues": queues, "queues_omitted": self.omitted, "is_taken": self.is_taken}
