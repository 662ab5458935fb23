"""Text is UTF-8, unless a byte order mark or the option ``encoding`` says otherwise. Nothing is guessed."""

import codecs
import re
from collections.abc import Iterable, Iterator

from pubsub_cluster.base.errors import EventError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    ((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE), "utf-32"),
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), "utf-16"),
)
is_unmarked_utf16 = re.compile(rb"(?:[\t-~]\0){3}|(?:\0[\t-~]){3}").match
"""Such text is valid UTF-8 too, so decoding does not refuse it."""

# Unlike ``surrogateescape``, this also takes the bytes below 128 that a multibyte encoding may refuse.
_KEEP_INVALID = "pubsub_cluster.keep_invalid"
codecs.register_error(_KEEP_INVALID, lambda error: ("\udcff", error.end))


def encoding_of(start: bytes, given: str | None = None) -> str:
    """Return the Python codec for a file that begins with `start`."""
    return next((name for marks, name in _MARKS if start.startswith(marks)), given or "utf-8")


def decode_text(data: bytes) -> str:
    """Decode a whole configuration file or message. Raises `UnicodeDecodeError`."""
    return data.decode(encoding_of(data)).removeprefix("\ufeff")


def to_utf8(chunks: Iterable[bytes], encoding: str) -> Iterator[bytes]:
    """Convert chunks. Invalid bytes stay invalid, so that only their own record has to be refused."""
    try:
        for text in codecs.iterdecode(chunks, encoding, _KEEP_INVALID):
            yield text.encode(errors="surrogateescape")
    except UnicodeError as error:
        raise EventError(f"the file is not {encoding}: {error}", remedy="Check --encoding.") from None


def invalid_line(text: bytes) -> int | None:
    """Return the index of the first line that is not UTF-8, if there is one."""
    try:
        if not text.isascii():
            text.decode()
    except UnicodeDecodeError as error:
        return text.count(b"\n", 0, error.start)
    return None
