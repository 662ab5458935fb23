"""Decides which columns of a table a job reads: those that the subscriptions or the schema concern."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema


class TableColumn(NamedTuple):
    """A top-level column, described alike for Arrow and Spark.

    Attributes
    ----------
    name : str
    kind : str
        ``long`` or ``string`` if it can hold event ids, ``void`` if all null, else the type's own name.
    paths : tuple of str
        The attributes that it can hold. One that ends in a dot stands for anything below it, as in a map.
    lost : tuple of str
        What `prepare events` has flattened away (`pipeline.matching.flattening`).
    """

    name: str
    kind: str
    paths: tuple[str, ...]
    lost: tuple[str, ...] = ()


class Needs:
    """What a job must read of each event.

    Parameters
    ----------
    attributes : iterable of str
        Those that subscriptions name.
    schema : Schema
    everything : bool
        All attributes count, as for ``ANY ATTRIBUTE``.
    event_id : str, optional
        The id column. It is an attribute too, unless a closed schema omits it.
    drop : collection of str
        Columns that are not attributes.
    id_kind : {"long", "string"}, optional
        Fixes the type of ids, as a stream must. Input that cannot be used is then rejected, not an error.
    keep : mapping of str to str, optional
        Columns to copy into the result, each with its name there.
    """

    def __init__(
        self,
        attributes: Iterable[str] = (),
        schema: Schema = EMPTY_SCHEMA,
        everything: bool = False,
        event_id: str | None = None,
        drop: Collection[str] = (),
        id_kind: str | None = None,
        keep: Mapping[str, str] | None = None,
    ) -> None:
        self.attributes = frozenset(attributes)
        self.schema, self.everything, self.event_id = schema, everything, event_id
        self.id_kind = id_kind
        self.keep = dict(keep or {})
        if event_id is not None and self.keep.get(event_id) == "event_id":  # the result has it already
            del self.keep[event_id]
        self._names = self.attributes | set(schema.names)
        self._above = {prefix for name in self._names for prefix in _prefixes(name)}
        self.drop = set(drop)
        if schema.closed and event_id is not None and event_id not in self._names:
            self.drop.add(event_id)

    def keeps(self, column: TableColumn) -> bool:
        """Return whether to read a column. It is read whole, since operators may test its structure."""
        if column.name in self.drop:
            return False
        if self.everything or self.schema.closed:
            return True
        return column.name in self._above or not self._names.isdisjoint(_prefixes(column.name))

    def without_column(self, columns: Iterable[TableColumn]) -> list[str]:
        """Return the subscriptions' attributes that no column can hold."""
        paths = {path for column in columns if column.name not in self.drop for path in column.paths}
        held = {prefix for path in paths for prefix in _prefixes(path)}
        return sorted(
            name for name in self.attributes - held if not any(f"{one}." in paths for one in _prefixes(name))
        )


def _prefixes(name: str) -> Iterator[str]:
    """Yield ``a``, ``a.b`` and ``a.b.c`` for ``a.b.c``."""
    yield from (name[:at] for at, character in enumerate(name) if character == ".")
    yield name
