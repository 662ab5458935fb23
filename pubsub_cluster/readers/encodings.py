"""Detects text encodings and converts text to UTF-8."""

from __future__ import annotations

import codecs
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from pubsub_cluster.base.errors import EventError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    ((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE), "utf-32"),
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), "utf-16"),
)
_ESCAPED_TO_CP1252 = {0xDC00 + byte: bytes([byte]).decode("cp1252", "replace") for byte in range(128, 256)}


def detect_encoding(sample: bytes) -> str:
    """Return the Python codec for a file that starts with `sample`; ``cp1252`` if it is not Unicode."""
    for marks, name in _MARKS:
        if sample.startswith(marks):
            return name
    # ASCII in UTF-16 has a zero in every other byte.
    start = sample[:512]
    even, odd = start[::2].count(0), start[1::2].count(0)
    if max(even, odd) > len(start) / 4 and min(even, odd) <= len(start) / 32:
        return "utf-16-le" if odd > even else "utf-16-be"
    try:
        codecs.getincrementaldecoder("utf-8")().decode(sample)
    except UnicodeDecodeError:
        return "cp1252"
    return "utf-8"


def decode_text(data: bytes) -> str:
    """Decode a whole configuration file. Raises `UnicodeDecodeError` unless it is Unicode."""
    encoding = detect_encoding(data)
    return data.decode("utf-8" if encoding == "cp1252" else encoding)


def to_utf8(
    chunks: Iterable[bytes], head: bytes, encoding: str | None, note: Callable[[str], None]
) -> Iterator[bytes]:
    """Convert chunks to UTF-8, calling `note` if something is guessed or replaced."""
    name = encoding or detect_encoding(head)
    if encoding is None and name in ("utf-8", "utf-8-sig", "cp1252"):
        return _mostly_utf8(chunks, note)
    return _transcoded(chunks, name, note)


def _mostly_utf8(chunks: Iterable[bytes], note: Callable[[str], None]) -> Iterator[bytes]:
    """Read invalid bytes as Windows-1252. No sample can decide this: the first accent may come last."""
    rest = b""
    for chunk in chain(chunks, [b""]):
        data, used = rest + chunk, len(rest) + len(chunk)
        try:
            if not data.isascii():
                _, used = codecs.utf_8_decode(data, "strict", not chunk)
            converted = data[:used]
        except UnicodeDecodeError:
            note("bytes that are not UTF-8 were read as Windows-1252. For another encoding, use --encoding.")
            text, used = codecs.utf_8_decode(data, "surrogateescape", not chunk)
            converted = text.translate(_ESCAPED_TO_CP1252).encode()
        rest = data[used:]
        yield converted


def _transcoded(chunks: Iterable[bytes], encoding: str, note: Callable[[str], None]) -> Iterator[bytes]:
    decoder = codecs.getincrementaldecoder(encoding)("replace")
    for chunk in chain(chunks, [b""]):
        try:
            text = decoder.decode(chunk, not chunk)
        except UnicodeError as error:
            raise EventError(f"the file is not {encoding}: {error}", remedy="Check --encoding.") from None
        if "\ufffd" in text:
            note(f"some bytes are not valid {encoding} and were read as U+FFFD. Check --encoding.")
        yield text.encode(errors="replace")
