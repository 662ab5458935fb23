"""``check``: lint subscriptions and try them on events, without subscribing."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import CallerError, DuplicateIdError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_json,
    is_running,
    json_option,
    note,
    parse_expression,
    resolve_data_dir,
)
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.cli.inputs import (
    dialect_option,
    event_and_rule_options,
    note_unused_parameters,
    options_for,
    print_bad,
    print_note,
    schema_in,
    schema_option,
    with_envelope_for,
)
from pubsub_cluster.cli.output.render import counted, printable
from pubsub_cluster.cli.output.terminal import echo_lines
from pubsub_cluster.language.dialects import item_fields
from pubsub_cluster.protocol.paths import default_endpoint

if TYPE_CHECKING:
    from pubsub_cluster.cli.rules.field_search import FieldSearch
    from pubsub_cluster.client import Client
    from pubsub_cluster.language.schema import Schema
    from pubsub_cluster.preview.report import Preview
    from pubsub_cluster.preview.run import Candidate
    from pubsub_cluster.protocol.batch import Payload
    from pubsub_cluster.readers import BadLine, Reader, ReadOptions

# A mistyped file name would otherwise parse as a Boolean attribute.
_FILE_NAME = re.compile(r"[\w./~-]+\.(txt|n?d?jsonl?|[ct]sv|xlsx|parquet|gz|zst|zip|ya?ml)|[\w.~-]*/[\w./-]*")


@click.command()
@click.argument("subject", nargs=-1, required=True, metavar="EXPRESSION|FILE...")
@click.option("--events", multiple=True, type=FileOrJson(),
              help="Events to test on; repeatable, - is standard input.")  # fmt: skip
@click.option("--examples", type=click.IntRange(0), default=3, show_default=True, help="Matches to show.")
@click.option("--time-limit", "time_limit_s", type=click.FloatRange(0), default=30.0, show_default=True,
              metavar="SECONDS", help="Stop testing events after this long.")  # fmt: skip
@click.option("--strict", is_flag=True, help="Exit with 1 if there is a warning, except an advisory one.")
@dialect_option
@schema_option
@event_and_rule_options
@cluster_options
@json_option
def check(
    connect: Callable[[], Client],
    subject: tuple[str, ...],
    events: tuple[str | InlineJson, ...],
    examples: int,
    time_limit_s: float,
    strict: bool,
    dialect: str | None,
    schema_file: Path | InlineJson | None,
    read_options: ReadOptions,
    as_json: bool,
) -> None:
    """Try subscriptions without subscribing.

    Reports the match rate, examples and likely mistakes, such as a misspelt attribute or a string compared
    with numbers. It also warns of a subscription that is tested on every event. Give one expression,
    or any files that `load` reads.

    A running cluster supplies the schema and a sample of its recent events; --schema and --events replace
    them. No cluster is needed, unless an option or $PUBSUB_CLUSTER_ENDPOINT names one. The exit code is 1
    if a subscription is invalid, or if the given events are unreadable, have no field of the subscriptions,
    or have dates in another format than theirs.

    \b
    Example:
      pubsub-cluster check 'price > 100 AND city = "Berlin"'
      pubsub-cluster check 'price > 100' --events '[{"price": 120}, {"price": "80"}]'
      pubsub-cluster check alerts.ndjson --events listings.csv --strict
    """
    from pubsub_cluster.cli.rules.field_search import FieldSearch
    from pubsub_cluster.file_matching.event_form import EventForm
    from pubsub_cluster.file_matching.readings import readings_of
    from pubsub_cluster.language.lint.findings import ADVICE
    from pubsub_cluster.preview.run import preview_all
    from pubsub_cluster.protocol.disabled_rules import is_disabled_rule
    from pubsub_cluster.readers import Reader
    from pubsub_cluster.system.memory import rare_collections

    if len(subject) > 1 and not all(map(_is_file, subject)):
        raise click.UsageError(
            "give one expression, in quotes, or only files. Repeat --events for each file of events."
        )
    if "-" in subject and "-" in events:
        raise click.UsageError("standard input cannot hold both the subscriptions and the events.")
    schema, limits = schema_in(schema_file), DEFAULT_LIMITS
    payloads: Iterable[Payload] = ()
    given = click.get_current_context().params
    is_named = any(map(given.get, ("data_dir", "endpoint", "credentials", "tenant"))) or default_endpoint()
    if is_named or is_running(resolve_data_dir(None)):
        with connect() as client:
            cluster_schema, limits, payloads = client.sample()
        schema = schema if schema_file else cluster_schema
    click.get_current_context().with_resource(rare_collections())
    candidates, invalid_count = _read_candidates(subject, dialect, schema, limits, as_json, read_options)
    if not candidates:
        raise CallerError("there is no valid subscription to check", seen=" ".join(subject))
    from pubsub_cluster.language.dialects.exports import is_filter_criteria  # imports NumPy

    read_options = with_envelope_for(
        read_options,
        all(origin.get("dialect", dialect) == "sns" for origin, _ in candidates),
        any(is_filter_criteria(origin.get("metadata")) for origin, _ in candidates),
    )
    trees = [tree for _, each in candidates for tree in (each.tree, *each.conditions)]
    read_options = replace(options_for(read_options, False, schema), readings=readings_of(trees))
    reader = Reader(events, read_options, on_bad=print_bad, on_note=print_note)
    fields = FieldSearch(trees, EventForm())
    if events:
        payloads = _payloads(reader, fields)
    elif not payloads:
        note("Note: there are no events to test on. Pass --events, or publish some to a running cluster.")
    previews = preview_all([each for _, each in candidates], payloads, schema, limits, examples, time_limit_s)
    for (origin, _), preview in zip(candidates, previews, strict=True):
        _print(origin, preview, as_json)
    if no_fields := fields.warning(reader.columns):
        note(f"Warning: {no_fields}")
    judged = [
        each for (origin, _), each in zip(candidates, previews, strict=True) if not is_disabled_rule(origin)
    ]
    warned_count = sum(bool(each.warnings) for each in previews)
    if (total := len(previews) + invalid_count) > 1:
        note(
            f"Checked {counted(total, 'subscription')}: {invalid_count:,} invalid, {warned_count:,} with "
            "warnings."
        )
    if (
        invalid_count
        or reader.bad_count
        or (events and previews[0].refused_count)
        or (events and any(one.code == "date_format" for each in judged for one in each.warnings))
        or (no_fields and judged and not any(each.match_count for each in previews))
        or (strict and any(one.code not in ADVICE for each in judged for one in each.warnings))
    ):
        raise SystemExit(EXIT_ERROR)


def _is_file(subject: str) -> bool:
    return subject == "-" or os.path.exists(subject) or bool(_FILE_NAME.fullmatch(subject))


def _read_candidates(
    subjects: Sequence[str],
    dialect: str | None,
    schema: Schema,
    limits: Limits,
    as_json: bool,
    event_options: ReadOptions,
) -> tuple[list[tuple[dict[str, Any], Candidate]], int]:
    """Return the valid subscriptions with their origins, and how many others were reported."""
    from pubsub_cluster.calls.changes import expression_json
    from pubsub_cluster.language.lint.linter import Linter
    from pubsub_cluster.language.record import record_of
    from pubsub_cluster.preview.run import Candidate
    from pubsub_cluster.readers import BadLine, SubscriptionReader
    from pubsub_cluster.registry.clear_conditions import check_condition

    if not _is_file(subjects[0]):
        note_unused_parameters(event_options)
        expression = expression_json(parse_expression(subjects[0], dialect))
        return [({}, Candidate(expression, schema, limits))], 0

    def on_bad(bad: BadLine) -> None:
        print_bad(bad)
        if as_json:
            emit_json({"file": bad.path, "line": bad.line, "error": bad.error.to_dict()})

    reader = SubscriptionReader(
        subjects, on_bad=on_bad, on_note=print_note, dialect=dialect, event_options=event_options
    )
    found, linter = [], Linter(schema)
    ids: set[str | None] = set()
    for block, number, item in reader.items():
        origin = {"file": block.path, "line": number, "id": item.get("id"), **item_fields(item["expr"])}
        try:
            record = record_of(item, limits)
            if record.id is not None and record.id in ids:
                raise DuplicateIdError(
                    "an earlier rule has this id", seen=record.id, remedy="Use unique ids."
                )
            if not record.enabled:
                origin["enabled"] = False
            if record.metadata is not None:
                origin["metadata"] = item["metadata"]
            window = record.valid_from, record.valid_until
            candidate = Candidate(expression_json(item["expr"]), schema, limits, window, linter=linter)
            if record.clear_when is not None:
                candidate.findings = [
                    *candidate.findings,
                    *check_condition(record.clear_when, schema, limits, candidate.form),
                ]
                candidate.add_condition(record.clear_when, limits)
            found.append((origin, candidate))
            ids.add(record.id)
        except CallerError as error:
            reader.bad(BadLine(block.file, number, error, block.path))
    return found, reader.bad_count


def _payloads(reader: Reader, fields: FieldSearch) -> Iterator[Payload]:
    from pubsub_cluster.protocol.batch.payload import payload_from_lines

    for block in reader.blocks():
        fields.add(block)
        yield payload_from_lines([line for _, line in block.numbered()])


def _print(origin: dict[str, Any], preview: Preview, as_json: bool) -> None:
    place = f"{origin['file']}:{origin['line']}: " if origin else ""
    if as_json:
        emit_json(origin | preview.to_json())
    else:
        lines = [f"{place}{origin['id'] or origin['expr']}"] if origin else []
        if not origin.get("enabled", True):
            lines.append("  It is paused and matches nothing. If it were enabled:")
        lines += [f"  {line}" if origin else line for line in preview.lines()]
        echo_lines("\n".join(map(printable, lines)))
    for finding in preview.warnings:
        note(f"Warning: {place}{finding}")
