"""Looks up the subscriptions that are applied. `Registry` changes this table, and `Staging` only reads it."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.registry.row_versions import RowVersions
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.id_index import IdIndex
from pubsub_cluster.shm.catalogue.rows import window_of
from pubsub_cluster.storage.details import Details, OwnDetails


class LiveSubscription(NamedTuple):
    """The fields of a live subscription needed to update or remove it."""

    handle: int
    owner: str
    valid_from: int | None
    valid_until: int | None
    metadata: bytes | None
    enabled: bool
    member: tuple[str, int] | None
    clear_when: bytes | None
    queue: tuple[str, ...]

    def described(self) -> dict[str, Any]:
        """Return the fields that `describe` always reports, with the metadata still encoded."""
        fields = self._asdict()
        del fields["member"], fields["clear_when"]
        return fields | {"queue": list(self.queue) or None, "set": self.member and self.member[0]}


class RowTable:
    """The catalogue's rows, with what only this process knows of them.

    Attributes
    ----------
    ids : IdIndex
        The row of each live subscription.
    expression_of : callable
        Returns a row's expression as it was written. Its owner sets it, for updates that keep the expression.
    """

    expression_of: Callable[[int], bytes]

    def __init__(self, catalogue: CatalogueWriter, subscriptions_max: int) -> None:
        self.catalogue = catalogue
        self.reader = CatalogueReader.of(catalogue)
        self.ids = IdIndex(self.reader.id_bytes, subscriptions_max)
        self.details = Details()
        self.row_versions = RowVersions()

    def rows_of(self, names: Sequence[str]) -> list[int]:
        """Return the row of each applied subscription; -1 for an unknown id."""
        return self.ids.find_many(names, self.reader.subscription_ids)

    def handles_and_owners(self, rows: Sequence[int]) -> tuple[list[int], list[str]]:
        """Return handles and owners; undefined for negative rows."""
        columns = self.catalogue.columns
        of = np.maximum(np.array(rows, np.int64), 0)
        handles: list[int] = columns.handle[of].tolist()
        numbers = columns.owner[of].tolist()
        known = {number: self.reader.owner_name(number) for number in set(numbers) if number >= 0}
        return handles, [known.get(number, "") for number in numbers]

    def live_at(self, row: int, name: str) -> LiveSubscription:
        """Return the subscription of a row, which has this id."""
        return self._described(row, self.details.of(name))

    def _described(self, row: int, details: OwnDetails) -> LiveSubscription:
        columns = self.catalogue.columns
        owner = self.reader.owner_name(int(columns.owner[row]))
        windows = self.catalogue.counts().windows
        window = window_of(columns, windows, row) if windows else None
        valid_from, valid_until = given_window(window)
        return LiveSubscription(int(columns.handle[row]), owner, valid_from, valid_until, *details)


def given_window(window: tuple[int, int] | None) -> tuple[int | None, int | None]:
    """Return a window as it was given: None where it is unbounded."""
    if window is None:
        return None, None
    return None if window[0] == INT64_MIN else window[0], None if window[1] == INT64_MAX else window[1]
