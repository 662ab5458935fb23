"""Tells `SharedIndex` readers, which get no messages, what a batch would be bound to now.

The record has two copies, written in turn and each with a checksum, so a reader finds an intact one even
while the coordinator is frozen in a write. Both sides probe the lease between the record and the data that it
names. The probes take the same lock in the kernel, which orders the two processes as a message would.
"""

import struct
import zlib
from typing import Any, NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.lease import LeaseProbe
from pubsub_cluster.shm.segments.owner import Owner, SegmentName

STATE_FAMILY, SETTINGS_FAMILY = "index_state", "index_settings"
LEASE_TRUSTED_NS = 1_000_000
"""How long a reader relies on one probe of the lease. A new coordinator waits that long before it serves."""

_RECORD = struct.Struct(f"={6 + len(CatalogueCounts._fields)}q")
_CHECKSUM = struct.Struct("=Q")
_COPY_BYTES = _RECORD.size + _CHECKSUM.size


class IndexSegments(NamedTuple):
    """The numbers in the names of the segments to map. Layout 0 is the empty one, which has no segment."""

    settings: int
    catalogue: int
    layout: int
    base_rows: int


class IndexState(NamedTuple):
    """One record. `clock_us` is the earliest time that a reader may match at."""

    segments: IndexSegments
    version: int
    clock_us: int
    counts: CatalogueCounts


class IndexSettings(msgspec.Struct, frozen=True):
    """How to read events."""

    schema: dict[str, Any]
    limits: dict[str, int]
    injected_clock: bool


class IndexStateWriter:
    """The coordinator's end; it must hold the lease. Raises `SegmentError`."""

    def __init__(self, owner: Owner) -> None:
        family = FamilySegment.create(STATE_FAMILY, {"record_bytes": 2 * _COPY_BYTES}, 1, owner)
        self._copies = family.column("record").data
        self._lease = LeaseProbe(owner)

    def write(self, state: IndexState | None) -> None:
        """Replace the record; after None, readers raise an error."""
        copy = bytes(_COPY_BYTES)
        if state is not None:
            record = _RECORD.pack(*state.segments, state.version, state.clock_us, *state.counts)
            copy = record + _CHECKSUM.pack(zlib.crc32(record))
        for first in (0, _COPY_BYTES):
            self._lease.is_held()  # orders this copy after the data, and after the other copy
            self._copies[first : first + _COPY_BYTES] = copy

    def close(self) -> None:
        """Withdraw the record."""
        self.write(None)
        self._lease.close()


def attach_record(owner: Owner) -> memoryview:
    """Map the bytes for `decode_state`; raises `SegmentError`."""
    family = FamilySegment.attach(STATE_FAMILY, str(SegmentName(owner, STATE_FAMILY, 1)))
    return family.column("record").data


def decode_state(copies: bytes) -> IndexState | None:
    """Return the first intact copy; None if there is none, or no record."""
    for first in (0, _COPY_BYTES):
        record = copies[first : first + _RECORD.size]
        if _CHECKSUM.unpack_from(copies, first + _RECORD.size)[0] == zlib.crc32(record):
            words = _RECORD.unpack(record)
            return IndexState(IndexSegments(*words[:4]), words[4], words[5], CatalogueCounts(*words[6:]))
    return None


def write_settings(settings: IndexSettings, owner: Owner, number: int) -> str:
    """Store settings in a new segment and return its name; raises `SegmentError`."""
    text = msgspec.json.encode(settings)
    family = FamilySegment.create(SETTINGS_FAMILY, {"settings_bytes": len(text)}, number, owner)
    family.column("settings_json")[:] = np.frombuffer(text, np.uint8)
    return family.name


def read_settings(owner: Owner, number: int) -> IndexSettings:
    """Return the settings that a record names; raises `SegmentError`."""
    family = FamilySegment.attach(SETTINGS_FAMILY, str(SegmentName(owner, SETTINGS_FAMILY, number)))
    return msgspec.json.decode(family.column("settings_json").tobytes(), type=IndexSettings)
