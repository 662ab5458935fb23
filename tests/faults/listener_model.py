"""Checks that listeners miss nothing without a report of the loss."""

from collections.abc import Callable

from queue_actors import Key

from pubsub_cluster.client.notifications import Notification


class ListenerModel:
    """One live and one durable listener of the same owner."""

    def __init__(self, violation: Callable[[str], None]) -> None:
        self._violation = violation
        self._owed: set[Key] = set()
        self._received: set[Key] = set()
        self._sequence: int | None = None
        self._jumps = self._losses = 0

    def answered(self, publisher: str, batch_id: str, event_indices: list[int]) -> None:
        """Note the events of an answered batch that matched for the owner."""
        self._owed.update(Key(publisher, batch_id, index) for index in event_indices)

    def durable(self, note: Notification) -> None:
        if note.dropped:
            self._violation(f"a durable receiver lost something: {note}")
        self._received.add(Key(note.publisher, note.batch_id, note.event_index))

    def live(self, note: Notification, interruptions: int) -> None:
        """A sequence may skip only what `dropped` counts, unless an interruption was reported."""
        self._jumps += self._sequence is not None and note.sequence != self._sequence + 1 + note.dropped
        self._losses += note.dropped > 0
        self._sequence = note.sequence
        if self._jumps > interruptions:
            self._violation(f"a live listener was not told of a gap before {note}")

    @property
    def missing(self) -> set[Key]:
        """What the durable receiver has yet to get."""
        return self._owed - self._received

    def finish(self, interruptions: int, restarts: int, has_network_faults: bool) -> None:
        """Only a restart may cause an uncounted gap; on a local connection, any loss at all."""
        if missing := self.missing:
            self._violation(f"{len(missing)} durable notifications never came, such as {min(missing)}")
        if interruptions > restarts:
            self._violation(f"{interruptions} interruptions of a live listener in {restarts} restarts")
        if self._losses > restarts and not has_network_faults:
            self._violation(f"{self._losses} losses on a local connection in {restarts} restarts")
