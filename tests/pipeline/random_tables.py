"""Seeded nested, partitioned tables whose columns change from file to file, with their events."""

import json
from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from urllib.parse import quote

import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.syntax.written import confirm

# Each leaf has the types that a file may store it in, and pairs of a stored value and its JSON meaning.
LEAVES: dict[str, tuple[list[Any], list[tuple[Any, Any]]]] = {
    "integer": ([pa.int64(), pa.int64(), pa.int32()], [(n, n) for n in (-1, 0, 7)]),
    "float": ([pa.float64(), pa.float32()], [(x, x) for x in (0.5, 7.0, -2.25)]),
    "text": ([pa.string(), pa.large_string()], [(t, t) for t in ("", "thick fog", "Köln", "7")]),
    "boolean": ([pa.bool_()], [(True, True), (False, False)]),
    "decimal": ([pa.decimal128(30, 2)], [(Decimal(2**53 + 1), 2**53 + 1), (Decimal("0.07"), 0.07)]),
    "date": ([pa.date32()], [(date(2026, 1, 2), "2026-01-02"), (date(1969, 12, 31), "1969-12-31")]),
    "instant": (
        [pa.timestamp("us", "UTC")],
        [(datetime(9999, 12, 31, tzinfo=UTC), "9999-12-31T00:00:00Z"),
         (datetime(2026, 1, 2, 3, 4, 5, 6, UTC), "2026-01-02T03:04:05.000006Z")],
    ),
}  # fmt: skip
PARTITIONS: dict[str, list[Any]] = {"country": ["DE", "a b/c:d+%", None], "month": [1, 12]}
FILES, ROWS, COLUMNS, SUBSCRIPTIONS = 4, 12, 7, 40


class Shape(NamedTuple):
    kind: str
    children: dict[str, Shape]


class File(NamedTuple):
    partition: dict[str, Any]
    table: pa.Table
    events: list[dict[str, Any]]

    def whole_table(self) -> pa.Table:
        table = self.table
        for name, value in self.partition.items():
            table = table.append_column(name, pa.array([value] * len(table)))
        return table


class RandomTable:
    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self._shape = Shape(
            "struct", {("c%d", "c.%d", "_c%d")[n % 3] % n: self._draw_shape(3) for n in range(COLUMNS)}
        )
        self.files = [self._draw_file(number) for number in range(FILES)]
        self.events = [event | _present(file.partition) for file in self.files for event in file.events]
        self.subscriptions = [
            {"id": f"s{n}", "expr": one} for n, one in enumerate(self._draw_expressions(seed))
        ]

    def expected(self) -> list[tuple[int, str]]:
        naive = NaiveMatcher()
        for one in self.subscriptions:
            naive.subscribe(one["id"], expression_from_json(one["expr"]))
        return sorted((event["event_id"], name) for event in self.events for name in naive.match(event))

    def write(self, root: Path, form: str) -> list[str]:
        paths = []
        for number, (partition, table, events) in enumerate(self.files):
            texts = {
                name: "__HIVE_DEFAULT_PARTITION__" if one is None else str(one)
                for name, one in partition.items()
            }
            folder = root.joinpath(*(f"{name}={quote(text, safe=' +')}" for name, text in texts.items()))
            folder.mkdir(parents=True, exist_ok=True)
            path = folder / f"part [{number}].{form}"
            if form == "ndjson":
                path.write_text("\n\n".join(map(json.dumps, events)))
            else:
                pq.write_table(table, path, row_group_size=5, use_deprecated_int96_timestamps=number % 2 == 1)
            paths.append(str(path))
        return paths

    def _draw_shape(self, depth: int) -> Shape:
        is_nested = depth and self._random.random() < 0.55
        kind = self._random.choice(["struct", "list", "map"] if is_nested else list(LEAVES))
        names = {"struct": "abc", "list": "v", "map": "v"}.get(kind, "")
        return Shape(kind, {name: self._draw_shape(depth - 1) for name in names})

    def _draw_type(self, shape: Shape) -> pa.DataType:
        if shape.kind in LEAVES:
            return self._random.choice(LEAVES[shape.kind][0])
        inner = {name: self._draw_type(child) for name, child in shape.children.items()}
        if shape.kind == "struct":
            return pa.struct(self._random.sample(list(inner.items()), len(inner) - self._random.randrange(2)))
        return pa.list_(inner["v"]) if shape.kind == "list" else pa.map_(pa.string(), inner["v"])

    def _draw_value(self, shape: Shape, kind: pa.DataType) -> tuple[Any, Any]:
        if shape is not self._shape and self._random.random() < 0.15:
            return None, None
        if shape.kind in LEAVES:
            return self._random.choice(LEAVES[shape.kind][1])
        if shape.kind == "struct":
            pairs = {field.name: self._draw_value(shape.children[field.name], field.type) for field in kind}
        else:
            item = kind.value_type if shape.kind == "list" else kind.item_type
            keys = self._random.sample(["k", "x.y", "z"], self._random.randrange(3))
            pairs = {key: self._draw_value(shape.children["v"], item) for key in keys}
        stored, meant = ({key: pair[side] for key, pair in pairs.items()} for side in (0, 1))
        if shape.kind == "list":
            return list(stored.values()), list(meant.values())
        return (stored, _present(meant)) if shape.kind == "struct" else (list(stored.items()), meant)

    def _draw_file(self, number: int) -> File:
        kind = self._draw_type(self._shape)
        rows = {number * ROWS + at: self._draw_value(self._shape, kind) for at in range(ROWS)}
        table = pa.Table.from_pylist([stored for stored, _ in rows.values()], pa.schema(kind))
        return File(
            {name: self._random.choice(values) for name, values in PARTITIONS.items()},
            table.append_column("event_id", pa.array(list(rows))),
            [meant | {"event_id": at} for at, (_, meant) in rows.items()],
        )

    def _draw_expressions(self, seed: int) -> Iterator[Any]:
        unused = tuple(self._random.sample(list(self._shape.children), 2))  # so that something is pruned
        flat = [pair for event in self.events for pair in flatten_event(event).items()]
        used = [(name, values) for name, values in flat if not name.startswith(unused)]

        def atom() -> Any:
            name, values = self._random.choice(used)
            value = self._random.choice(values)
            operators = ["=", "=", "!="] + ([] if isinstance(value, bool) else ["<", ">="])
            found = confirm({"attr": name, "op": self._random.choice(operators), "value": value})
            return {"not": found} if self._random.random() < 0.2 else found

        for number in range(SUBSCRIPTIONS):
            yield atom() if number % 2 else {self._random.choice(["and", "or"]): [atom(), atom()]}
        for name, _ in self._random.sample(used, 3):
            top = next((column for column in self._shape.children if name.startswith(column)), name)
            inner = f"`{name[len(top) + 1 :]}`" if name != top else "@"
            for text in (
                f"`{name}` IS JSON NULL",
                f"`{top}` IS OBJECT",
                f"`{top}`[1] IS PRESENT",
                f"ALL `{top}` ({inner} EXISTS)",
            ):
                yield expression_to_json(parse_text(text))
        if seed % 2:
            yield expression_to_json(parse_text('ANY ATTRIBUTE CONTAINS "fog"'))


def _present(members: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in members.items() if value is not None}
