"""Copies the rows of a SQLite file to a new one, while a writer goes on changing them.

Temporary triggers on the writer's connection list the keys of the rows that it changes. So the tables can be
copied in short transactions, which let the writer's checkpoints proceed, and the listed rows again later.
Rows never pass through Python, which would wait for the GIL after each.
"""

import sqlite3
from bisect import bisect_left
from collections.abc import Iterator
from itertools import accumulate
from typing import Any, NamedTuple, TypeAlias

import msgspec

SOURCE = "source"
"""The name under which a connection to the copy must attach the original."""
Changes: TypeAlias = list[tuple[str, str]]
"""Tables, each with a JSON array of keys."""
_FIRST_ROWS = 16  # of a table, whose rows may be large
_OLDEST = "FROM temp.changed ORDER BY rowid LIMIT ?"
_decode_sizes = msgspec.json.Decoder(list[int]).decode


class _Table(NamedTuple):
    """Its columns and its primary key, quoted. Without a declared key, both include ``rowid``."""

    columns: list[str]
    key: list[str]


class LiveCopy:
    """The definition of the file that `writer` has open. Each method raises one of `SQLITE_ERRORS`."""

    def __init__(self, writer: sqlite3.Connection) -> None:
        query = "SELECT type, name, sql FROM sqlite_master WHERE sql NOT NULL AND name NOT GLOB 'sqlite_*'"
        self._schema_version = pragma(writer, "schema_version")
        self._auto_vacuum = pragma(writer, "auto_vacuum")
        self._definitions: list[tuple[str, str, str]] = writer.execute(query).fetchall()
        self._tables = {name: _table(writer, name) for kind, name, _ in self._definitions if kind == "table"}

    # ---- with the writer's connection ----------------------------------------------------------

    def follow(self, writer: sqlite3.Connection) -> None:
        """Begin to list the changes. Call `unfollow` afterwards, or close the connection."""
        writer.execute("PRAGMA temp_store = MEMORY")
        # No constraint: a statement's ON CONFLICT also applies within its triggers.
        writer.execute("CREATE TEMP TABLE changed (name, key)")
        for name, table in self._tables.items():
            for change, rows in (("INSERT", ["NEW"]), ("DELETE", ["OLD"]), ("UPDATE", ["OLD", "NEW"])):
                keys = [", ".join([f"{row}.{column}" for column in table.key]) for row in rows]
                values = ", ".join([f"('{name}', json_array({key}))" for key in keys])
                writer.execute(
                    f"CREATE TEMP TRIGGER {change}_{name} AFTER {change} ON main.{name} "
                    f"BEGIN INSERT INTO changed VALUES {values}; END"
                )

    @staticmethod
    def unfollow(writer: sqlite3.Connection) -> None:
        """Undo `follow`."""
        writer.execute("PRAGMA temp_store = DEFAULT")  # a change of this deletes all that is temporary

    def change_count(self, writer: sqlite3.Connection) -> int:
        """Return how many changes are listed."""
        if pragma(writer, "schema_version") != self._schema_version:
            raise sqlite3.OperationalError("its tables were replaced meanwhile")
        return int(writer.execute("SELECT count(*) FROM temp.changed").fetchone()[0])

    @staticmethod
    def take_changes(writer: sqlite3.Connection, count_max: int) -> Changes:
        """Remove the oldest changes from the list, and return them."""
        query = f"SELECT name, '[' || group_concat(key) || ']' FROM (SELECT * {_OLDEST}) GROUP BY name"
        with writer:
            changes = writer.execute(query, (count_max,)).fetchall()
            writer.execute(f"DELETE FROM temp.changed WHERE rowid IN (SELECT rowid {_OLDEST})", (count_max,))
        return changes

    # ---- with a connection to the copy ---------------------------------------------------------

    def create_tables(self, copy: sqlite3.Connection) -> None:
        """Begin an empty file."""
        copy.execute(f"PRAGMA main.auto_vacuum = {self._auto_vacuum}")
        self._define(copy, are_tables=True)

    def create_indexes(self, copy: sqlite3.Connection) -> None:
        """Call this after the tables are copied. Until then, each row would rewrite a page of an index."""
        self._define(copy, are_tables=False)

    def _define(self, copy: sqlite3.Connection, are_tables: bool) -> None:
        for kind, _, definition in self._definitions:
            if (kind == "table") == are_tables:
                copy.execute(definition)

    def tables(self) -> Iterator[TableCopy]:
        """Yield what copies each table; use them after `follow`."""
        return (TableCopy(name, table) for name, table in self._tables.items())

    def apply(self, copy: sqlite3.Connection, changes: Changes) -> None:
        """Make the rows with some keys as they are in the original now."""
        with copy:
            for name, keys in changes:
                table = self._tables[name]
                parts = ", ".join([f"json_extract(value, '$[{at}]')" for at in range(len(table.key))])
                is_listed = f"({', '.join(table.key)}) IN (SELECT {parts} FROM json_each(?))"
                copy.execute(f"DELETE FROM main.{name} WHERE {is_listed}", (keys,))
                copy.execute(_insert(name, table, f"WHERE {is_listed}"), (keys,))


