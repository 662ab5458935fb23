"""The option `drop`, for members of JSON events and for fields inside a table's columns."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.language.documents import repair_json
from pubsub_cluster.pipeline.matching.events import documents_of
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, Payload, payload_from_documents

_Level = dict[str, msgspec.Raw] | list[msgspec.Raw]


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
