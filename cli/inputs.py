"""The options and messages shared by all commands that read events or subscriptions."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.common import note, note_error
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.language.dialects import DIALECTS
from pubsub_cluster.protocol.envelopes import ENVELOPE_CHOICES

if TYPE_CHECKING:
    from pubsub_cluster.language.expression import Expression
    from pubsub_cluster.language.schema import Schema
    from pubsub_cluster.readers import BadLine, Note, ReadOptions

LOG_WRAPPERS = ("Records", "records", "Events")
"""The lists in which CloudTrail and Azure deliver events."""

_Command = Callable[..., Any]
_FILE_OPTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "format": ("--input-format", {"metavar": "NAME", "help": "ndjson, json, csv, ... [default: detected]."}),
    "encoding": ("--encoding", {"metavar": "NAME", "help": "Text encoding, like cp1252 [default: UTF-8]."}),
    "records": ("--records", {"metavar": "PATH", "help": "JSON: read the list at this dotted path."}),
    "separator": ("--separator", {"metavar": "CHAR", "help": "CSV: field separator, or `tab`."}),
    "quotes": (
        "--quotes",
        {"metavar": "STYLE", "help": "CSV: double, backslash or none [default: detected]."},
    ),
    "header_line": ("--header-line", {"type": int, "metavar": "N", "help": "Line of the column names."}),
    "sheet": ("--sheet", {"metavar": "NAME", "help": "Excel: the sheet to read [default: the first table]."}),
    "expansion_max": (
        "--expansion-max",
        {
            "type": click.IntRange(1),
            "metavar": "N",
            "help": "Limit on an archive's expansion [default: 2000].",
        },
    ),
}
_VALUE_OPTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "decimal": ("--decimal", {"metavar": "MARK", "help": "CSV: decimal point or comma."}),
    "date_format": (
        "--date-format",
        {"metavar": "FORMAT", "multiple": True, "help": "Format of dates, like %d/%m/%Y; repeatable."},
    ),
    "lower_names": (
        "--lower-names",
        {"is_flag": True, "help": "Convert names of columns and fields to lower case."},
    ),
    "text_columns": (
        "--text",
        {"metavar": "COLUMN", "multiple": True, "help": "Keep this column as text; repeatable."},
    ),
}
ENVELOPE_SETTINGS: dict[str, Any] = {
    "type": click.Choice(ENVELOPE_CHOICES),
    "metavar": "NAME",
    "help": f"Take the events out of this envelope: {', '.join(ENVELOPE_CHOICES)}.",
}
_ENVELOPE_OPTIONS: dict[str, tuple[str, dict[str, Any]]] = {"envelope": ("--envelope", ENVELOPE_SETTINGS)}


def _parameters(
    _context: click.Context, _option: click.Parameter, given: tuple[str, ...]
) -> dict[str, str] | None:
    found: dict[str, str] = {}
    for pair in given:
        name, separator, value = pair.partition("=")
        if not (name and separator):
            raise click.BadParameter(f"{pair!r} is not NAME=VALUE, such as Stage=prod.")
        if found.setdefault(name, value) != value:
            raise click.BadParameter(f"{name!r} has two values. Write a list as {name}=a,b.")
    return found or None


_PARAMETER_SETTINGS: dict[str, Any] = {
    "metavar": "NAME=VALUE",
    "multiple": True,
    "callback": _parameters,
    "help": "Templates: the value of a parameter or reference, like AWS::Region=eu-west-1; repeatable.",
}
_PARAMETER_OPTIONS = {"parameters": ("--parameter", _PARAMETER_SETTINGS)}
encoding_option = click.option("--encoding", **_FILE_OPTIONS["encoding"][1])
parameter_option = click.option("--parameter", "parameters", **_PARAMETER_SETTINGS)


def event_and_rule_options(command: _Command) -> _Command:
    """Add `event_options` and ``--parameter``, for a command that reads both events and rules."""
    return _with_options(command, _FILE_OPTIONS | _VALUE_OPTIONS | _ENVELOPE_OPTIONS | _PARAMETER_OPTIONS)


def note_unused_parameters(options: ReadOptions | None) -> None:
    """Note each ``--parameter`` of a run that reads no subscription files."""
    if options is not None and options.parameters:
        from pubsub_cluster.readers.rules.parameters import Parameters

        for found in Parameters(options.parameters).unused_notes():
            print_note(found)


def event_options(command: _Command) -> _Command:
    """Add the options for event files; the command receives them as `read_options`."""
    return _with_options(command, _FILE_OPTIONS | _VALUE_OPTIONS | _ENVELOPE_OPTIONS)


def csv_options(command: _Command, with_separator: bool = True) -> _Command:
    """Add only the options for CSV events; the command receives them as `read_options`."""
    names = ["encoding", "quotes", "header_line", *(["separator"] if with_separator else [])]
    return _with_options(command, {name: _FILE_OPTIONS[name] for name in names} | _VALUE_OPTIONS)


def subscription_options(command: _Command) -> _Command:
    """Add the options for subscription files; the command receives them as `read_options`."""
    return _with_options(
        command, _FILE_OPTIONS | {"date_format": _VALUE_OPTIONS["date_format"]} | _PARAMETER_OPTIONS
    )


def date_option(command: _Command) -> _Command:
    """Add only ``--date-format``; the command receives it in `read_options`."""
    return _with_options(command, {"date_format": _VALUE_OPTIONS["date_format"]})


def _with_options(command: _Command, options: dict[str, tuple[str, dict[str, Any]]]) -> _Command:
    @functools.wraps(command)
    def run(*args: Any, **kwargs: Any) -> Any:
        from pubsub_cluster.readers import ReadOptions

        given = {name: value for name in options if (value := kwargs.pop(name)) is not None}
        if given.get("separator") in ("tab", "\\t"):
            given["separator"] = "\t"
        try:
            read_options = ReadOptions(**given)
        except CallerError as error:
            raise click.UsageError(str(error)) from None
        return command(*args, read_options=read_options, **kwargs)

    for name, (flag, settings) in reversed(options.items()):
        click.option(flag, name, **settings)(run)
    return run


dialect_option = click.option(
    "--dialect",
    type=click.Choice(DIALECTS),
    help="Read expressions as EventBridge patterns, SNS policies, JMS selectors, Service Bus filters"
    " or the text of a search box.",
)
SCHEMA_TYPE = FileOrJson(click.Path(path_type=Path, exists=True, dir_okay=False))
schema_option = click.option(
    "--schema",
    "schema_file",
    type=SCHEMA_TYPE,
    help="The attributes' types, as for `start`.",
)


def schema_in(schema_file: Path | InlineJson | None) -> Schema:
    """Return the schema that ``--schema`` names, or the empty one."""
    from pubsub_cluster.cli.config_file import read_schema
    from pubsub_cluster.language.schema import EMPTY_SCHEMA

    return EMPTY_SCHEMA if schema_file is None else read_schema(schema_file)


def options_for(options: ReadOptions, is_sigma: bool, schema: Schema | None = None) -> ReadOptions:
    """Adapt the options to the rules: Sigma compares text, and knows which logs come in wrappers."""
    if is_sigma:
        return replace(
            options, text_columns=("*",), wrappers=LOG_WRAPPERS, detected_envelopes=("cloudwatch-logs",)
        )
    from pubsub_cluster.language.cells import ALL_READINGS

    return replace(options, schema=schema, readings=ALL_READINGS)


def with_envelope_for(options: ReadOptions, is_sns: bool, has_filter_criteria: bool) -> ReadOptions:
    """Open the envelope that the rules are written for, unless the user has chosen."""
    implied = "sns" if is_sns else "lambda" if has_filter_criteria else None
    return replace(options, envelope=options.envelope or implied)


def attribute_names(expressions: Iterable[Expression]) -> set[str]:
    """Return the attributes that some expression uses."""
    from pubsub_cluster.file_matching.projection import attributes_of

    return {name for each in expressions for name in attributes_of(each) if name is not None}


def print_note(found: Note) -> None:
    """Print how a file was read, or that it was skipped."""
    note(f"Note: {found}")


def print_bad(bad: BadLine) -> None:
    """Print an unreadable record or file."""
    note_error(bad.error, title=f"Error: {bad.place}")
