"""Validates attribute domains with native Spark column expressions.

Each raw column yields a value column (null where invalid) and a reason column with the same messages as
`language.events`. No data is sent to Python.

Text from untyped files (CSV) is parsed first: integers may be written as 2.0, floats round to the nearest
double, and booleans are true or false in any case. Strings from typed sources are never parsed as numbers.

Without this module, preparing two million flights from Parquet takes 3.1 times as long.
"""

from __future__ import annotations

from typing import NamedTuple

from pyspark.sql import Column
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.timestamps import BASIC_TIME_TEXT, TIME_TEXT

NUMBER_TEXT = r"\A *[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)? *\z"
POINT_ZERO = r"([0-9])[.]0*( *)\z"
_RFC_3339 = (
    r"\A[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])[Tt ]([01][0-9]|2[0-3]):[0-5][0-9]:([0-5][0-9]|60)"
    r"([.][0-9]+)?([Zz]|[+-]([01][0-9]|2[0-3]):[0-5][0-9])\z"
)
OUT_OF_RANGE = "is outside the range of a double"
_NULL_TYPES = {
    DomainKind.INTEGER: "long", DomainKind.FLOAT: "long", DomainKind.BOOLEAN: "boolean",
    DomainKind.TIMESTAMP: "timestamp",
}  # fmt: skip
_TWO_63 = 2.0**63
_LISTED = (DomainKind.ENUMERATED, DomainKind.HIERARCHICAL)


class CheckedColumn(NamedTuple):
    """A raw column validated against an attribute's domain.

    Attributes
    ----------
    value : Column
        Null if missing or invalid.
    reason : Column
        The error message; meaningful only for invalid values.
    """

    value: Column
    reason: Column


def checked(
    raw: Column,
    kind: T.DataType,
    attribute: Attribute,
    limits: Limits = DEFAULT_LIMITS,
    parse_text: bool = False,
) -> CheckedColumn | None:
    """Validate a raw column as an attribute; None if the domain does not accept its type.

    Parameters
    ----------
    raw : Column
    kind : DataType
        Type of `raw`.
    attribute : Attribute
    limits : Limits
        `string_size_bytes_max` applies.
    parse_text : bool
        Read numbers and booleans from text.
    """
    messages = _ErrorMessages(attribute, limits)
    domain = attribute.domain
    if isinstance(kind, T.NullType):
        return CheckedColumn(F.lit(None).cast(_NULL_TYPES.get(domain, "string")), F.lit(None).cast("string"))
    if isinstance(kind, T.StringType):
        return _of_text(raw, domain, messages, limits, parse_text)
    if isinstance(kind, T.BooleanType):
        return CheckedColumn(raw, messages.outside) if domain is DomainKind.BOOLEAN else None
    whole = _whole(raw, kind)
    if whole is not None:
        return _of_whole(whole, domain, messages)
    if isinstance(kind, T.DecimalType) and domain is DomainKind.INTEGER:
        fits = (raw % 1 == 0) & raw.between(INT64_MIN, INT64_MAX)
        return CheckedColumn(F.when(fits, raw.cast("long")), messages.outside)
    if isinstance(kind, T.DecimalType) and domain is DomainKind.FLOAT and kind.precision - kind.scale > 15:
        return CheckedColumn(raw, messages.outside)  # a double would not hold all its whole values
    if isinstance(kind, T.FloatType):  # by way of its decimal, so that 23.1 stays 23.1
        return _of_double(raw.cast("string").cast("double"), domain, messages)
    if isinstance(kind, T.DoubleType | T.DecimalType):
        return _of_double(raw.cast("double"), domain, messages)
    return None


def types_of(domain: DomainKind) -> str:
    """Return the column types that a domain takes, for a message."""
    return {
        DomainKind.INTEGER: "whole numbers, or float and double",
        DomainKind.FLOAT: "numbers",
        DomainKind.BOOLEAN: "boolean",
        DomainKind.TIMESTAMP: "timestamp, date, string (RFC 3339), or whole numbers (microseconds)",
    }.get(domain, "string")


