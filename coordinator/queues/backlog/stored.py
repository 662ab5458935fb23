"""The values that the outbox stores. New fields go at the end, with a default."""

import time
import zlib
from array import array
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

COMMANDS_MAX = 4_096  # the latest that are stored


class StoredQueue(NamedTuple):
    """A queue's progress; see `Queue`.

    Attributes
    ----------
    last : int
        The last committed sequence when the row was written. It keeps sequences that were sent from being
        used again.
    waiting : int or None
        Unsettled notifications up to `last`, which shows a loss; None if all from `head` on are.
    is_bound : bool
        See `Queue`.
    """

    number: int
    owner: str
    name: str
    acked: int
    head: int
    dropped: int
    last: int = 0
    waiting: int | None = None
    is_bound: bool = False

    @classmethod
    def new(cls, number: int, owner: str, name: str, first_sequence: int) -> StoredQueue:
        """Return the row of a queue that has had no notification yet."""
        return cls(number, owner, name, acked=first_sequence - 1, head=first_sequence, dropped=0)


class StoredShare(msgspec.Struct, array_like=True, gc=False, omit_defaults=True):
    """One queue's part of a record; see `Share`.

    Attributes
    ----------
    count : int
        Its sequences, including any that `offsets` leaves out.
    content_hash : int
        Of its events and handles, to recognise a retried publication.
    first : int
        Assigned by `Outbox.stage`.
    """

    queue: int
    count: int
    size_bytes: int
    places: bytes | None
    content_hash: int = 0
    first: int = 0
    held_s: bytes | None = None
    offsets: bytes | None = None


class StoredMember(NamedTuple):
    """One of several publications in a record, with the queue and content hash of each of its shares."""

    publisher: str
    batch_id: str
    fingerprint: int | None
    content_hashes: list[tuple[int, int]]


class Sources(NamedTuple):
    """What a record keeps of those that it was merged from.

    Attributes
    ----------
    stored_at : bytes
        Of each chunk, as float64.
    members : bytes
        Their publications. They stay encoded, because a start needs only the latest.
    digest_count : int
        Of all members.
    """

    stored_at: bytes
    members: bytes
    digest_count: int

    @classmethod
    def of(cls, headers: Sequence[RecordHeader]) -> Sources:
        """Summarise the headers of records that have not been merged before."""
        members = [member for one in headers for member in one.publications()]
        return cls(
            array("d", [one.stored_at for one in headers for _ in one.chunk_ends]).tobytes(),
            zlib.compress(msgspec.msgpack.encode(members), 1),
            sum([len(one.content_hashes) for one in members]),
        )

    def publications(self) -> list[StoredMember]:
        """Decode the members."""
        return msgspec.msgpack.decode(zlib.decompress(self.members), type=list[StoredMember])


class RecordHeader(NamedTuple):
    """What a start needs to know of a stored record.

    Attributes
    ----------
    fingerprint : int or None
        Of the batch's content; None if an earlier release stored the record.
    chunk_ends, chunk_sizes : list of int
        See `OutboxRecord`.
    stored_at : float
        Seconds since the epoch.
    body_crc : int
        Of the first chunk, which is in the same row.
    members : sequence of StoredMember
        All its publications, if there are several.
    sources : Sources or None
        Instead of `members`, if it was made by `merging`.
    """

    number: int
    publisher: str
    batch_id: str
    fingerprint: int | None
    shares: list[StoredShare]
    chunk_ends: list[int]
    chunk_sizes: list[int]
    stored_at: float = 0.0
    body_crc: int = 0
    members: Sequence[StoredMember] = ()
    sources: Sources | None = None

    def publications(self) -> Sequence[StoredMember]:
        """Return the members, or the one publication as such."""
        if self.sources is not None:
            return self.sources.publications()
        return self.members or [
            StoredMember(*self[1:4], [(one.queue, one.content_hash) for one in self.shares])
        ]


class Progress(NamedTuple):
    """The attempts, dead letters and acknowledgements of a share that its queue's head has not passed.

    Attributes
    ----------
    states : bytes or None
        `Share.states`; None if all are settled.
    offsets : bytes or None
        `Share.offsets` at that time.
    """

    record: int
    queue: int
    states: bytes | None
    errors: dict[int, str] | None
    offsets: bytes | None = None


class StateChange(msgspec.Struct, array_like=True, gc=False):
    """Ascending notifications of a queue, and their new entry in `Share.states`; see `progress`."""

    queue: int
    sequences: Sequence[int]
    state: int
    error: str | None = None


class JournalEntry(NamedTuple):
    """The changes between two checkpoints, in order."""

    number: int
    changes: list[StateChange]


class Narrowed(NamedTuple):
    """A record's open shares, some of which have become smaller than its header has them."""

    record: int
    shares: list[StoredShare]


class Command(msgspec.Struct, frozen=True):
    """A request that has changed a queue; see `command_log`.

    Attributes
    ----------
    at : float
        Seconds since the epoch.
    """

    digest: str
    result: dict[str, Any]
    at: float = msgspec.field(default_factory=lambda: time.time())


class Thinned(NamedTuple):
    """A chunk, and the rows that it must keep; see `thinning`."""

    record: int
    chunk: int
    rows: Sequence[int]


class MergeRecords(NamedTuple):
    """Replace records by one, which has the number of the first and the chunks of all; see `merging`."""

    numbers: list[int]
    shares: list[StoredShare]
    chunk_ends: list[int]
    chunk_sizes: list[int]
    progress: list[Progress]


class Checkpoint(NamedTuple):
    """A checkpoint: progress, and what can be deleted.

    Attributes
    ----------
    finished : list of int
        Records.
    chunks : list of (int, int)
        Each by its record and its index.
    has_loss : bool
        A record was lost, so the stored count of chunks may be wrong.
    commands : sequence of Command
        The requests whose changes it stores.
    journal_start : int
        Entries with a lower number can be deleted, once `progress` is stored.
    """

    queues: list[StoredQueue]
    finished: list[int]
    progress: list[Progress]
    chunks: list[tuple[int, int]]
    has_loss: bool = False
    commands: Sequence[Command] = ()
    journal: Sequence[JournalEntry] = ()
    journal_start: int = 0
    narrowed: Sequence[Narrowed] = ()