class TableCopy:
    """Copies a table in the order of its key, up to what was its last key at the first step."""

    def __init__(self, name: str, table: _Table) -> None:
        self._name, self._table = name, table
        self._last: tuple[Any, ...] | None = None
        self._row_count = _FIRST_ROWS

    def step(self, copy: sqlite3.Connection, size_bytes_max: int, row_count_max: int) -> bool:
        """Copy the next rows, up to the one that reaches a limit; return False if there were none."""
        self._last = self._last or self._last_key(copy, SOURCE)
        if self._last is None:
            return False
        key, marks = ", ".join(self._table.key), ", ".join("?" * len(self._last))
        copied = self._last_key(copy, "main") or ()
        after = f"AND ({key}) > ({marks})" if copied else ""
        clause = f"WHERE ({key}) <= ({marks}) {after} ORDER BY {key} LIMIT ?"
        size = " + ".join([f"ifnull(length({column}), 0)" for column in self._table.columns])
        (sizes,) = copy.execute(
            f"SELECT json_group_array(size) FROM (SELECT {size} AS size FROM {SOURCE}.{self._name} {clause})",
            (*self._last, *copied, min(self._row_count, row_count_max)),
        ).fetchone()
        ends = list(accumulate(_decode_sizes(sizes)))
        count = min(bisect_left(ends, size_bytes_max) + 1, len(ends))
        self._row_count = 2 * count  # measuring many more than fit would read their pages again and again
        with copy:
            copy.execute(_insert(self._name, self._table, clause), (*self._last, *copied, count))
        return count > 0

    def _last_key(self, copy: sqlite3.Connection, schema: str) -> tuple[Any, ...] | None:
        key = self._table.key
        order = ", ".join([f"{column} DESC" for column in key])
        query = f"SELECT {', '.join(key)} FROM {schema}.{self._name} ORDER BY {order} LIMIT 1"
        return next(iter(copy.execute(query).fetchall()), None)


def pragma(connection: sqlite3.Connection, name: str) -> int:
    """Return a numeric setting or property of a connection's file."""
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])


def _table(connection: sqlite3.Connection, name: str) -> _Table:
    found = connection.execute("SELECT name, pk FROM pragma_table_info(?)", (name,)).fetchall()
    columns = [f'"{column}"' for column, _ in found]
    key = [f'"{column}"' for column, place in sorted(found, key=lambda one: one[1]) if place]
    return _Table(columns, key) if key else _Table(["rowid", *columns], ["rowid"])


def _insert(name: str, table: _Table, clause: str) -> str:
    columns = ", ".join(table.columns)
    return f"INSERT INTO main.{name} ({columns}) SELECT {columns} FROM {SOURCE}.{name} {clause}"
