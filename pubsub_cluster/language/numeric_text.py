"""The reference meaning of ``NUMBER``: which text is a number."""

from __future__ import annotations

import math
import re

from pubsub_cluster.language.values import Value, is_wide

_DECIMAL = re.compile(r"[+-]?(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:[eE][+-]?[0-9]++)?")
_DIGIT = re.compile(r"\d")
_INTEGER = re.compile(r"([+-]?)0*([0-9]{1,19})")


def as_number(value: Value) -> float | None:
    """Return the number that a value is or spells, or None if there is none."""
    if not isinstance(value, str):
        return None if isinstance(value, bool) else value
    text = value.strip(" \t\r\n")
    if (digits := _INTEGER.fullmatch(text)) and not is_wide(whole := int(digits[1] + digits[2])):
        return whole
    return float(text) if _DECIMAL.fullmatch(text) and math.isfinite(float(text)) else None


def is_numeric_text(value: Value) -> bool:
    """Return whether a value is a string that ``NUMBER`` converts."""
    return isinstance(value, str) and as_number(value) is not None


def is_unreadable_text(value: Value) -> bool:
    """Return whether a value is a string with a digit that ``NUMBER`` does not convert, such as "850,00"."""
    return isinstance(value, str) and _DIGIT.search(value) is not None and as_number(value) is None
