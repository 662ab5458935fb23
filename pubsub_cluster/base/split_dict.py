"""A dictionary that grows without a long pause. Python resizes its own in one step."""

from collections.abc import Iterable, Iterator, MutableMapping
from itertools import chain, islice, repeat
from operator import contains

PART_ITEMS_MAX = 1 << 17  # a resize takes a few milliseconds


class SplitDict[V](MutableMapping[str, V]):
    """Keeps each key in one of a few dictionaries. A full one gets no new key, so it is never resized."""

    def __init__(self, first: dict[str, V] | None = None) -> None:
        self.parts: list[dict[str, V]] = [first or {}]

    def part_of(self, key: str) -> dict[str, V]:
        """Return the dictionary that has a key, or else one with room for it."""
        for part in self.parts:
            if key in part:
                return part
        return self._with_room()

    def _with_room(self) -> dict[str, V]:
        for part in self.parts:
            if len(part) < PART_ITEMS_MAX:
                return part
        self.parts.append({})
        return self.parts[-1]

    def add_new(self, items: Iterable[tuple[str, V]]) -> None:
        """Add items whose keys it does not have; this is much faster than `update`."""
        coming = iter(items)
        for key, value in coming:
            part = self._with_room()
            part[key] = value
            part.update(islice(coming, PART_ITEMS_MAX - len(part)))

    def pairs(self) -> Iterator[tuple[str, V]]:
        """Yield what `items` does, without looking each key up."""
        return chain.from_iterable(part.items() for part in self.parts)

    def joined(self) -> dict[str, V]:
        """Return a copy as one dictionary."""
        whole: dict[str, V] = {}
        for part in self.parts:
            whole |= part
        return whole

    def __contains__(self, key: object) -> bool:
        return any(map(contains, self.parts, repeat(key)))

    def __getitem__(self, key: str) -> V:
        return self.part_of(key)[key]

    def __setitem__(self, key: str, value: V) -> None:
        self.part_of(key)[key] = value

    def __delitem__(self, key: str) -> None:
        del self.part_of(key)[key]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(self.parts)

    def __len__(self) -> int:
        return sum(map(len, self.parts))
