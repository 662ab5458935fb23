"""Converts dates to ISO 8601, the form in which rules can compare them.

Only the formats that the user gave are tried, because a text such as 01/02/2026 does not say which number is
the month. If no value fits them, the user gets a note.
"""

import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from functools import lru_cache

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.date_formats import DATE_LENGTH_MAX, date_advice, parse_date
from pubsub_cluster.language.timestamps import iso_text

CACHED_MAX = 1 << 14
_DIGIT = re.compile(r"\d")


def check_date_format(date_format: str) -> None:
    """Raise `CallerError` for a format in which no date can be read, such as DD.MM.YYYY."""
    if re.search("%[de]", date_format) and not re.search("%[YyG]", date_format):  # it would mean 1900
        raise CallerError("the date format has a day but no year", seen=date_format, remedy="Add %Y or %y.")
    try:
        example = datetime(2026, 1, 31, tzinfo=UTC).strftime(date_format)
    except ValueError:
        example = ""
    if "%" not in date_format or parse_date(example, date_format) is None:
        remedy = "Write %d for the day, %m for the month and %Y for the year, as in %d.%m.%Y."
        raise CallerError("invalid date format", seen=date_format, remedy=remedy)


class DateReader:
    """Reads dates in the first of `formats` that fits. `has_fit` says whether any value did."""

    def __init__(self, formats: Sequence[str]) -> None:
        self.formats = tuple(formats)
        self.has_fit = False

    def iso(self, text: str) -> str | None:
        """Return a date like 2026-01-31, with the time if its format has one; None for other text."""
        if not self.formats or len(text) > DATE_LENGTH_MAX or not _DIGIT.search(text):
            return None
        date = _parsed(text.strip(), self.formats)
        self.has_fit |= date is not None
        return date

    def remedy(self, texts: Iterable[str]) -> str:
        """Return what to do about dates that were not converted."""
        if (advice := date_advice(texts)) is None:
            return "To compare them as dates, write them like 2026-01-31."
        if not self.formats:
            return f"To compare them as dates, use {advice}."
        return f"The date format does not fit them: use {advice}. Repeat the option for several formats."

    def unused_note(self) -> str | None:
        """Return a note if formats were given in vain."""
        if self.has_fit or not self.formats:
            return None
        return f"the date format {' or '.join(self.formats)} fits no value. It must describe the whole value."


@lru_cache(maxsize=CACHED_MAX)
def _parsed(text: str, formats: tuple[str, ...]) -> str | None:
    for date_format in formats:
        if (parsed := parse_date(text, date_format)) is not None:
            if "%Z" in date_format and parsed.tzinfo is None and re.search("GMT|UTC", text):
                parsed = parsed.replace(tzinfo=UTC)  # `strptime` drops a zone's name
            return iso_text(parsed if re.search("%[HIXc]", date_format) else parsed.date())
    return None
