"""Canonical values: exact comparison of numbers, and folding of text.

Numbers of both kinds, 64-bit integers and IEEE doubles, are compared by their *number key*, a pair
(whole int64, part float64) in lexicographic order, so that 1 = 1.0 and 2**53 + 1 is not 2.0**53:

- -2**63 <= x < 2**63: ``whole = trunc(x)``, ``part = x - whole``; both are exact.
- x >= 2**63: ``(INT64_MAX, x)``; x < -2**63: ``(INT64_MIN, x)``; infinities are ordinary members of these.

Equal numbers have equal keys bit by bit (-0.0 becomes 0.0). NaN has no key; it is a missing value.
An event may hold a *wide* integer, one beyond 64 bits. It gets the key of the nearest double, and its exact
value travels beside the keys (`RawBatch.wide`).
"""

import math
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN

Value: TypeAlias = bool | int | float | str
_TWO_63 = 2.0**63


def number_key(number: int | float) -> tuple[int, float]:
    """Return the number key of a 64-bit integer or a double that is not NaN (not a bool).

    Parameters
    ----------
    number : int or float

    Returns
    -------
    tuple of (int, float)
        ``(whole, part)``; keys order and equal as the numbers do, exactly.
    """
    if isinstance(number, int):
        return number, 0.0
    if -_TWO_63 <= number < _TWO_63:
        whole = math.trunc(number)
        return whole, number - whole + 0.0  # "+ 0.0" turns -0.0 into 0.0
    return (INT64_MAX if number > 0 else INT64_MIN), number


def python_scalar(value: np.generic) -> object:
    """Return a NumPy scalar as a Python value; `item` alone turns nanosecond times into integers."""
    if value.dtype.kind in "Mm" and type(value.item()) is int:
        plain = value.astype(f"{value.dtype.kind}8[us]").item() if "ns" in value.dtype.name else 0
        return value if type(plain) is int else plain
    return float(str(value)) if value.dtype.kind == "f" and value.itemsize < 8 else value.item()


def as_doubles(array: npt.NDArray[Any]) -> npt.NDArray[np.float64]:
    """Return floats as doubles. A narrower one means its shortest decimal, so that 23.1 stays 23.1.

    Writing and parsing each value would take several times as long as matching its event.
    """
    doubles = array.astype(np.float64)
    if array.itemsize >= 8:
        return doubles
    values, doubles = array.reshape(-1), np.ascontiguousarray(doubles)
    flat, sizes = doubles.reshape(-1), np.abs(values.astype(np.float64))
    is_usual = (sizes >= 1e-4) & (sizes < 1e6) if array.itemsize == 4 else np.zeros(len(values), np.bool_)
    at = np.flatnonzero(is_usual)
    scale = 10.0 ** (5 - np.floor(np.log10(sizes[at])))  # six digits find each decimal that has no more
    while len(at):
        decimals = np.rint(flat[at] * scale) / scale
        is_found = decimals.astype(np.float32) == values[at]
        flat[at[is_found]] = decimals[is_found]
        at, scale = at[~is_found], scale[~is_found] * 10
    is_other = ~is_usual & np.isfinite(sizes) & (sizes != 0)
    flat[is_other] = values[is_other].astype(str).astype(np.float64)
    return doubles.reshape(array.shape)


def base_value(value: Any) -> Any:
    """Return an instance of a subclass of `str`, `int` or `float` as that type, and all else unchanged.

    ``str(value)`` would not do: a subclass may override it, and Django's ``SafeString`` returns itself.
    """
    if isinstance(value, Enum):  # a member stands for its value, whatever it inherits from
        return base_value(value.value) if isinstance(value, str | int | float) else value
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, float):
        return float.__float__(value)
    return int.__int__(value) if isinstance(value, int) and type(value) is not bool else value


def is_null(value: object) -> bool:
    """Return whether an event's value is null. NaN counts as null, because data frames use it so."""
    return value is None or (isinstance(value, float) and value != value)


def is_wide(value: object) -> bool:
    """Return whether `value` is an integer outside the signed 64-bit range."""
    return type(value) is int and not INT64_MIN <= value <= INT64_MAX


def nearest_float(number: int) -> float:
    """Round an integer to a double; beyond the largest one, to infinity."""
    try:
        return float(number)
    except OverflowError:
        return math.inf if number > 0 else -math.inf


def number_of_key(whole: int, part: float) -> int | float:
    """Return the number that has this key; an integral one as int, whatever it was before."""
    if part == 0.0:
        return whole
    if abs(part) >= 1.0:
        return part
    return whole + part


def number_keys_int64(
    numbers: npt.NDArray[np.int64],
) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.float64]]:
    """Return `number_key` of every integer: whole int64[k] (the argument itself) and part float64[k]."""
    return numbers, np.zeros(numbers.shape[0], dtype=np.float64)


def number_keys_float64(
    numbers: npt.NDArray[np.float64],
) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.float64]]:
    """Return `number_key` of every double.

    Parameters
    ----------
    numbers : float64[k]
        None is NaN (the key of a NaN is meaningless).

    Returns
    -------
    whole : int64[k]
    part : float64[k]
    """
    inside = (numbers >= -_TWO_63) & (numbers < _TWO_63)
    if inside.all():
        floor = np.trunc(numbers)
        return floor.astype(np.int64), numbers - floor + 0.0
    near = np.where(inside, numbers, 0.0)
    floor = np.trunc(near)
    far_whole = np.where(numbers > 0, np.int64(INT64_MAX), np.int64(INT64_MIN))
    whole = np.where(inside, floor.astype(np.int64), far_whole)
    return whole, np.where(inside, near - floor + 0.0, numbers)


class _FoldTable(dict[int, str]):
    """Folding of single characters, filled on demand; used through `str.translate`."""

    def __missing__(self, code_point: int) -> str:
        char = chr(code_point)
        for folded in (char.casefold(), char.lower(), char):
            if len(folded) == 1:
                self[code_point] = folded
                return folded
        raise AssertionError("unreachable: a character is one character")


_FOLD_TABLE = _FoldTable()


def fold(text: str) -> str:
    """Return `text` folded for ``ignore_case``, character by character, of the same length.

    A character becomes its case folding if that is one character, else its lower case if that is one,
    else it stays.
    """
    folded = text.casefold()
    # Case folding never shrinks a character to nothing, so equal lengths mean one for one.
    return folded if len(folded) == len(text) else text.translate(_FOLD_TABLE)


def encode_texts(texts: Sequence[str]) -> tuple[npt.NDArray[np.int64], bytes]:
    """Return texts as one UTF-8 buffer and the offsets of its parts.

    Returns
    -------
    offset_bytes : int64[k + 1]
        Text i is ``data[offset_bytes[i]:offset_bytes[i + 1]]``.
    data : bytes

    Raises
    ------
    UnicodeEncodeError
        A text has a lone surrogate.
    """
    data = "".join(texts).encode()
    offsets = np.zeros(len(texts) + 1, dtype=np.int64)
    sizes: Iterable[int] = map(len, texts)
    np.cumsum(np.fromiter(sizes, dtype=np.int64, count=len(texts)), out=offsets[1:])
    if int(offsets[-1]) != len(data):  # not ASCII: characters are not bytes
        sizes = [len(text.encode()) for text in texts]
        np.cumsum(np.array(sizes, dtype=np.int64), out=offsets[1:])
    return offsets, data
