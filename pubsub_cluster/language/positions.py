"""Syntax errors that point at a position in a text."""

from typing import Any, Final

from pubsub_cluster.base.errors import TextSyntaxError
from pubsub_cluster.language.names import utf8_size_bytes

_SNIPPET_SIZE: Final = 72


def error_at(
    text: str, position: int, condition: str, *, seen: Any = None, advice: str = ""
) -> TextSyntaxError:
    """Return an error whose ``picture`` is the line with a caret under `position`."""
    start = max(text.rfind("\n", 0, position) + 1, position - _SNIPPET_SIZE // 2)
    snippet = text[start : start + _SNIPPET_SIZE].partition("\n")[0]
    snippet = snippet.encode(errors="replace").decode()  # printable, with the same width
    picture = f"{snippet}\n{' ' * (position - start)}^"
    return TextSyntaxError(condition, seen=seen, remedy=advice or None, position=position, picture=picture)


def check_unicode(text: str) -> None:
    """Raise `TextSyntaxError` for a lone surrogate, such as from a non-UTF-8 command-line argument."""
    if utf8_size_bytes(text) < 0:
        position = next(at for at, char in enumerate(text) if "\ud800" <= char <= "\udfff")
        condition = "the expression is not valid Unicode: it contains a lone surrogate"
        raise error_at(text, position, condition, seen=text[position], advice="Send UTF-8.")
