"""Validates attribute domains with native Spark column expressions.

Each raw column yields a value column (null where invalid) and a reason column with the same messages as
`language.events`. Only times in text are sent to Python.

Text from untyped files (CSV) is parsed first: integers may be written as 2.0, floats round to the nearest
double, and booleans are true or false in any case. Strings from typed sources are never parsed as numbers.

Without this module, preparing two million flights from Parquet takes 3.1 times as long.
"""

from typing import NamedTuple

from pyspark.sql import Column
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.timestamps import timestamp_us

NUMBER_TEXT = r"\A *[+-]?([0-9]+([.][0-9]*)?|[.][0-9]+)([eE][+-]?[0-9]+)? *\z"
POINT_ZERO = r"([0-9])[.]0*( *)\z"
OUT_OF_RANGE = "is outside the range of a double"
_NULL_TYPES = {
    DomainKind.INTEGER: "long", DomainKind.FLOAT: "long", DomainKind.BOOLEAN: "boolean",
    DomainKind.TIMESTAMP: "timestamp",
}  # fmt: skip
_TWO_63 = 2.0**63
_LISTED = (DomainKind.ENUMERATED, DomainKind.HIERARCHICAL)


class CheckedColumn(NamedTuple):
    """A raw column validated against an attribute's domain.

    `value` is null if it is missing or invalid. `reason` is the error message of an invalid one.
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

    With `parse_text`, numbers and booleans are read from text.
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
        micros = F.coalesce(raw.try_cast("long"), _timestamp_us(raw)) if parse_text else _timestamp_us(raw)
        return CheckedColumn(F.timestamp_micros(micros), reason)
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
    """Read times by the cluster's own grammar, in UTC and not in the session's zone."""
    read = F.udf(lambda one: timestamp_us(one or ""), T.LongType(), useArrow=True)
    return read(F.when(F.is_valid_utf8(text), text))
