"""Splits a stream of JSON into values, holding one at a time.

The standard library finds where each value ends. Values stay as written, so numbers keep their precision.
"""

import json
import re
from collections.abc import Callable, Generator, Iterator, Sequence

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.protocol.credential_text import excerpt
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, too_long

type _Step[T] = Generator[None, None, T]
_TOKEN = re.compile(r"[^ \t\r\n\ufeff]")
_EMPTY_ARRAYS = re.compile(r"(?:\[[ \t\r\n\ufeff]*+\][ \t\r\n\ufeff]*+){1,1000}")
_NUMBER_TAIL = re.compile(r"[-+.eE]*\Z")
_scan = json.JSONDecoder(parse_int=len, parse_float=len).raw_decode


class JsonCursor:
    """A position in chunks of UTF-8. Its generators yield None before each read, which may block.

    `on_other` takes the name and the JSON of each member beside the path to the records.
    """

    def __init__(
        self,
        chunks: Iterator[bytes],
        errors: str = "strict",
        on_other: Callable[[str, str], None] | None = None,
    ) -> None:
        self._chunks, self._errors, self._on_other = chunks, errors, on_other
        self._text = ""
        self._position = 0
        self._first_line = 1

    def records(self, path: Sequence[str]) -> Iterator[str | EventError | None]:
        """Yield the values at `path` in each document, with arrays replaced by their elements.

        A document without the path yields an error; malformed JSON raises one.
        """
        while (yield from self._peek()):
            if empty := _EMPTY_ARRAYS.match(self._text, self._position):  # no limit on events counts them
                self._position = empty.end()
            else:
                yield from self._records(path)

    def rest(self) -> str:
        """Return the text that has been read but not yielded."""
        return self._text[self._position :]

    def _records(self, path: Sequence[str], is_element: bool = False) -> Iterator[str | EventError | None]:
        first = yield from self._peek()
        if first == "[" and not is_element:
            has_more = yield from self._open("]")
            while has_more:
                yield from self._records(path, is_element=True)
                has_more = (yield from self._expect(",]")) == ","
        elif not path:
            yield (yield from self._value())
        elif first == "{":
            yield from self._members(path)
        else:
            yield _no_records(path, excerpt((yield from self._value())))

    def _members(self, path: Sequence[str]) -> Iterator[str | EventError | None]:
        others: list[str] = []
        is_found = False
        has_more = yield from self._open("}")
        while has_more:
            if (yield from self._peek()) != '"':
                raise self._malformed("expecting a name in double quotes", self._position)
            key = json.loads((yield from self._value()))
            yield from self._expect(":")
            parts = key.split(".")
            if parts == list(path[: len(parts)]):
                is_found = True
                yield from self._records(path[len(parts) :])
            else:
                others = [*others[:19], key]
                value = yield from self._value()
                if self._on_other is not None:
                    self._on_other(key, value)
            has_more = (yield from self._expect(",}")) == ","
        if not is_found:
            yield _no_records(path, others)

    def _open(self, closing: str) -> _Step[bool]:
        """Enter an array or object; return whether it has content."""
        self._position += 1
        is_empty = (yield from self._peek()) == closing
        self._position += is_empty
        return not is_empty

    def _expect(self, allowed: str) -> _Step[str]:
        found = yield from self._peek()
        if not found or found not in allowed:
            raise self._malformed(f"expecting {' or '.join(map(repr, allowed))}", self._position)
        self._position += 1
        return found

    def _peek(self) -> _Step[str]:
        while (token := _TOKEN.search(self._text, self._position)) is None:
            self._position = len(self._text)
            if not (yield from self._fill()):
                return ""
        self._position = token.start()
        return token[0]

    def _value(self) -> _Step[str]:
        yield from self._peek()
        while True:
            try:
                _, end = _scan(self._text, self._position)
            except RecursionError:
                raise self._malformed("nested too deeply", self._position) from None
            except json.JSONDecodeError as error:
                # No token spans lines, so more input cannot repair an error before the last line.
                if self._text.find("\n", error.pos) >= 0 or not (yield from self._fill()):
                    raise self._malformed(error.msg, error.pos) from None
                continue
            may_go_on = self._text[end - 1].isdigit() and _NUMBER_TAIL.match(self._text, end)
            if not may_go_on or not (yield from self._fill()):
                start, self._position = self._position, end
                return self._text[start:end]

    def _fill(self) -> _Step[bool]:
        if len(self._text) - self._position > LINE_SIZE_BYTES_MAX:
            raise too_long("JSON value", "If it wraps a list of events, name the list with --records.")
        yield None
        chunk = next(self._chunks, b"")
        if chunk:
            self._first_line += self._text.count("\n", 0, self._position)
            self._text, self._position = self._text[self._position :] + chunk.decode(errors=self._errors), 0
        return bool(chunk)

    def _malformed(self, reason: str, position: int) -> EventError:
        line = self._first_line + self._text.count("\n", 0, position)
        return EventError(
            f"the file is not valid JSON at line {line}: {reason[0].lower()}{reason[1:]}",
            seen=excerpt(self._text, position, 40) if position < len(self._text) else "the end of the file",
            remedy="JSON allows no comments, single quotes or trailing commas. Nothing after this was read.",
        )


def _no_records(path: Sequence[str], seen: object) -> EventError:
    return EventError(f"the document has no member {path[0]!r}", seen=seen, remedy="Check --records.")
