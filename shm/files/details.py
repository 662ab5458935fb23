"""What subscriptions have besides their catalogue rows: metadata, whether they are paused, and their set.

The change log is the source of all three. Snapshots and layout folders store a copy, so that a start need not
read the whole log.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from functools import reduce
from itertools import repeat
from operator import xor
from typing import Self

import msgspec
import numpy as np

from pubsub_cluster.base.split_dict import SplitDict
from pubsub_cluster.base.tenants import MARK, prefix_of, tenant_of, unqualified
from pubsub_cluster.shm.files.change_groups import Change
from pubsub_cluster.shm.files.packed_file import PackedFile, PackedWriter


class Members(msgspec.Struct):
    """The subscriptions of a named set.

    Attributes
    ----------
    digests : dict of str to int
        By id, without the tenant.
    checksum : int
        The exclusive or of all digests.
    """

    digests: dict[str, int] = {}
    checksum: int = 0


def _set_and_id(name: str, set_name: str) -> tuple[str, str]:
    """Return the qualified name of a subscription's set, and its id without the tenant."""
    if not name.startswith(MARK):
        return set_name, name
    short_name = unqualified(name)
    return name[: len(name) - len(short_name)] + set_name, short_name


class Details:
    """The details of the live subscriptions that have any, by id.

    Attributes
    ----------
    metadata : SplitDict of bytes
        JSON.
    paused : set of str
    sets : dict of str to Members
        By qualified name. A set exists while it has members.
    set_of : dict of str to str
        The name of each member's set, without the tenant.
    """

    def __init__(self) -> None:
        self.metadata: SplitDict[bytes] = SplitDict()
        self.paused: set[str] = set()
        self.sets: dict[str, Members] = {}
        self.set_of: dict[str, str] = {}

    def follow(self, changes: Iterable[Change]) -> None:
        """Apply changes of any kind, in order."""
        metadata, paused, set_of = self.metadata, self.paused, self.set_of
        for change in changes:
            name = change.subscription_id
            if change.metadata is not None:
                metadata[name] = change.metadata
            elif any(metadata.parts):
                metadata.part_of(name).pop(name, None)
            if not change.enabled:
                paused.add(name)
            elif paused:
                paused.discard(name)
            if name in set_of:
                self._leave(name)
            if change.member is not None:
                self._join(name, *change.member)

    def follow_new_members(self, changes: Sequence[Change]) -> None:
        """Do what `follow` does, faster, for new subscriptions of one tenant and set."""
        names = [one.subscription_id for one in changes]
        members = [one.member for one in changes if one.member]
        set_name, digests = sys.intern(members[0][0]), [digest for _, digest in members]
        key, short_name = _set_and_id(names[0], set_name)
        skipped = len(names[0]) - len(short_name)
        joined = self.sets.get(key) or self.sets.setdefault(key, Members())
        joined.digests.update(zip([name[skipped:] for name in names], digests, strict=True))
        joined.checksum = reduce(xor, digests, joined.checksum)
        self.set_of.update(zip(names, repeat(set_name)))
        self.metadata.update(
            {one.subscription_id: one.metadata for one in changes if one.metadata is not None}
        )
        self.paused.update([one.subscription_id for one in changes if not one.enabled])

    def _join(self, name: str, set_name: str, digest: int) -> None:
        key, short_name = _set_and_id(name, set_name)
        members = self.sets.get(key) or self.sets.setdefault(key, Members())
        members.digests[short_name] = digest
        members.checksum ^= digest
        self.set_of[name] = sys.intern(set_name)

    def _leave(self, name: str) -> None:
        key, short_name = _set_and_id(name, self.set_of.pop(name))
        members = self.sets[key]
        members.checksum ^= members.digests.pop(short_name)
        if not members.digests:
            del self.sets[key]

    def of(self, name: str) -> tuple[bytes | None, bool, tuple[str, int] | None]:
        """Return ``metadata``, ``enabled`` and ``member`` of a subscription, as in `Change`."""
        member = None
        if (set_name := self.set_of.get(name)) is not None:
            key, short_name = _set_and_id(name, set_name)
            member = set_name, self.sets[key].digests[short_name]
        return self.metadata.part_of(name).get(name), name not in self.paused, member

    def add(self, other: Details) -> None:
        """Add a copy of the details of other subscriptions."""
        self.metadata.add_new(other.metadata)
        self.paused |= other.paused
        self._add_sets(other.sets)

    def _add_sets(self, sets: dict[str, Members]) -> None:
        for key, members in sets.items():
            prefix, set_name = prefix_of(tenant_of(key)), unqualified(key)
            mine = self.sets.setdefault(key, Members())
            mine.digests |= members.digests
            mine.checksum ^= members.checksum
            self.set_of |= dict.fromkeys([prefix + name for name in members.digests], set_name)

    def copy(self) -> Details:
        """Return an independent copy."""
        copied = Details()
        copied.add(self)
        return copied

    def write(self, file: PackedWriter) -> None:
        """Add the details to a packed file."""
        for name, value in (
            ("metadata", self.metadata.joined()),
            ("paused", self.paused),
            ("sets", self.sets),
        ):
            file.add(name, np.frombuffer(msgspec.msgpack.encode(value), np.uint8))

    @classmethod
    def read(cls, file: PackedFile) -> Self:
        """Return the details in a packed file; one of version 1 has only metadata."""
        details = cls()
        details.metadata = SplitDict(
            msgspec.msgpack.decode(file.column("metadata").data, type=dict[str, bytes])
        )
        if "paused" in file.names():
            details.paused = msgspec.msgpack.decode(file.column("paused").data, type=set[str])
            details._add_sets(msgspec.msgpack.decode(file.column("sets").data, type=dict[str, Members]))
        return details