class _ErrorMessages:
    """The cluster's error messages for an attribute, obtained by validating sample bad values."""

    def __init__(self, attribute: Attribute, limits: Limits) -> None:
        self._reader = EventReader(Schema((attribute,)), limits)
        self._attribute = attribute
        self._limits = limits

    @property
    def texts(self) -> tuple[str, ...]:
        """Texts of a listed domain."""
        return self._attribute.texts

    @property
    def outside(self) -> Column:
        """A value outside the domain."""
        is_text = self._attribute.domain is DomainKind.STRING
        return self._of(0 if is_text else "".join(self._attribute.values) + "?")

    @property
    def too_long(self) -> Column:
        """A text beyond the limit."""
        return self._of("x" * (self._limits.string_size_bytes_max + 1))

    @property
    def no_unicode(self) -> Column:
        """Invalid UTF-8."""
        return self.own("has a text that is not valid Unicode")

    def own(self, what: str) -> Column:
        """A message for an error specific to tables."""
        return F.lit(f"attribute {self._attribute.name!r} {what}")

    def _of(self, value: object) -> Column:
        try:
            self._reader.flatten({self._attribute.name: value})
        except EventError as error:
            return F.lit(error.condition)
        raise CallerError(f"attribute {self._attribute.name!r} accepts every value", seen=str(value))


def _whole(raw: Column, kind: T.DataType) -> Column | None:
    """Return integers and timestamps (microseconds since the epoch) as long."""
    if isinstance(kind, T.IntegralType):
        return raw.cast("long")
    if isinstance(kind, T.TimestampType):
        return F.unix_micros(raw)
    if isinstance(kind, T.TimestampNTZType):
        # A timestamp without a zone is read as UTC, as in Arrow and NumPy.
        epoch = F.lit("1970-01-01T00:00:00").cast("timestamp_ntz")
        return F.timestamp_diff("MICROSECOND", epoch, raw)
    if isinstance(kind, T.DateType):
        return F.unix_date(raw).cast("long") * F.lit(86_400_000_000)
    return None


def _of_whole(whole: Column, domain: DomainKind, messages: _ErrorMessages) -> CheckedColumn | None:
    if domain is DomainKind.TIMESTAMP:
        return CheckedColumn(F.timestamp_micros(whole), messages.outside)
    if domain in (DomainKind.INTEGER, DomainKind.FLOAT):
        return CheckedColumn(whole, messages.outside)  # a long stays one: a double would not hold all of them
    return None


def _of_double(number: Column, domain: DomainKind, messages: _ErrorMessages) -> CheckedColumn | None:
    if domain is DomainKind.FLOAT:
        return CheckedColumn(number, messages.outside)
    if domain is DomainKind.INTEGER:
        return CheckedColumn(_whole_of_double(number), messages.outside)
    return None


def _whole_of_double(number: Column) -> Column:
    """Return doubles that are whole numbers of 64 bits as long; all others are null."""
    inside = (number >= F.lit(-_TWO_63)) & (number < F.lit(_TWO_63))
    return F.when(inside & (F.rint(number) == number), number.try_cast("long"))


def _of_text(
    raw: Column, domain: DomainKind, messages: _ErrorMessages, limits: Limits, parse_text: bool
) -> CheckedColumn | None:
    size_max = F.lit(limits.string_size_bytes_max)
    reason = (
        F.when(~F.is_valid_utf8(raw), messages.no_unicode)
        .when(F.octet_length(raw) > size_max, messages.too_long)
        .otherwise(messages.outside)
    )
    if domain is DomainKind.STRING:
        return CheckedColumn(F.when(F.is_valid_utf8(raw) & (F.octet_length(raw) <= size_max), raw), reason)
    if domain in _LISTED:
        return CheckedColumn(F.when(raw.isin(*messages.texts), raw), reason)
    if domain is DomainKind.TIMESTAMP:
        if parse_text:
            micros = F.coalesce(raw.try_cast("long"), _timestamp_us(raw))
            return CheckedColumn(F.timestamp_micros(micros), reason)
        return CheckedColumn(F.timestamp_micros(_timestamp_us(raw)), reason)
    return _parsed(raw, domain, messages, reason) if parse_text else None


