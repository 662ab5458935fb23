"""Splits a bulk body into its items lazily: a list of millions of tiny items is far larger than the body."""

import io
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.language.documents import repair_json
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, json_bytes
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers.rules.collections import items_of

BLOCK_BYTES = 1 << 18
_SPACE = b" \t\r\n"
_DEPTH_STEP = np.zeros(256, np.int8)
_DEPTH_STEP[list(b"[{")], _DEPTH_STEP[list(b"]}")] = 1, -1


def documents_of(body: bytes, malformed_status: int) -> Iterator[bytes]:
    """Return the elements of an array, one document or all lines, without decoding them.

    Raises `CallerError` with the given status for an array that is not well formed.
    """
    body = json_bytes(body)
    is_array = body.lstrip().startswith(b"[")
    try:
        msgspec.json.decode(repair_json(body), type=msgspec.Raw)  # validates, and builds nothing
    except DECODE_ERRORS as error:
        if is_array:
            raise CallerError(
                "the JSON array is not well formed",
                seen=str(error),
                remedy="Send one item per line, so that only the invalid lines are refused.",
                status=malformed_status,
            ) from None
        return io.BytesIO(body)
    return _elements(body) if is_array else iter([body.strip(_SPACE)])


def subscriptions_of(
    body: bytes,
    owner: str | None,
    dialect: str | None,
    size_bytes_max: int,
    on_note: Callable[[str], None],
    as_it_is: bool = True,
) -> Iterator[tuple[bytes, dict[str, Any] | PubSubError | None]]:
    """Yield each document with its item, its error or None. A template or list of rules yields each rule."""
    collections: list[dict[str, Any]] = []
    for document in documents_of(body, malformed_status=400):
        found: dict[str, Any] | PubSubError | None
        try:
            check_limit(
                "batch_size_bytes_max", len(document), size_bytes_max, "bytes in an item", "Split it."
            )
            found = read_item(document, owner, as_it_is, dialect, on_note, on_collection=collections.append)
        except PubSubError as error:
            found = error
        if collections:
            yield from ((document, each) for each in items_of(collections.pop(), owner, on_note))
        else:
            yield document, found


def _elements(array: bytes) -> Iterator[bytes]:
    start = array.index(b"[") + 1
    for comma in _outer_commas(array):
        yield array[start:comma].strip(_SPACE)
        start = comma + 1
    if last := array[start : array.rindex(b"]")].strip(_SPACE):
        yield last


def _outer_commas(array: bytes) -> Iterator[int]:
    """Yield the offsets of the commas between the elements of a well-formed array."""
    # Without these two escapes, every quote opens or closes a string.
    data = np.frombuffer(array.replace(b"\\\\", b"__").replace(b'\\"', b"__"), np.uint8)
    depth, is_quoted = 0, False
    for first in range(0, len(data), BLOCK_BYTES):
        block = data[first : first + BLOCK_BYTES]
        outside = np.logical_xor.accumulate(block == ord('"')) == is_quoted
        depths = depth + np.cumsum(_DEPTH_STEP[block] * outside, dtype=np.int32)
        yield from (first + np.flatnonzero((block == ord(",")) & outside & (depths == 1))).tolist()
        depth, is_quoted = int(depths[-1]), not outside[-1]
