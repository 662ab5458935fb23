"""Keeps what a subscription has besides its row: metadata, a pause, a set, ``clear_when`` and queues.

The change log is the source of these details. Snapshots and layout folders store a copy of them, so that
a start need not read the whole log.
"""

import sys
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import reduce
from itertools import repeat
from operator import xor
from typing import Self, TypeAlias

import msgspec
import numpy as np

from pubsub_cluster.base.split_dict import SplitDict
from pubsub_cluster.base.tenants import MARK, prefix_of, tenant_of, unqualified
from pubsub_cluster.language.dialects.stored_searches import with_old_defaults
from pubsub_cluster.storage.change_groups import Change, has_old_groups
from pubsub_cluster.storage.packed_file import PackedFile, PackedWriter

SHARED_MAX, SHARED_SIZE_BYTES_MAX = 16_384, 4 << 20
"""The latest distinct conditions, which a new one is compared with. An older one is stored again."""

OwnDetails: TypeAlias = tuple[bytes | None, bool, tuple[str, int] | None, bytes | None, tuple[str, ...]]
"""``metadata``, ``enabled``, ``member``, ``clear_when`` and ``queue`` of one subscription, as in `Change`."""


class _StoredMembers(msgspec.Struct):
    digests: dict[str, int] = {}
    checksum: int = 0


