"""What is known of one stored notification."""

from dataclasses import dataclass, field

from tests.simulation.history import Moment, Span


@dataclass
class Absence:
    """A time during which a notification may be leased, or a dead letter."""

    from_s: float
    until_s: float

    def overlaps(self, from_s, until_s):
        return self.from_s <= until_s and from_s <= self.until_s


@dataclass(eq=False)
class Notification:
    sequence: int
    owner: str
    handles: tuple
    event: dict
    is_cleared: bool
    version: int
    stored: Span
    arrived_s: float  # of its batch
    waits_since_s: float  # at most: in a digest, it takes over the time of the one before it
    batch: object = field(repr=False)  # None if a timer has stored it
    received: set = field(default_factory=set)  # handles
    let_go: set = field(default_factory=set)  # handles whose alerts no longer keep it in a digest
    is_deleted: bool = False  # perhaps, on request
    may_be_dropped: bool = False
    kept: dict = field(default_factory=dict)  # by handle: a later match that it lacks, and its version
    absences: list = field(default_factory=list)
    is_disturbed: bool = False  # by a skip or a discard
    leased: Moment | None = None  # the latest time
    leased_until_s: float = 0.0  # at least
    delayed_until_s: float = 0.0
    acknowledged: Moment | None = None
    attempt: int = 0  # the highest

    def was_away(self, from_s, until_s):
        """Return whether it may have been out of an update's reach at some time between these."""
        return self.is_disturbed or any(one.overlaps(from_s, until_s) for one in self.absences)

    def is_held(self, since, now):
        """Return whether a consumer has certainly had it all the time between two moments."""
        if self.leased is None or self.is_disturbed or self.leased.run_id != since.run_id:
            return False
        return self.leased.at_s < since.at_s and now.at_s < self.leased_until_s
