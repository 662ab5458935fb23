"""Result slots: shared buffers in which workers return the results of tasks (`shm.buffers.results`).

Each slot belongs to one worker, which writes a page, announces it in a message and leaves the slot alone
until the coordinator has read it. A result that is larger than a slot is cut into several pages.
"""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.segment import Owner

FAMILY = "result_slot"


class ResultSlots:
    """A segment of result slots, for writer and reader; use `create` or `attach`.

    Attributes
    ----------
    pages : list of uint8[]
        The content of each slot, a multiple of eight bytes.
    """

    def __init__(self, family: FamilySegment) -> None:
        self._family = family
        self.pages: list[U1] = [family.column("page", idx) for idx in range(family.lengths["slots"])]
        self._views = [page.data for page in self.pages]

    @classmethod
    def create(cls, owner: Owner, slot_count: int, slot_size_bytes: int, generation: int = 1) -> ResultSlots:
        """Create `slot_count` slots of about `slot_size_bytes` each; all memory is taken now.

        Raises
        ------
        SegmentError
            Not enough shared memory.
        """
        lengths = {"slots": slot_count, "page_bytes": slot_size_bytes & ~7}
        return cls(FamilySegment.create(FAMILY, lengths, generation, owner))

    @classmethod
    def attach(cls, name: str) -> ResultSlots:
        """Attach slots by their segment's name, to write or to read; raises `SegmentError`."""
        return cls(FamilySegment.attach(FAMILY, name, writable=True))

    @property
    def name(self) -> str:
        """Name of the segment, for `attach`."""
        return self._family.name

    def read_page(self, slot_idx: int, size_bytes: int) -> bytes:
        """Return a copy of a slot's page."""
        return self._views[slot_idx][:size_bytes].tobytes()

    def close(self) -> None:
        """Release the segment."""
        self.pages, self._views = [], []
        self._family.close()

    def unlink(self) -> None:
        """Remove the segment's name."""
        self._family.unlink()
