"""A client that records what `load` sends."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import (
    DuplicateIdError,
    PubSubError,
)
from pubsub_cluster.cli.data.batches import Batcher
from pubsub_cluster.client import Subscription
from pubsub_cluster.readers import ReadOptions
from tests.support.subscription_lines import plainly

TAKEN_AHEAD = 3


class RecordingClient:
    """A fake client that refuses the expression ``bad``."""

    def __init__(self) -> None:
        self.items: list[dict[str, Any]] = []

    def __enter__(self) -> RecordingClient:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def has(self, item: dict[str, Any]) -> bool:
        """Return whether the item's id exists."""
        return bool(item["expr"] == "bad")

    def subscribe_stream(
        self, items: Iterable[dict[str, Any]], retained: int, strict: bool
    ) -> Iterator[Subscription | PubSubError]:
        assert retained == 0, "a bulk load does not ask for retained events"
        coming = iter(items)
        while some := [plainly(item) for item in islice(coming, TAKEN_AHEAD)]:
            yield from map(self.subscribed, some)

    def subscribe_many(
        self, items: Iterable[dict[str, Any]], retained: int, strict: bool
    ) -> list[Subscription | PubSubError]:
        return list(self.subscribe_stream(items, retained, strict))

    def subscribed(self, item: dict[str, Any]) -> Subscription | PubSubError:
        """Record an item and return its result."""
        self.items.append(item)
        if self.has(item):
            return DuplicateIdError("this id exists", seen=item.get("id"))
        return Subscription(item.get("id", "x"), 1, 1, False)


def read_batches(file: Any, events_max: int, size_bytes_max: int) -> Iterator[tuple[Any, Any]]:
    return ((each.data, each.lines) for each in Batcher(events_max, size_bytes_max).read(file, ReadOptions()))
