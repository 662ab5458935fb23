"""Converts the stored value of a workbook's cell to text, so that a sheet can be read like a CSV file.

The stored value alone does not say what the user sees. The number format decides whether a date has a time of
day, whether a code has leading zeros, and whether 0.95 is 95%. Numbers keep only Excel's own digits.
"""

import datetime
import math
import re
from collections.abc import Iterator
from functools import lru_cache
from operator import eq, ge, gt, le, lt, ne
from typing import NamedTuple

from pubsub_cluster.readers.formats.csv_cells import NumberCell

SIGNIFICANT_DIGITS = 15
"""Excel shows and exports no more, so ``=3*1.1`` is 3.3."""

_DAY_MS = 86_400_000
_DAY_ZERO, _DAY_ZERO_1904 = datetime.datetime(1899, 12, 30), datetime.datetime(1904, 1, 1)
# ECMA-376, numFmt. Numbers from 27 to 36 and from 50 are East Asian and Thai; only their kind matters here.
_BUILT_IN = {
    **dict.fromkeys((*range(14, 18), *range(27, 37), *range(50, 59), *range(71, 75), 81), "d"),
    **dict.fromkeys((*range(18, 23), 32, 33, 75, 76, 77), "h"),
    **dict.fromkeys((45, 47, 78, 80), "s"),
    **dict.fromkeys((46, 79), "[h]"),
    **dict.fromkeys((9, 10, 67, 68), "%"),
}
_LITERAL = re.compile(r'"[^"]*"|[\\_*].|\[(?!(?:h+|m+|s+)\])[^\[\]]*\]')
_CONDITION = re.compile(r"\[(<>|[<>]=?|=) ?(-?\d+(?:\.\d+)?)\]")
_TESTS = {"<": lt, "<=": le, ">": gt, ">=": ge, "=": eq, "<>": ne}
_ZERO_PADDED = re.compile(r"00[-0 ]*")
_ISO_DURATION = re.compile(r"PT(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?")


class NumberFormat(NamedTuple):
    """What a number format says about the meaning of a value."""

    is_date: bool
    is_duration: bool
    has_hours: bool
    is_percent: bool
    padding: str  # such as 000-0000, or empty
    sections: tuple[tuple[str, float, bool], ...]  # if only some are percentages: tests, and `is_percent`


@lru_cache(maxsize=1024)
def number_format(given: str | int) -> NumberFormat:
    """Interpret the code of a custom format, or the number of a built-in one."""
    code = (given if isinstance(given, str) else _BUILT_IN.get(given, ""))[:255]  # Excel's limit
    tokens, plain = _LITERAL.sub("", code.lower()).partition(";")[0], code.replace("\\", "")
    sections = tuple(_sections(code))
    return NumberFormat(
        is_date=re.search("[dmyhs]", tokens) is not None,
        is_duration="[" in tokens,
        has_hours="h" in tokens,
        is_percent="%" in tokens,
        padding=plain if _ZERO_PADDED.fullmatch(plain) else "",
        sections=sections if len({one[2] for one in sections}) > 1 else (),
    )


def _sections(code: str) -> Iterator[tuple[str, float, bool]]:
    """Yield the sections that show a number. Without conditions, the second is for negative ones."""
    bare = _LITERAL.sub(lambda found: found[0] if _CONDITION.fullmatch(found[0]) else "", code)
    for at, section in enumerate(bare.split(";")[:3]):
        test = _CONDITION.search(section) or ("", "<" if at else ">=", "inf" if at else "0")
        if re.search("[0#?]|general", _CONDITION.sub("", section), re.IGNORECASE):
            yield test[1], float(test[2]), "%" in section


def cell_text(kind: str, value: str, shape: NumberFormat, counts_from_1904: bool) -> str:
    """Return a cell's text. Raises `ValueError` for damage, and `OverflowError` for NaN or no date."""
    if kind == "n":
        number = int(value) if value.lstrip("-").isdecimal() else float(value)
        for test, bound, is_percent in reversed(shape.sections):  # the first that fits decides
            if _TESTS[test](number, bound):
                shape = shape._replace(is_percent=is_percent)
        if not math.isfinite(number := number * 100 if shape.is_percent else number):
            raise OverflowError(value)
        return _serial_date(number, shape, counts_from_1904) if shape.is_date else _number(number, shape)
    if kind == "b":
        return value if value in ("true", "false") else str(bool(int(value))).lower()
    return _iso_date(value, shape) if kind == "d" else value


def _number(value: int | float, shape: NumberFormat) -> str:
    if isinstance(value, float):
        if abs(value) < 10**SIGNIFICANT_DIGITS:
            value = float(f"{value:.{SIGNIFICANT_DIGITS}g}")
        if value.is_integer() and abs(value) < 2**53:
            value = int(value)
    if shape.padding and isinstance(value, int) and value >= 0:
        digits = list(str(value).zfill(shape.padding.count("0")))
        shown = [digits.pop() if sign == "0" else sign for sign in reversed(shape.padding)]
        return "".join([*digits, *reversed(shown)])
    cell = NumberCell(f"{value}%" if shape.is_percent else value)
    cell.number = value
    return cell


def _serial_date(days: float, shape: NumberFormat, counts_from_1904: bool) -> str:
    if shape.is_duration:
        return _duration(days * 86_400)
    whole, fraction = divmod(days, 1)
    time = datetime.timedelta(milliseconds=round(fraction * _DAY_MS))
    if whole == 0 and not time.days:
        return (_DAY_ZERO + time).time().isoformat()
    if not counts_from_1904 and 0 < days < 60:  # Excel counts a 29 February 1900
        whole += 1
    day_zero = _DAY_ZERO_1904 if counts_from_1904 else _DAY_ZERO
    return _moment(day_zero + datetime.timedelta(days=whole) + time, shape)


def _iso_date(value: str, shape: NumberFormat) -> str:
    """Strict workbooks store dates and times as text, with rounding errors such as 09:29:59.9999999."""
    if found := _ISO_DURATION.fullmatch(value):
        hours, minutes, seconds = (float(each or 0) for each in found.groups())
        return _duration(3600 * hours + 60 * minutes + seconds)
    is_time = ":" in value[:4]
    moment = datetime.datetime.fromisoformat(f"2000-01-01T{value.lstrip('T')}" if is_time else value)
    rounded = datetime.timedelta(milliseconds=round(moment.microsecond / 1000))
    moment = moment.replace(microsecond=0, tzinfo=None) + rounded
    if is_time:
        return moment.time().isoformat()
    return _moment(moment, shape) if "T" in value else moment.date().isoformat()


def _moment(moment: datetime.datetime, shape: NumberFormat) -> str:
    is_day = moment.time() == datetime.time() and not shape.has_hours
    return (moment.date() if is_day else moment).isoformat()


def _duration(total_s: float) -> str:
    minutes, seconds = divmod(round(abs(total_s)), 60)
    return f"{'-' * (total_s <= -0.5)}{minutes // 60}:{minutes % 60:02}:{seconds:02}"
