"""Unicode's normal form C, in a time that does not grow with the square of a text."""

import re
import unicodedata
from itertools import groupby

_SHORT_LENGTH_MAX = 256
_MAYBE_MARKS = re.compile(r"[^\0-\u02ff\w]{64,}")


def composed(text: str) -> str:
    """Return `text` in NFC. Python orders combining marks by insertion, so long runs are sorted first."""
    if len(text) > _SHORT_LENGTH_MAX:
        if unicodedata.is_normalized("NFC", text):
            return text
        text = _MAYBE_MARKS.sub(_ordered, text)
    return unicodedata.normalize("NFC", text)


def _ordered(run: re.Match[str]) -> str:
    parts = "".join([unicodedata.normalize("NFD", char) for char in run[0]])
    each = groupby(parts, lambda char: unicodedata.combining(char) > 0)
    return "".join([char for _, chars in each for char in sorted(chars, key=unicodedata.combining)])