@dataclass(slots=True)
class Members:
    """The subscriptions of a named set.

    Attributes
    ----------
    digests : SplitDict of int
        By id, without the tenant.
    checksum : int
        The exclusive or of all digests.
    change_count : int
        Grows with every change, so that a reader that pauses can tell.
    """

    digests: SplitDict[int] = field(default_factory=SplitDict)
    checksum: int = 0
    change_count: int = field(default=0, compare=False)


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
    paused : SplitDict of None
    sets : dict of str to Members
        By qualified name. A set exists while it has members.
    set_of : SplitDict of str
        The name of each member's set, without the tenant.
    clear_when : SplitDict of bytes
        As in `Change`. Equal conditions share one object; see `SHARED_MAX`.
    queues : SplitDict of tuple of str
        As `Change.queue`. Equal names share one object.
    queue_counts : dict of str to Counter of str
        How many subscriptions name each queue, for each tenant that has had any since the start.
    on_pause : callable or None
        Called with each change that adds to `paused`, or takes from it.
    """

    def __init__(self) -> None:
        self.metadata: SplitDict[bytes] = SplitDict()
        self.paused: SplitDict[None] = SplitDict()
        self.sets: dict[str, Members] = {}
        self.set_of: SplitDict[str] = SplitDict()
        self.clear_when: SplitDict[bytes] = SplitDict()
        self.queues: SplitDict[tuple[str, ...]] = SplitDict()
        self.queue_counts: dict[str, Counter[str]] = {}
        self._queue_lists: dict[tuple[str, ...], tuple[str, ...]] = {}
        self.on_pause: Callable[[Change], None] | None = None
        self._conditions: dict[bytes, bytes] = {}
        self._conditions_size_bytes = 0

    def follow(self, changes: Iterable[Change]) -> None:
        """Apply changes of any kind, in order."""
        metadata, paused, set_of, clear_when = self.metadata, self.paused, self.set_of, self.clear_when
        for change in changes:
            name = change.subscription_id
            if change.metadata is not None:
                metadata[name] = change.metadata
            elif any(metadata.parts):
                metadata.part_of(name).pop(name, None)
            if change.enabled == (any(paused.parts) and name in paused):
                if change.enabled:
                    del paused.part_of(name)[name]
                else:
                    paused[name] = None
                if self.on_pause is not None:
                    self.on_pause(change)
            if change.clear_when is not None:
                clear_when[name] = self._shared(change.clear_when)
            elif any(clear_when.parts):
                clear_when.part_of(name).pop(name, None)
            if change.queue or self.queue_counts:
                self.name_queues(name, change.queue)
            if self.sets and name in set_of:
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
        joined.change_count += 1
        joined.digests.add_new(zip([name[skipped:] for name in names], digests, strict=True))
        joined.checksum = reduce(xor, digests, joined.checksum)
        self.set_of.add_new(zip(names, repeat(set_name)))
        self.metadata.add_new(
            (one.subscription_id, one.metadata) for one in changes if one.metadata is not None
        )
        self.paused.add_new((one.subscription_id, None) for one in changes if not one.enabled)
        self.clear_when.add_new(
            (one.subscription_id, self._shared(one.clear_when)) for one in changes if one.clear_when
        )
        for one in changes:
            if one.queue:
                self.name_queues(one.subscription_id, one.queue)

    def name_queues(self, name: str, queues: tuple[str, ...]) -> None:
        """Replace the queues that a subscription names."""
        part, tenant = self.queues.part_of(name), tenant_of(name)
        for queue in part.pop(name, ()):
            self.queue_counts[tenant][queue] -= 1
        if queues:
            if len(self._queue_lists) >= SHARED_MAX:
                self._queue_lists = {}
            self.queues[name] = self._queue_lists.setdefault(queues, queues)
            counts = self.queue_counts.get(tenant) or self.queue_counts.setdefault(tenant, Counter())
            for queue in queues:
                counts[queue] += 1

    @property
    def has_had_conditions(self) -> bool:
        """Whether any subscription has a ``clear_when``, or has had one since the start."""
        return bool(self._conditions) or any(self.clear_when.parts)

    def _shared(self, condition: bytes) -> bytes:
        if condition not in self._conditions:
            if len(self._conditions) >= SHARED_MAX or self._conditions_size_bytes >= SHARED_SIZE_BYTES_MAX:
                self._conditions, self._conditions_size_bytes = {}, 0
            self._conditions_size_bytes += len(condition)
        return self._conditions.setdefault(condition, condition)

    def _join(self, name: str, set_name: str, digest: int) -> None:
        key, short_name = _set_and_id(name, set_name)
        members = self.sets.get(key) or self.sets.setdefault(key, Members())
        members.digests[short_name] = digest
        members.checksum ^= digest
        members.change_count += 1
        self.set_of[name] = sys.intern(set_name)

    def _leave(self, name: str) -> None:
        key, short_name = _set_and_id(name, self.set_of.part_of(name).pop(name))
        members = self.sets[key]
        members.checksum ^= members.digests.part_of(short_name).pop(short_name)
        members.change_count += 1
        if not any(members.digests.parts):
            del self.sets[key]

    def of(self, name: str) -> OwnDetails:
        """Return the details of one subscription."""
        member = None
        if self.sets and (set_name := self.set_of.part_of(name).get(name)) is not None:
            key, short_name = _set_and_id(name, set_name)
            member = set_name, self.sets[key].digests[short_name]
        condition, queues = self.clear_when.part_of(name).get(name), self.queues.part_of(name).get(name, ())
        return self.metadata.part_of(name).get(name), name not in self.paused, member, condition, queues

    def add(self, other: Details) -> None:
        """Add a copy of the details of other subscriptions."""
        self.metadata.add_new(other.metadata.pairs())
        self.paused.add_new(other.paused.pairs())
        self.clear_when.add_new(other.clear_when.pairs())
        for pair in other.queues.pairs():
            self.name_queues(*pair)
        for key, members in other.sets.items():
            self._add_members(key, members)

    def _add_members(self, key: str, members: Members) -> None:
        prefix, set_name = prefix_of(tenant_of(key)), unqualified(key)
        mine = self.sets.setdefault(key, Members())
        mine.digests.add_new(members.digests.pairs())
        mine.checksum ^= members.checksum
        self.set_of.add_new(zip([prefix + name for name in members.digests], repeat(set_name)))

    def copy(self) -> Details:
        """Return an independent copy."""
        copied = Details()
        copied.add(self)
        return copied

    def ids_by_condition(self) -> dict[bytes, list[str]]:
        """Return the subscriptions that have each ``clear_when``."""
        found: dict[bytes, list[str]] = {}
        for name, condition in self.clear_when.pairs():
            found.setdefault(condition, []).append(name)
        return found

    def write(self, file: PackedWriter) -> None:
        """Add the details to a packed file."""
        for name, value in (
            ("metadata", self.metadata.joined()),
            ("paused", list(self.paused)),
            ("queues", self.queues.joined()),
            ("clear_when", self.ids_by_condition()),
            (
                "sets",
                {key: _StoredMembers(one.digests.joined(), one.checksum) for key, one in self.sets.items()},
            ),
        ):
            file.add(name, np.frombuffer(msgspec.msgpack.encode(value), np.uint8))

    @classmethod
    def read(cls, file: PackedFile) -> Self:
        """Return the details in a packed file; an older one has only some kinds."""
        details = cls()
        details.metadata = SplitDict(
            msgspec.msgpack.decode(file.column("metadata").data, type=dict[str, bytes])
        )
        if "paused" in file.names():
            paused = msgspec.msgpack.decode(file.column("paused").data, type=list[str])
            details.paused.add_new(zip(paused, repeat(None)))
            for key, one in msgspec.msgpack.decode(
                file.column("sets").data, type=dict[str, _StoredMembers]
            ).items():
                details._add_members(key, Members(SplitDict(one.digests), one.checksum))
        if "clear_when" in file.names():
            stored = msgspec.msgpack.decode(file.column("clear_when").data, type=dict[bytes, list[str]])
            is_old = bool(stored) and has_old_groups(file)
            for condition, names in stored.items():
                current = with_old_defaults(condition) if is_old else condition
                details.clear_when.add_new(zip(names, repeat(details._shared(current))))
        if "queues" in file.names():
            named = msgspec.msgpack.decode(file.column("queues").data, type=dict[str, tuple[str, ...]])
            for pair in named.items():
                details.name_queues(*pair)
        return details
