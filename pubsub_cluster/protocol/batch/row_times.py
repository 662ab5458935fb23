"""Gives the time columns of a frame that travels as rows the meaning that they have in a flat frame.

The rows hold microseconds since the epoch, and ``header["times"]`` maps those members to their kind. What
they stand for depends on the schema, which the publisher does not need to know.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.values import is_wide
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, Buffer, payload_from_documents

_decode_members = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode
_decode_integer = msgspec.msgpack.Decoder(int).decode


def with_times(header: Mapping[str, Any], buffers: Sequence[Buffer], schema: Schema) -> Sequence[Buffer]:
    """Return the buffers of a checked payload of rows, with its times as they are matched."""
    if "times" not in header:
        return buffers
    kinds = {name: kind for name, kind in header["times"].items() if _needs_text(schema.get(name))}
    if not kinds:
        return buffers
    data, offsets = memoryview(buffers[1]).cast("B"), np.frombuffer(buffers[0], "<i8").tolist()
    rows: list[Any] = [data[start:stop] for start, stop in pairwise(offsets)]
    columns: dict[str, dict[int, int]] = {name: {} for name in kinds}
    for at, document in enumerate(rows):
        with suppress(*DECODE_ERRORS):  # a malformed row is left for the decoder to refuse
            rows[at] = row = _decode_members(document)
            for name in row.keys() & kinds.keys():
                if not is_wide(value := _decode_integer(row[name])):
                    columns[name][at] = value
    for name, values in columns.items():
        texts = iso_texts(np.array(list(values.values()), np.int64), kinds[name])
        for at, text in zip(values, texts, strict=True):
            rows[at][name] = text
    documents = [msgspec.msgpack.encode(row) if type(row) is dict else bytes(row) for row in rows]
    return payload_from_documents("msgpack", documents).buffers


def _needs_text(declared: Attribute | None) -> bool:
    return declared is None or declared.domain is DomainKind.STRING or bool(declared.unit or declared.zone)
