"""The rows that all sources of rules become, and how lines and stored rules are made into them.

An unparsable line becomes a row carrying its error and is rejected like any other invalid row. A line without
an id gets a digest of its bytes as id, so the second of two identical lines is rejected as a duplicate.
"""

import hashlib
from collections.abc import Iterable
from typing import Any, NamedTuple, TypeAlias

import msgspec
import pyarrow as pa

from pubsub_cluster.base.errors import ExpressionError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.dialects.search_box import translate_search
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.record import SubscriptionRecord, record_of, standard_item
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.protocol.subscription_lines import DIGEST_BYTES, read_item
from pubsub_cluster.readers import BadLine
from pubsub_cluster.readers.rules.queue_column import cell_of_queue, queue_of_cell
from pubsub_cluster.storage.change_groups import Change

FIELDS = {
    "id": pa.string(),
    "owner": pa.string(),
    "expr": pa.string(),
    "valid_from": pa.int64(),
    "valid_until": pa.int64(),
    "metadata": pa.string(),
    "enabled": pa.bool_(),
    "clear_when": pa.string(),
    "queue": pa.string(),
}
COLUMNS = FIELDS | {"handle": pa.int64(), "file": pa.string(), "error": pa.string(), "code": pa.string()}
"""A row, in order: the subscription, an optional handle, its source file and any parse error."""
ROW_SCHEMA = pa.schema(COLUMNS)
REMOVED_CODE = "removed"
"""The ``code`` of a row that only says that its id is gone."""
_ANY_SIZE = Limits(name_size_bytes_max=1 << 30, metadata_size_bytes_max=1 << 30)  # the build checks its own
Row: TypeAlias = dict[str, Any]
CELL_KEY = "search cell"
"""Spark passes a cell as ``{CELL_KEY: text}``, because a filter with a dialect is read as typed text."""


class Rules(NamedTuple):
    """Rules on the driver, as rows with the keys of `COLUMNS`, and what reading them remarked."""

    rows: list[Row]
    schema: Schema = EMPTY_SCHEMA
    limits: Limits = DEFAULT_LIMITS
    notes: tuple[str, ...] = ()
    bad: tuple[BadLine, ...] = ()  # each also has a row

    @property
    def has_handles(self) -> bool:
        """Whether the source has numbered the rules."""
        return any("handle" in row for row in self.rows)


def row_of_record(record: SubscriptionRecord) -> Row:
    """Return the fields by name, with the metadata, ``clear_when`` and ``queue`` as JSON text."""
    return msgspec.structs.asdict(record) | {
        "metadata": record.metadata and record.metadata.decode(),
        "clear_when": record.clear_when and record.clear_when.decode(),
        "queue": cell_of_queue(record.queue),
    }


def row_of_line(line: bytes, file: str | None = None, dialect: str | None = None) -> Row:
    """Parse a line into a row, which has the error of an invalid line and is empty for a skipped one."""
    try:
        if (item := read_item(line, None, dialect=dialect)) is None:
            return {}
        row = row_of_record(record_of(item, _ANY_SIZE))
    except PubSubError as error:
        return refused_row(line.decode(errors="replace"), file, error)
    row["owner"] = item.get("owner")  # null, so that the caller's default applies
    row["expr"] = msgspec.json.encode(item["expr"]).decode()
    if row["id"] is None:
        row["id"] = _digest(line.strip())
    return row | {"file": file}


def refused_row(text: str, file: str | None, error: PubSubError) -> Row:
    """Return the row of what could not be read, with `text` in place of an expression."""
    return {"expr": text, "file": file, "error": str(error), "code": error.code}


def rows_of_changes(changes: Iterable[Change]) -> list[Row]:
    """Return the rows that some changes subscribe."""
    return [
        {
            "id": one.subscription_id,
            "owner": one.owner,
            "expr": one.expression and one.expression.decode(),
            "valid_from": one.valid_from,
            "valid_until": one.valid_until,
            "metadata": one.metadata and one.metadata.decode(),
            "enabled": one.enabled,
            "clear_when": one.clear_when and one.clear_when.decode(),
            "queue": cell_of_queue(one.queue),
            "handle": one.handle,
        }
        for one in changes
    ]


def with_ids(rows: list[Row]) -> list[Row]:
    """Fill in the missing ids of a table. It has no order, so only the content gives a stable one."""
    for row in rows:
        if row["id"] is None:
            # Earlier releases had no such columns, and their ids must stay.
            content = {
                name: cell for name, cell in row.items() if cell or name not in ("clear_when", "queue")
            }
            row["id"] = _digest(msgspec.json.encode(content))
    return rows


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=DIGEST_BYTES).hexdigest()


def item_of_cells(
    name: str | None,
    owner: str | None,
    valid_from: int | None,
    valid_until: int | None,
    metadata: str | None,
    enabled: bool | None,
    queue: str | None,
) -> dict[str, Any]:
    """Return a subscription without its expressions, for `record_of`; raises `CallerError`."""
    item: dict[str, Any] = {"id": name} if owner is None else {"id": name, "owner": owner}
    if (valid_from, valid_until, metadata, enabled) != (None, None, None, None):  # else it is quicker
        item |= {"valid_from": valid_from, "valid_until": valid_until, "enabled": enabled}
        try:
            item["metadata"] = None if metadata is None else msgspec.json.decode(metadata)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise ExpressionError("the metadata is not JSON", seen=str(error)) from None
    if queue is not None:
        item["queue"] = queue_of_cell(queue)
    return standard_item(item)


def expression_bytes(text: str | None) -> bytes:
    """Return the stored JSON bytes of an expression given in JSON or text form."""
    if text is None:
        raise ExpressionError("the expression is missing", remedy='Give it as "expr".')
    if text.lstrip().startswith(("{", '"')):
        return text.strip().encode()
    return msgspec.json.encode(text)


def with_search_read(expression: bytes, limits: Limits) -> tuple[bytes, list[Finding]]:
    """Apply `search_of_cell` to an expression that has `CELL_KEY`; any other stays as it is."""
    if not expression.startswith(b'{"%b":' % CELL_KEY.encode()):
        return expression, []
    try:
        cell = msgspec.json.decode(expression, type=dict[str, str])[CELL_KEY]
    except DECODE_ERRORS:  # a user's cell that only starts like that; compiling refuses it
        return expression, []
    search, findings = search_of_cell(cell, limits)
    return msgspec.json.encode(search), findings


def search_of_cell(cell: str, limits: Limits) -> tuple[dict[str, Any], list[Finding]]:
    """Return the wrapped filter, and a finding if the cell looks like the JSON form but is not valid.

    A column holds typed text and the JSON form alike. Any typed text must stay a valid rule, so a cell counts
    as the JSON form only if it is a valid one.
    """
    typed = {"dialect": "search", "filter": cell}
    if not (cell.lstrip().startswith("{") and '"text"' in cell):
        return typed, []
    try:
        given = msgspec.json.decode(cell)
        translate_search(given, limits)
    except (PubSubError, UnicodeEncodeError, *DECODE_ERRORS) as error:
        message = f"this is searched for as typed text, because it is no valid search in JSON form: {error}"
        return typed, [Finding("search_as_text", message)]
    return typed | {"filter": given}, []
