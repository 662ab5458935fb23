"""Decodes the JSON of a pattern, and finds the position of an invalid part.

An object becomes a tuple of (key, value) pairs, because AWS gives repeated keys a meaning.
"""

import json
import re
from typing import Any, TypeAlias

from pubsub_cluster.base.errors import ExpressionError, TextSyntaxError
from pubsub_cluster.language.positions import check_unicode, error_at

Place: TypeAlias = tuple[int, ...]
"""The index of a member or item at each level."""

_decode = json.JSONDecoder(object_pairs_hook=tuple).decode
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|\S')


class InvalidPart(Exception):
    """A part of a pattern is invalid; `located` makes it an error for the user."""

    def __init__(self, place: Place, condition: str, advice: str = "") -> None:
        self.place, self.condition, self.advice = place, condition, advice

    def located(self, text: str, root: Any) -> TextSyntaxError:
        """Return the error with the part's path and its position in `text`, which decodes to `root`."""
        path, node = "", root
        for index in self.place:
            if isinstance(node, tuple):
                key, node = node[index]
                path += f".{json.dumps(key[:64])[1:-1]}"
            else:
                path, node = f"{path}[{index}]", node[index]
        condition = f"{self.condition}, at {path.removeprefix('.')}" if path else self.condition
        return error_at(text, _position(text, list(self.place)), condition, advice=self.advice)


def decode_pattern(given: Any) -> tuple[str, Any]:
    """Return the text and the decoded value of a pattern, given as text or as Python objects."""
    try:
        text = given if isinstance(given, str) else json.dumps(given, ensure_ascii=False)
        check_unicode(text)
        return text, _decode(text)
    except json.JSONDecodeError as error:
        raise error_at(error.doc, error.pos, f"the filter is not JSON: {error.msg}") from None
    except (TypeError, ValueError, RecursionError) as error:
        raise ExpressionError("the filter cannot be read as JSON", seen=str(error)) from None


def _position(text: str, place: list[int]) -> int:
    here: list[int] = []
    for token in _TOKEN.finditer(text):
        if here == place:
            return token.start()
        if token[0] in "{[":
            here.append(0)
        elif token[0] in "}]":
            here.pop()
        elif token[0] == ",":
            here[-1] += 1
    return 0
