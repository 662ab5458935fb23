"""Defines `ReadOptions`, with which a user overrides what the reader detects.

Detection can be wrong, and some facts, such as the format of dates, are never guessed. The commands and
`read_events` pass the same options, so a file is read alike by both.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.cells import Further
from pubsub_cluster.protocol.envelopes import check_envelope
from pubsub_cluster.readers.dates import check_date_format

if TYPE_CHECKING:
    from pubsub_cluster.language.schema import Schema

EXPANSION_MAX = 2_000
"""Deflate cannot exceed about 1,030, so no plain gzip or zip file reaches this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadOptions:
    """How to read files. Whatever is left as None is detected.

    Attributes
    ----------
    format : str, optional
        ``ndjson``, ``json``, ``csv``, ``xlsx``, ``parquet``, ``arrow`` or the name of a registered format.
    encoding : str, optional
        A Python codec name, for files without a byte order mark. The default is UTF-8.
    separator, decimal : str, optional
        The CSV field separator and decimal mark.
    quotes : str, optional
        How a quoted CSV cell holds a quote: ``double`` or ``backslash``. With ``none``, quotes are text.
    header_line : int, optional
        The line of a CSV file or a sheet with the column names, from 1.
    sheet : str, optional
        The name of the sheet to read in a workbook.
    date_format : str or sequence of str, optional
        The `strptime` formats of dates, which are converted to ISO 8601. The first that fits applies.
    lower_names : bool
        Convert the names of columns and fields to lower case.
    text_columns : sequence of str
        Columns that stay text, exactly as written; ``*`` means all.
    schema : Schema, optional
        Gives the types of the CSV columns that it declares.
    attributes : collection of str
        Names that subscriptions use. A column or field that differs from one only in case is noted.
    readings : container of Further, optional
        The further readings to give cells (`language.cells`): `ALL_READINGS`, or a frozenset of those in use.
    records : str, optional
        Dotted path of the list of records in each JSON document; ``.`` is the document itself.
    detected_envelopes : sequence of str
        Without `envelope`, these are opened where they are noticed, instead of causing a warning.
    wrappers : sequence of str
        Keys to use as `records` if a file is a wrapper around one of them.
    plain_text : bool
        Read text of no known format as events with the one field ``message``.
    envelope : str, optional
        The envelope to take events out of: ``auto`` for any, ``none``, or a name such as ``sqs``. By default
        an envelope is one event, with a note.
    member : str, optional
        Read only the files whose path ends with these components.
    expansion_max : int
        Limit on unpacked bytes per stored byte, applied after the first GiB.
    parameters : mapping, optional
        For rules in CloudFormation templates: the values of parameters, pseudo parameters and references,
        such as ``{"Stage": "prod", "AWS::Region": "eu-west-1"}``.
    """

    format: str | None = None
    encoding: str | None = None
    separator: str | None = None
    decimal: str | None = None
    quotes: str | None = None
    header_line: int | None = None
    sheet: str | None = None
    date_format: str | Sequence[str] | None = None
    lower_names: bool = False
    text_columns: Sequence[str] = ()
    schema: Schema | None = None
    attributes: Collection[str] = ()
    readings: Container[Further] | None = None
    records: str | None = None
    wrappers: Sequence[str] = ()
    plain_text: bool = False
    envelope: str | None = None
    member: str | None = None
    expansion_max: int = EXPANSION_MAX
    detected_envelopes: Sequence[str] = ()
    parameters: Mapping[str, Any] | None = None

    @property
    def date_formats(self) -> Sequence[str]:
        """`date_format` as a sequence."""
        return [self.date_format] if isinstance(self.date_format, str) else self.date_format or ()

    def __post_init__(self) -> None:
        for date_format in self.date_formats:
            check_date_format(date_format)
        try:
            "a".encode(self.encoding or "utf-8")
        except LookupError, ValueError:
            raise CallerError(
                "unknown encoding",
                seen=self.encoding,
                remedy="Use a name such as utf-8, cp1251 or shift_jis.",
            ) from None
        if self.separator is not None and (len(self.separator) != 1 or self.separator in '"\r\n\0'):
            raise CallerError(
                "invalid separator", seen=self.separator, limit="one character, not a quote, line end or NUL"
            )
        if self.quotes not in (None, "double", "backslash", "none"):
            raise CallerError("invalid style of quotes", seen=self.quotes, limit="double, backslash or none")
        if self.decimal not in (None, ".", ","):
            raise CallerError("invalid decimal mark", seen=self.decimal, limit=[".", ","])
        if self.header_line is not None and self.header_line < 1:
            raise CallerError("invalid header line", seen=self.header_line, limit="1 or more")
        check_envelope(self.envelope)
        if isinstance(self.text_columns, str):
            object.__setattr__(self, "text_columns", (self.text_columns,))
