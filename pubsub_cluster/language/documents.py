"""The plain decoders of one event document, JSON or MessagePack.

They define what a document means; the compiled scanner (`workers.events.scanner`) must agree with them. They
add three things to msgspec: a lone surrogate reads as U+FFFD, the ``NaN`` of Python's `json.dumps` reads as
null, and MessagePack carries integers of any size.

The decoder is msgspec, because orjson silently turns 2^64 into a float, and the standard library is slow and
accepts ``1e400``.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from pubsub_cluster.base.limits import INT64_MIN

WIDE_INTEGER_EXTENSION = 1
"""MessagePack extension type of an integer beyond 64 bits, written in ASCII decimal."""

_NON_FINITE = re.compile(rb"\+?(nan|inf(?:inity)?)\b", re.IGNORECASE)
_STRING_OR_NAN = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|(NaN)', re.DOTALL)
_SURROGATE_START = re.compile(rb"\\u[dD][89a-fA-F]")
# Escaped backslashes and whole pairs are matched too, so that no match starts inside one.
_SURROGATE = re.compile(
    rb"\\\\|\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|(\\u[dD][89a-fA-F][0-9a-fA-F]{2})"
)


def repair_text(text: str) -> str:
    """Return `text` as it reads after a round trip through JSON: lone surrogates become U+FFFD."""
    return (
        text if text.isascii() else text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")
    )


def repair_json(document: bytes) -> bytes:
    """Return a JSON document with each escaped lone surrogate replaced by U+FFFD, and NaN by null."""
    if b"NaN" in document:
        document = _STRING_OR_NAN.sub(lambda found: b"null" if found[1] else found[0], document)
    if _SURROGATE_START.search(document) is None:
        return document
    return _SURROGATE.sub(lambda found: rb"\ufffd" if found[1] else found[0], document)


def decode_json(document: bytes | memoryview) -> Any:
    """Decode a JSON document; integers are exact at any size."""
    try:
        return msgspec.json.decode(document)
    except msgspec.DecodeError:
        return msgspec.json.decode(repair_json(bytes(document)))


def non_finite_remedy(document: bytes | memoryview, error: Exception) -> str | None:
    """Return advice if decoding has failed at a word such as ``nan`` or ``Infinity``."""
    place = re.search(r"\(byte (\d+)\)$", str(error))
    # The decoder takes ``nan`` for the start of ``null``, and fails after that word's length.
    starts = () if place is None else (int(place[1]), max(int(place[1]) - len("null"), 0))
    if not (word := next(filter(None, (_NON_FINITE.match(document, at) for at in starts)), None)):
        return None
    return (
        f"JSON has no {word[1].decode()}: write null, or leave the field out. "
        "Python's json.dumps writes it unless allow_nan=False."
    )


def split_json_array(document: bytes) -> list[msgspec.Raw]:
    """Return the elements of a JSON array without decoding them."""
    try:
        return msgspec.json.decode(document, type=list[msgspec.Raw])
    except msgspec.DecodeError:
        return msgspec.json.decode(repair_json(document), type=list[msgspec.Raw])


def packable(value: Any) -> Any:
    """Return `value` with its lone surrogates and wide integers in forms that MessagePack can carry."""
    if isinstance(value, str):
        return repair_text(value)
    if isinstance(value, int) and not INT64_MIN <= value < 2**64:
        return msgspec.msgpack.Ext(WIDE_INTEGER_EXTENSION, b"%d" % value)
    if isinstance(value, dict):
        return {repair_key(key): packable(inner) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        return list(map(packable, value))
    return value


def repair_key(key: Any) -> Any:
    """Apply `repair_text` to a key that is a string; other keys are refused later."""
    return repair_text(key) if isinstance(key, str) else key


def decode_extension(code: int, data: memoryview) -> Any:
    """Decode a wide integer, and keep any other extension, such as a cell."""
    if code != WIDE_INTEGER_EXTENSION:
        return msgspec.msgpack.Ext(code, bytes(data))
    return msgspec.json.decode(data, type=int)


DECODERS: Mapping[str, Callable[[bytes | memoryview], Any]] = {
    "json": decode_json,
    "msgpack": msgspec.msgpack.Decoder(ext_hook=decode_extension).decode,
}
"""By payload format."""
