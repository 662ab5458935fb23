"""Reads JSON documents in a Python worker: a column of them, or the lines of NDJSON files."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any

import msgspec
import pyarrow as pa

from pubsub_cluster.language.documents import decode_json, repair_json
from pubsub_cluster.pipeline.io.batches import by_file, partition_values
from pubsub_cluster.pipeline.io.dates import field_reader
from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.events import ID, Events, documents_of, json_payload, kept_in
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, payload_from_documents
from pubsub_cluster.readers.options import ReadOptions


def read_documents(batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
    """Yield the events of batches with the columns `ID` and `LINE`."""
    for batch in batches:
        yield Events(json_payload(batch.column(LINE)), batch.column(ID), kept=kept_in(batch))


@dataclasses.dataclass(frozen=True)
class NdjsonReader:
    """Turns lines into events. Blank lines are skipped, and partition columns become members.

    Attributes
    ----------
    event_id : str or None
        The member with the id, which is read as text. With None, the column `ID` has the ids.
    lower_names : bool
        Look for that member among the names in lower case.
    """

    event_id: str | None
    lower_names: bool = False

    def __call__(self, batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
        """Yield events. The engine reports malformed lines."""
        for file, batch in by_file(batches):
            lines = batch.column(LINE).to_pylist()
            kept = [at for at, line in enumerate(lines) if line and not line.isspace()]
            if not kept:
                continue
            lines = with_members([lines[at] for at in kept], partition_values(batch))
            yield self.events(lines, batch.column(ID).take(kept) if self.event_id is None else None, file)

    def events(self, lines: list[bytes], numbers: pa.Array, file: str | None) -> Events:
        """Return lines as events; `numbers` are their ids if there is no id member."""
        name = self.event_id
        named = (
            map(field_reader(ReadOptions(lower_names=True)).converted, lines) if self.lower_names else lines
        )
        ids = numbers if name is None else pa.array(list(map(_id_reader(name), named)), pa.string())
        return Events(payload_from_documents("json", lines), ids, file)


def converted(events: Events, options: ReadOptions) -> Events:
    """Apply date formats and `lower_names` to JSON events."""
    lines = list(map(field_reader(options).converted, documents_of(events.payload)))
    return events._replace(payload=payload_from_documents("json", lines))


def with_members(lines: list[bytes], members: dict[str, Any]) -> list[bytes]:
    """Append members to JSON objects without parsing them; a malformed line stays malformed."""
    if not members:
        return lines
    tail = msgspec.json.encode(members)[1:]

    def extended(line: bytes) -> bytes:
        text = line.strip()
        if not text.endswith(b"}"):
            return line
        head = text[:-1].rstrip()
        return head + (tail if head == b"{" else b"," + tail)

    return list(map(extended, lines))


def members_as_text(lines: list[bytes], names: Collection[str]) -> dict[str, pa.Array]:
    """Return a column for each member: a string as it is, and any other value as JSON."""

    def text(value: Any) -> bytes | None:
        if isinstance(value, str):
            return value.encode(errors="replace")
        return None if value is None else msgspec.json.encode(value)

    values = [_decoded(line, decode_json) for line in lines] if names else []
    return {name: pa.array([text(_member(one, name)) for one in values], pa.string()) for name in names}


def _member(value: Any, name: str) -> Any:
    """Return the value at a dotted path, or None. A member's name may have dots; an array gives a list."""
    if isinstance(value, list):
        return [found for one in value if (found := _member(one, name)) is not None] or None
    if not isinstance(value, dict):
        return None
    if name in value:
        return value[name]
    for at, character in enumerate(name):
        if character == "." and (found := _member(value.get(name[:at]), name[at + 1 :])) is not None:
            return found
    return None


@functools.cache
def _id_reader(name: str) -> Callable[[bytes], str | None]:
    """Return a function that finds a line's id: a member, or a dotted path to one."""

    def shown(value: Any) -> str | None:
        return str(value) if type(value) in (str, int) else None

    def by_path(line: bytes) -> str | None:
        return shown(_member(_decoded(line, decode_json), name))

    if not name.replace("-", "_").isidentifier():
        return by_path
    # A struct of one field lets the decoder skip all other members.
    decode = msgspec.json.Decoder(msgspec.defstruct("Id", [("id", Any, None)], rename={"id": name})).decode
    return lambda line: shown(getattr(_decoded(line, decode), "id", None))


def _decoded(line: bytes, decode: Callable[[bytes], Any]) -> Any:
    try:
        try:
            return decode(line)
        except msgspec.DecodeError:
            return decode(repair_json(line))
    except DECODE_ERRORS:
        return None