def _parsed(text: Column, domain: DomainKind, messages: _ErrorMessages, reason: Column) -> CheckedColumn:
    """Read numbers and booleans from text, with blanks around them or without."""
    if domain is DomainKind.BOOLEAN:
        word = F.lower(F.trim(text))
        return CheckedColumn(F.when(word.isin("true", "false"), word == F.lit("true")), reason)
    if domain is DomainKind.INTEGER:
        # Some tools write integers as 2.0 when a column has missing values.
        without_point = F.regexp_replace(text, POINT_ZERO, "$1").try_cast("long")
        return CheckedColumn(F.coalesce(text.try_cast("long"), without_point), reason)
    number = F.when(text.rlike(NUMBER_TEXT), text.try_cast("double"))
    infinite = F.lit(float("inf"))
    return CheckedColumn(
        F.when(F.abs(number) < infinite, number),
        F.when(number.isNull(), reason).otherwise(messages.own(OUT_OF_RANGE)),
    )


def _timestamp_us(text: Column) -> Column:
    """Do what `language.timestamps.timestamp_us` does, in UTC and not in the session's zone."""
    pattern, extended = rf"\A{TIME_TEXT}\z", F.regexp_replace(text, BASIC_TIME_TEXT, "$1-$2-$3T$4:$5:$6")

    def group(number: int, default: str) -> Column:
        return F.regexp_replace(F.regexp_extract(extended, pattern, number), r"\A\z", default)

    clock = F.concat_ws(":", F.lpad(group(2, "0"), 2, "0"), group(3, "00"), group(4, "00"))
    parts = group(1, ""), clock, group(5, "0"), group(7, "+00"), group(8, "00")
    # As the element of an array, the rewritten text is computed once and not for each of its uses.
    rewritten = F.transform(F.array(F.format_string("%sT%s.%s%s:%s", *parts)), _rfc_3339_us)[0]
    return F.when(text.rlike(_RFC_3339), _rfc_3339_us(text)).otherwise(rewritten)


def _rfc_3339_us(text: Column) -> Column:
    """Return RFC 3339 texts as microseconds since the epoch, and others as null.

    The pattern fixes where everything stands, so that parts are cut out by position. Days are counted by
    arithmetic (eras of 400 years, years from March on), since Spark's dates know no year 0.
    """

    def part(start: int, size: int) -> Column:
        return F.substring(text, start, size).try_cast("long")

    year, month, day = part(1, 4), part(6, 2), part(9, 2)
    hour, minute, second = part(12, 2), part(15, 2), part(18, 2)
    is_leap = (year % 4 == 0) & ((year % 100 != 0) | (year % 400 == 0))
    month_days = (
        F.when(month == 2, F.when(is_leap, 29).otherwise(28)).when(month.isin(4, 6, 9, 11), 30).otherwise(31)
    )
    # Start years in March and add 400 so that nothing below is negative.
    shifted = year + 400 - F.when(month <= 2, 1).otherwise(0)
    year_day = F.floor((153 * ((month + 9) % 12) + 2) / 5) + day - 1
    days = 365 * shifted + F.floor(shifted / 4) - F.floor(shifted / 100) + F.floor(shifted / 400) + year_day
    days = days - F.lit(719_468 + 146_097)
    zulu = F.upper(F.right(text, F.lit(1))) == "Z"
    sign = F.when(F.substring(text, -6, 1) == "-", -1).otherwise(1)
    offset = sign * (part(-5, 2) * 60 + part(-2, 2))
    utc_minutes = hour * 60 + minute - F.when(zulu, F.lit(0)).otherwise(offset)
    is_right = (day <= month_days) & ((second < 60) | (F.pmod(utc_minutes, F.lit(1440)) == 1439))
    digits = F.regexp_extract(text, r"[.]([0-9]{1,6})", 1)
    micros = F.when(digits == "", F.lit(0)).otherwise(F.rpad(digits, 6, "0").try_cast("long"))
    instant = ((days * 1440 + utc_minutes) * 60 + second) * 1_000_000 + micros
    return F.when(text.rlike(_RFC_3339), F.when(is_right, instant.cast("long")))
