"""A cache of the latest entries, in which one busy party cannot push out those of the others."""

from collections import OrderedDict, deque
from collections.abc import Hashable
from dataclasses import dataclass, field

PARTIES_MAX = 4
"""The whole cache holds as much as this many parties at their limits."""


@dataclass(slots=True)
class _Party:
    name: Hashable
    keys: deque[Hashable] = field(default_factory=deque)  # the oldest first
    size_bytes: int = 0


class RecentCache[Value]:
    """Keeps each party's latest `count_max` entries, up to `size_bytes_max`; the oldest go first."""

    def __init__(self, count_max: int, size_bytes_max: int) -> None:
        self._count_max, self._size_bytes_max = count_max, size_bytes_max
        self._entries: OrderedDict[Hashable, tuple[Value, int, _Party]] = OrderedDict()
        self._parties: dict[Hashable, _Party] = {}
        self._size_bytes = 0

    def get(self, key: Hashable) -> Value | None:
        """Return the value of a key."""
        entry = self._entries.get(key)
        return None if entry is None else entry[0]

    def oldest(self) -> Value | None:
        """Return the value that was added first."""
        return next(iter(self._entries.values()))[0] if self._entries else None

    def add(self, name: Hashable, key: Hashable, value: Value, size_bytes: int) -> None:
        """Add an entry of the party `name`; the key must be new."""
        party = self._parties.get(name) or self._parties.setdefault(name, _Party(name))
        self._entries[key] = value, size_bytes, party
        party.keys.append(key)
        party.size_bytes += size_bytes
        self._size_bytes += size_bytes
        while len(party.keys) > self._count_max or party.size_bytes > self._size_bytes_max:
            self._drop_oldest_of(party)
        while (
            len(self._entries) > PARTIES_MAX * self._count_max
            or self._size_bytes > PARTIES_MAX * self._size_bytes_max
        ):
            self.drop_oldest()

    def discard(self, key: Hashable) -> None:
        """Remove a key if it is there, in time that grows with its party's entries."""
        if (entry := self._entries.get(key)) is not None:
            party = entry[2]
            party.keys.remove(key)
            party.keys.appendleft(key)
            self._drop_oldest_of(party)

    def drop_oldest(self) -> None:
        """Remove the entry that was added first; the cache must not be empty."""
        self._drop_oldest_of(next(iter(self._entries.values()))[2])

    def _drop_oldest_of(self, party: _Party) -> None:
        size_bytes = self._entries.pop(party.keys.popleft())[1]
        party.size_bytes -= size_bytes
        self._size_bytes -= size_bytes
        if not party.keys:
            del self._parties[party.name]
