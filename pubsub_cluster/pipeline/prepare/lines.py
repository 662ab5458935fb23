"""Converts JSON lines and nested rows to a table of events, using the cluster's own validation.

JSON values are untyped, so they are checked by `language` rather than by Spark expressions. The resulting
table has a list of values per attribute.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from typing import Any

import msgspec
import pyarrow as pa
from pyspark.sql import types as T
from pyspark.sql.pandas.types import from_arrow_type

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.events import EventReader, refuse_several
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.values import nearest_float
from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.positions import HELPER_PREFIX
from pubsub_cluster.pipeline.matching.columns import ColumnPacking, unpack_columns
from pubsub_cluster.pipeline.matching.flattening import losses_of
from pubsub_cluster.pipeline.prepare.tables import PLACE, PROBLEMS, REJECTED, VALUE_SHOWN_MAX
from pubsub_cluster.protocol.batch.arrow_values import json_values

INEXACT = "is a whole number that a double cannot hold exactly"
TYPES = {
    DomainKind.INTEGER: pa.int64(), DomainKind.FLOAT: pa.float64(), DomainKind.BOOLEAN: pa.bool_(),
    DomainKind.TIMESTAMP: pa.timestamp("us", tz="UTC"),
}  # fmt: skip
LEFT_OUT = HELPER_PREFIX + "left_out"
"""Column with the undeclared attributes that a task has not met before."""
LOST = HELPER_PREFIX + "lost"
"""Column with the pairs of an attribute and a loss (`losses_of`) that a task has met so far."""

_PROBLEM_NAMES = ("column", "reason", "value")
_PROBLEM = pa.struct([(name, pa.string()) for name in _PROBLEM_NAMES])
_OUTCOME = [
    (REJECTED, pa.bool_()),
    (PROBLEMS, pa.list_(_PROBLEM)),
    (LEFT_OUT, pa.list_(pa.string())),
    (LOST, pa.list_(pa.list_(pa.string()))),
]
_LEFT_OUT_MAX = 1_000

Problem = tuple[str | None, str, str]


class LineReader:
    """Reads lines as events of a schema.

    `mapping` has new names by old ones, and names nested fields by path, such as ``payload.user``. `id_name`
    is the event id field after that; it becomes a string column. If it is mapped, an event needs it.
    """

    def __init__(
        self,
        schema: Schema,
        limits: Limits = DEFAULT_LIMITS,
        mapping: dict[str, str] | None = None,
        id_name: str | None = None,
    ) -> None:
        self._schema = schema
        self._mapping = mapping or {}
        self._id_name = id_name
        self._plain = EventReader(limits=limits)
        self._validator = EventReader(schema, limits)
        self._left_out: dict[str, None] = {}
        self._losses: set[tuple[str, str]] = set()
        self._below: dict[str, list[str]] = {}  # the attributes at or below each path of the input
        for old, new in ({name: name for name in schema.names} | self._mapping).items():
            for path in accumulate(old.split("."), "{}.{}".format):
                self._below.setdefault(path, []).append(new)

    def read(
        self, line: bytes, columns: dict[str, Any] | None = None
    ) -> tuple[dict[str, Any], list[Problem]]:
        """Return the value or list of values of each attribute in a line and `columns`, and the problems."""
        try:
            event = decode_json(line)
            flat = self._plain.flatten(event | columns if columns and isinstance(event, dict) else event)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            return {}, [(None, "the event is not valid JSON", f"{error}: {_shown_line(line)}")]
        except EventError as error:
            return {}, [(error.fields.get("attribute"), error.condition, _shown(error.seen))]
        found: dict[str, Any] = {}
        problems: list[Problem] = []
        for old, values in flat.items():
            name = self._mapping.get(old, old)
            if old == self._id_name and old not in self._mapping and old in self._mapping.values():
                continue  # another field was chosen as the id
            attribute = self._schema.get(name)
            if attribute is None:
                if name == self._id_name:
                    found[name] = str(values[0])
                elif len(self._left_out) < _LEFT_OUT_MAX:
                    self._left_out[name] = None
                continue
            try:
                if name in found:
                    raise EventError(f"attribute {name!r} has two fields mapped to it", seen=old)
                if len(values) > 1 and attribute.unique:
                    refuse_several(name, len(values))
                checked = [self._value(attribute, value) for value in values]
                found[name] = checked if len(checked) > 1 else checked[0]
            except EventError as error:
                problems.append((name, error.condition, _shown(values[0] if len(values) == 1 else values)))
        if not problems and self._id_name not in found:
            missing = [old for old, new in self._mapping.items() if new == self._id_name]
            problems = [(old, f"the event has no id in {old!r}", _shown_line(line)) for old in missing]
        if not problems:
            cells = {name: value for name, value in (columns or {}).items() if value is not None}
            for name, value in (event | cells).items():
                if name in self._below and not isinstance(value, str | int | float):
                    self._losses.update(one for one in losses_of(value, name) if one[1] in self._below)
        return ({} if problems else found), problems

    def _value(self, attribute: Attribute, value: Any) -> Any:
        canonical = self._validator.canonical(attribute, value)
        if attribute.domain in (DomainKind.INTEGER, DomainKind.TIMESTAMP):
            return canonical
        if attribute.domain is DomainKind.FLOAT:
            if nearest_float(value) != value:
                raise EventError(f"attribute {attribute.name!r} {INEXACT}")
            return float(value)
        return value

    @property
    def columns(self) -> list[tuple[str, pa.DataType]]:
        """Names and types of the columns of `table`, after the row positions."""
        kinds = {self._id_name: pa.string()} if self._id_name else {}
        kinds |= {each.name: TYPES.get(each.domain, pa.string()) for each in self._schema.attributes}
        return [*((name, pa.list_(kind)) for name, kind in kinds.items()), *_OUTCOME]

    @property
    def spark_fields(self) -> list[T.StructField]:
        """`columns` in Spark's types."""
        return [T.StructField(name, from_arrow_type(kind)) for name, kind in self.columns]

    def table(self, batch: pa.RecordBatch, where: ColumnPacking | None = None) -> pa.RecordBatch:
        """Validate the lines and packed columns of a batch, keeping positions and skipping blank lines."""
        lines = batch.column(LINE).to_pylist() if LINE in batch.schema.names else [b"{}"] * batch.num_rows
        given = {name: _listed(one) for name, one in (unpack_columns(batch, where) if where else {}).items()}
        kept = [at for at, line in enumerate(lines) if line.strip()]
        known = len(self._left_out)
        read = [self.read(lines[at].strip(), {name: one[at] for name, one in given.items()}) for at in kept]
        lost = [[name, loss] for loss, path in self._losses for name in self._below[path]]
        columns: dict[str, list[Any]] = {
            LOST: [None if at else lost for at in range(len(read))],
            REJECTED: [bool(problems) for _, problems in read],
            PROBLEMS: [problems for _, problems in read],
            LEFT_OUT: [None if at else list(self._left_out)[known:] for at in range(len(read))],
        }
        arrays = {
            name: batch.column(name).take(pa.array(kept, pa.int64()))
            for name in PLACE
            if name in batch.schema.names
        }
        for name, kind in self.columns:
            values = columns[name] if name in columns else [_as_list(found.get(name)) for found, _ in read]
            arrays[name] = pa.array(values, kind)
        return pa.RecordBatch.from_pydict(arrays)


def validate_batches(
    make_reader: Callable[[], LineReader], where: ColumnPacking, batches: Iterable[pa.RecordBatch]
) -> Iterator[pa.RecordBatch]:
    """Validate a task's batches."""
    reader = make_reader()
    return (reader.table(batch, where) for batch in batches)


def _listed(column: Any) -> Any:
    if isinstance(column, pa.Array):
        return json_values(column)
    return column if isinstance(column, list) else column.tolist()


def _as_list(value: Any) -> list[Any] | None:
    return value if value is None or isinstance(value, list) else [value]


def _shown(value: Any) -> str:
    text = value if isinstance(value, str) else msgspec.json.encode(value).decode()
    return text[:VALUE_SHOWN_MAX].encode(errors="replace").decode()


def _shown_line(line: bytes) -> str:
    return line[:VALUE_SHOWN_MAX].decode(errors="replace")
