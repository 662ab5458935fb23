"""Decides which columns of a table a job reads.

Each column costs time on its way from Spark to Python, so a job leaves out the columns that neither the
subscriptions nor the schema concern. A column is always read whole, because operators may test its structure.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from pubsub_cluster.alerts.attributes import name_of, path_of
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.matching.column_types import TableColumn
from pubsub_cluster.protocol.queues import QueueSettings

CHANGE_TYPE = "_change_type"
"""The column that marks the rows of a change feed."""
# Kinds of column, by Spark's and Arrow's names, in which a rule on any attribute can find nothing.
_WITHOUT_TEXT = frozenset({"long", "float", "double", "boolean", "bool", "binary"})


class Needs:
    """What a job must read of each event.

    Parameters
    ----------
    attributes : iterable of str
        Those that subscriptions name.
    everything : bool
        The whole event counts, whatever the subscriptions name.
    event_id : str, optional
        The id column. It is an attribute too, unless a closed schema omits it.
    drop : collection of str
        Columns that are not attributes.
    id_kind : {"long", "string"}, optional
        Fixes the type of ids, as a stream must. Input that cannot be used is then rejected, not an error.
    keep : mapping of str to str, optional
        Columns to copy into the result, each with its name there.
    any_attribute : bool
        A subscription tests ``ANY ATTRIBUTE``, and so needs every column that can hold text.
    keyed : QueueSettings, optional
        The job makes alerts, so it also reads `key`, `order_by` and `CHANGE_TYPE`.
    conditions : iterable of str
        The attributes of the conditions that end alarms.
    clock : str, optional
        The attribute that `at_us` names.

    Attributes
    ----------
    is_backtest : bool
        The events must be sorted by key and time.
    has_all_columns : bool
        False for a stream of files, because later files may have further columns.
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
        any_attribute: bool = False,
        keyed: QueueSettings | None = None,
        conditions: Iterable[str] = (),
        clock: str | None = None,
    ) -> None:
        self.attributes = frozenset(attributes)
        self.schema, self.everything, self.event_id = schema, everything, event_id
        self.id_kind, self.any_attribute = id_kind, any_attribute
        self.keep = self._without_id(keep or {})
        self.keyed, self.clock, self.is_backtest, self.has_all_columns = keyed, clock, False, True
        given = [("key", name) for name in key_names(keyed)] + [("order_by", keyed.order_by)] if keyed else []
        self._keys = [(option, name) for option, name in [*given, ("at_us", clock)] if name is not None]
        keys = [one for _, name in self._keys for one in _spellings(name)] + [CHANGE_TYPE] * bool(keyed)
        self.names = self.attributes.union(conditions, keys)
        self._named, self._required = _Names(self.names), _Names([*schema.names, *keys * bool(keyed)])
        self.drop = {drop} if isinstance(drop, str) else set(drop)
        if schema.closed and event_id is not None and event_id not in {*self.attributes, *schema.names}:
            self.drop.add(event_id)

    def keep_all_of(self, names: Iterable[str]) -> None:
        """Replace a star in `keep` by the input's columns. Those that `keep` names may be renamed."""
        if self.keep.pop("*", None) is not None:
            every = {name: name for name in names if name not in self.drop}
            self.keep = self._without_id(every | self.keep)

    def number_without(self, names: Collection[str]) -> None:
        """Number the rows of a table whose columns have these names, if it lacks the default id column."""
        if self.event_id == "event_id" and names and self.event_id not in names:
            self.event_id = None

    def _without_id(self, keep: Mapping[str, str]) -> dict[str, str]:
        """The result has the id column already."""
        return {
            source: name
            for source, name in keep.items()
            if (source, name.lower()) != (self.event_id, "event_id")
        }

    def keeps(self, column: TableColumn) -> bool:
        """Return whether to read a column. It is read whole, since operators may test its structure."""
        # Only invalid and paused rules can name bytes.
        if column.name in self.drop or (self.keyed is not None and column.is_binary):
            return False
        is_searched = self.any_attribute and column.kind not in _WITHOUT_TEXT and not column.is_binary
        return is_searched or self._is_required(column.name) or self._named.concern(column.name)

    def optional(self, columns: Iterable[TableColumn]) -> dict[str, bool]:
        """Return the columns that are read only for some subscriptions, and whether one of these names it."""
        read = (column.name for column in columns if self.keeps(column))
        return {name: self._named.concern(name) for name in read if not self._is_required(name)}

    def _is_required(self, name: str) -> bool:
        return self.everything or self.schema.closed or self._required.concern(name)

    def without_column(self, columns: Iterable[TableColumn]) -> list[str]:
        """Return the subscriptions' attributes that no column can hold."""
        return _not_held(self.attributes, [column for column in columns if column.name not in self.drop])

    def check_keys(self, columns: Collection[TableColumn] | None) -> None:
        """Raise `CallerError` if a table has no usable column for `key`, `order_by` or `at_us`."""
        usable = [one for one in columns or () if one.name not in self.drop and not one.is_binary]
        for option, name in self._keys if columns else ():
            if len(_not_held(_spellings(name), usable)) == len(_spellings(name)):
                names = ", ".join(dict.fromkeys(one.name for one in usable))
                raise CallerError(
                    f"`{option}` names {name!r}, which is not among the usable columns: {names}",
                    remedy="Name one of them, in the same case. It cannot be binary, or be in `drop`.",
                )

    def not_droppable(self, columns: Collection[TableColumn]) -> list[str]:
        """Return the names in `drop` that are neither a column nor inside one."""
        return [
            name
            for name in sorted(self.drop - {self.event_id})
            if _not_held({name}, [column for column in columns if column.name in prefixes_of(name)])
        ]


def key_names(settings: QueueSettings) -> list[str]:
    """Return the attributes of the key."""
    return [settings.key] if isinstance(settings.key, str) else list(settings.key or ())


def _spellings(key: str) -> set[str]:
    """``a[0]`` may be the name of a column, or a path into the column ``a``."""
    return {key, name_of(path_of(key))}


def _not_held(names: Iterable[str], columns: Iterable[TableColumn]) -> list[str]:
    paths = {path for column in columns for path in column.paths}
    held = {prefix for path in paths for prefix in prefixes_of(path)}
    return sorted(
        name for name in set(names) - held if not any(f"{one}." in paths for one in prefixes_of(name))
    )


class _Names:
    """Names of attributes."""

    def __init__(self, names: Iterable[str]) -> None:
        self._names = frozenset(names)
        self._above = {prefix for name in self._names for prefix in prefixes_of(name)}

    def concern(self, column: str) -> bool:
        """Return whether one of them is the column, or is inside or around it."""
        return column in self._above or not self._names.isdisjoint(prefixes_of(column))


def prefixes_of(name: str) -> Iterator[str]:
    """Yield ``a``, ``a.b`` and ``a.b.c`` for ``a.b.c``."""
    yield from (name[:at] for at, character in enumerate(name) if character == ".")
    yield name
