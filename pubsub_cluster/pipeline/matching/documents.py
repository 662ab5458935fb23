"""Reads JSON documents in a Python worker, and applies the options `envelope` and `drop` to them."""

import dataclasses
import functools
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa

from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.language.documents import decode_json, repair_json
from pubsub_cluster.pipeline.io.batches import by_file, partition_values
from pubsub_cluster.pipeline.io.dates import field_reader
from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.events import ID, Events, documents_of, json_payload, kept_in
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, Payload, payload_from_documents
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.protocol.envelopes import unopened_warning
from pubsub_cluster.readers.envelopes.files import LOOKED_AT_LINES
from pubsub_cluster.readers.envelopes.table import Entry, Opener, envelope_of
from pubsub_cluster.readers.options import ReadOptions

_Level = dict[str, msgspec.Raw] | list[msgspec.Raw]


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


def note_unopened(events: Events, notes: set[str]) -> None:
    """Add a warning to `notes` if one of the first events is an envelope."""
    if events.payload.header["format"] == "json":
        head = slice_payload(events.payload, 0, min(len(events.ids), LOOKED_AT_LINES))
        if found := next(filter(None, map(envelope_of, documents_of(head))), None):
            notes.add(unopened_warning(found, "the option envelope (--envelope) with "))


def opened(events: Events, envelope: str, rejects: Rejects, notes: set[str]) -> Events:
    """Replace each envelope by its events, which share its id and its kept columns."""
    texts: list[bytes] = []
    sources: list[int] = []
    entries: list[int] = []

    def reject(at: int, error: PubSubError) -> None:
        rejects.add_events(events.file, {at: error}, events.ids)

    for at, document in enumerate(documents_of(events.payload)):
        opener = Opener(envelope)
        try:
            found = opener.entries(document)
        except LimitError as error:
            reject(at, error)
            continue
        notes.update(opener.notes)
        for number, entry in enumerate([Entry(document)] if found is None else found):
            if entry.error is None:
                texts.append(entry.text)
                sources.append(at)
                entries.append(number)
            else:
                reject(at, entry.error)
    indices = pa.array(sources, pa.int64())
    return events._replace(
        payload=payload_from_documents("json", texts),
        ids=events.ids.take(indices),
        kept={name: values.take(indices) for name, values in events.kept.items()},
        entries=pa.array(entries, pa.int32()),
    )


class _Codec(NamedTuple):
    """Decodes one level of a document, so that the values that stay are copied byte for byte."""

    decode: Callable[[Any], _Level]
    encode: Callable[[Any], bytes]


_decode_json = msgspec.json.Decoder(_Level).decode


def _json_level(text: Any) -> _Level:
    try:
        return _decode_json(text)
    except msgspec.DecodeError:
        return _decode_json(repair_json(bytes(text)))


_CODECS = {
    "json": _Codec(_json_level, msgspec.json.encode),
    "msgpack": _Codec(msgspec.msgpack.Decoder(_Level).decode, msgspec.msgpack.encode),
}


def without_members(payload: Payload, names: Collection[str]) -> Payload:
    """Remove members, or dotted paths to them, from each event. A malformed event stays as it is."""
    form = payload.header["format"]
    if not names or form == "columns":  # flat columns are dropped by not reading them
        return payload
    # Decoding is slow, and often there is nothing to remove. Only an escape can hide a name from this search.
    data = bytes(payload.buffers[1])
    if b"\\" not in data and not any(
        name.rpartition(".")[2].encode(errors="ignore") in data for name in names
    ):
        return payload
    codec, paths = _CODECS[form], frozenset(names)
    above = {name[:at] for name in paths for at, character in enumerate(name) if character == "."}

    def pruned(document: Any, prefix: str) -> Any:
        try:
            level = codec.decode(document)
            if isinstance(level, list):
                return [pruned(item, prefix) for item in level]
            return {
                key: pruned(value, f"{prefix}{key}.") if prefix + key in above else value
                for key, value in level.items()
                if prefix + key not in paths
            }
        except DECODE_ERRORS:  # a scalar, or something that the engine refuses
            return msgspec.Raw(document)

    documents = [codec.encode(pruned(document, "")) for document in documents_of(payload)]
    return payload._replace(buffers=payload_from_documents(form, documents).buffers)
