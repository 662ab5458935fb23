"""Recognises dates that are not written like 2026-01-31, and finds their `strptime` format."""

import re
from collections.abc import Iterable
from datetime import datetime
from itertools import islice

from pubsub_cluster.base.shell import shell_word

DATE_LENGTH_MAX = 64
SAMPLE_DATES = 64
ISO_DATE = re.compile(r"\d{4}-\d\d-\d\d(?!\d)")

_DATE = re.compile(
    r"(?P<weekday>(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]*,? )?"
    r"(?P<a>\d{1,4}|[^\W\d]{3,9})(?P<ab>[-./ ]|\. )(?P<b>\d\d?|[^\W\d]{3,9})"
    r"(?P<bc>[-./ ]|[.,] )(?P<c>\d{1,4})"
    r"(?:(?P<gap>,? |[T:])\d\d?:\d\d(?P<seconds>:\d\d)?(?P<fraction>[.,]\d{1,6})?"
    r"(?P<half> ?[AP]M)?(?P<offset> ?(?:Z|[-+]\d\d:?\d\d))?(?P<zone> [A-Z]{3,4})?)?",
    re.IGNORECASE,
)


def parse_date(text: str, date_format: str) -> datetime | None:
    """Return the time that `text` gives in a format; None if it does not fit."""
    try:
        parsed = datetime.strptime(text, date_format)
    except ValueError, re.error:
        return None
    # Without separators, `strptime` reads the code 101115 as a day of the year 1011.
    is_code = text.isdecimal() and (parsed.year < 1900 or parsed.strftime(date_format) != text)
    return None if is_code else parsed


def formats_of(text: str) -> list[str]:
    """Return the formats in which `text` is a date, the likeliest first; none for ISO 8601."""
    if len(text) > DATE_LENGTH_MAX or ISO_DATE.match(text):
        return []
    if len(text) == 8 and text.startswith(("19", "20")) and text.isdecimal():
        return ["%Y%m%d"] if parse_date(text, "%Y%m%d") else []
    if (found := _DATE.fullmatch(text)) is None:
        return []
    parts, ab, bc = found.group("a", "b", "c"), found["ab"], found["bc"]
    if found["gap"] == ":" and len(parts[2]) < 4:  # in syslog's ``Oct 11 22:14:15``, that is the hour
        return []
    if all(map(str.isdecimal, parts)):
        is_version = ab != "/" and max(map(len, parts)) < 4 and min(map(len, parts)) < 2
        if ab != bc or ab == " " or is_version:
            return []
    start = re.sub(r"\w+", lambda day: "%a" if len(day[0]) == 3 else "%A", found["weekday"] or "")
    formats = []
    for order in ("dmy", "mdy", "ymd"):
        if order != "ymd" or len(parts[0]) == 4:
            a, b, c = map(_directive, order, parts)
            formats.append(f"{start}{a}{ab}{b}{bc}{c}{_time_format(found)}")
    return [each for each in formats if parse_date(text, each)]


def date_advice(texts: Iterable[str]) -> str | None:
    """Return the option that reads the dates among `texts`; both choices if day and month may be swapped."""
    dates = [(text, found) for text in islice(texts, SAMPLE_DATES) if (found := formats_of(text))]
    candidates = dict.fromkeys(each for _, found in dates for each in found)
    left, chosen = [text for text, _ in dates], list[str]()
    while left:
        fitting = {each: [text for text in left if parse_date(text, each)] for each in candidates}
        most = max(fitting.values(), key=len)
        best, *others = (each for each, found in fitting.items() if found == most)
        swapped = _swapped(best)
        if len(most) == len(dates) and swapped != best and swapped in others and "%d.%m" not in best:
            return f"{_option(best)} if the day comes first, or {_option(swapped)} if the month does"
        if swapped in chosen:  # both orders at once would misread half of the dates
            return None
        chosen.append(best)
        left = [text for text in left if text not in most]
    return " ".join(map(_option, chosen)) or None


def _swapped(date_format: str) -> str:
    return re.sub(r"%([dm])(\W+)%([dm])", r"%\3\2%\1", date_format)


def _option(date_format: str) -> str:
    return f"--date-format {shell_word(date_format)}"


def _directive(role: str, part: str) -> str:
    if role == "y":
        return "%Y" if len(part) == 4 else "%y"
    if role == "m" and not part.isdecimal():
        return "%b" if len(part) == 3 else "%B"
    return f"%{role}"


def _time_format(found: re.Match[str]) -> str:
    if found["gap"] is None:
        return ""
    seconds, fraction, half, offset, zone = (
        each or "" for each in found.group("seconds", "fraction", "half", "offset", "zone")
    )
    return "".join(
        [
            found["gap"],
            "%I:%M" if half else "%H:%M",
            seconds and ":%S",
            fraction and f"{fraction[0]}%f",
            half and f"{half[:-2]}%p",
            offset and (" %z" if offset[0] == " " else "%z"),
            " %Z" if zone in (" GMT", " UTC") else zone,
        ]
    )
