"""``explain``: show why a rule matches an event or not, and list near misses."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import cluster_options, emit_json, json_option, note
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.cli.inputs import (
    dialect_option,
    event_and_rule_options,
    note_unused_parameters,
    options_for,
    print_note,
    schema_in,
    schema_option,
    with_envelope_for,
)
from pubsub_cluster.cli.output.render import counted, fields, printable
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.cli.rules.match import read_rules, renames, rules_options
from pubsub_cluster.cli.sigma.options import sigma_options

if TYPE_CHECKING:
    from pubsub_cluster.cli.rules.explain_sources import Source, Subject
    from pubsub_cluster.client import Client
    from pubsub_cluster.file_matching.event_form import EventForm
    from pubsub_cluster.language.reference.naive import Values
    from pubsub_cluster.readers import ReadOptions

MISSED_SHOWN_MAX = 4
NEAREST_MAX = 1_000


@click.command()
@click.argument("rule", required=False)
@click.option("--event", "event_file", required=True, type=FileOrJson(),
              help="The event, or a file with it as for `match`; - is standard input.")  # fmt: skip
@click.option("--line", type=click.IntRange(1), help="Line or record number [default: the first event].")
@click.option("--entry", type=click.IntRange(0), help="Position from 0 in an envelope of several events.")
@click.option("--member", help="File within a folder or archive: its name, or the end of its path.")
@click.option("--rules", "rule_paths", multiple=True, metavar="PATH",
              type=FileOrJson(click.Path(path_type=Path, exists=True)),
              help="Look RULE up in these files, as for `match`, instead of a cluster.")  # fmt: skip
@click.option("--nearest", "nearest_count", type=click.IntRange(1, NEAREST_MAX), metavar="N",
              help="List the N rules that missed the event by the fewest predicates.")  # fmt: skip
@click.option("--full", is_flag=True, help="Show all branches of long lists.")
@click.option("--sigma", "is_sigma", is_flag=True,
              help="Normalise the event, a log line, for a cluster's Sigma rules.")  # fmt: skip
@sigma_options
@dialect_option
@schema_option
@event_and_rule_options
@rules_options
@cluster_options
@json_option
def explain(
    connect: Callable[[], Client],
    rule: str | None,
    event_file: str | InlineJson,
    line: int | None,
    entry: int | None,
    member: str | None,
    rule_paths: tuple[Path | InlineJson, ...],
    nearest_count: int | None,
    full: bool,
    is_sigma: bool,
    assumed: tuple[str, ...],
    pipelines: tuple[Path, ...],
    dialect: str | None,
    schema_file: Path | InlineJson | None,
    read_options: ReadOptions,
    maps: tuple[str, ...],
    map_file: Path | None,
    logsources_file: Path | None,
    as_json: bool,
) -> None:
    """Show why a subscription or rule matches an event, or not.

    RULE is a subscription id in a running cluster, a rule's id or title (with --rules), or an expression in
    text or JSON form. Text that parses as an expression is treated as one unless --data or --endpoint is
    given.

    Prints the expression tree as written: + marks true nodes, - false ones, and each predicate is followed
    by the event's values. It also reports if the subscription is paused or outside its validity window.
    For a cluster with queues, it then says what each queue would do with the event.

    --nearest lists the rules that missed by the fewest predicates, and makes RULE optional. It pages
    through a cluster's catalogue in constant memory, without pausing matching, and stops once N rules have
    missed by a single predicate. Scanning a million subscriptions takes a minute or two.

    \b
    Example:
      pubsub-cluster explain high-price --event quotes.ndjson --line 7
      pubsub-cluster explain 'price > 100 AND symbol = "ABC"' --event '{"price": 120}'
      pubsub-cluster explain --rules rules.zip 'Mimikatz Use' --event logs.zip --line 5241
      pubsub-cluster explain --rules rules.zip --nearest 10 --event logs.zip --line 5241
    """
    from pubsub_cluster.protocol.batch.previous import with_previous

    if rule is None and nearest_count is None:
        raise click.UsageError("give a RULE, or --nearest N, or both")
    if rule_paths and (_names_cluster() or is_sigma):
        raise click.UsageError("--data, --endpoint and --sigma are for a cluster, not for --rules")
    if (assumed or pipelines) and not rule_paths:
        raise click.UsageError("--logsource and --pipeline need --rules")
    if not rule_paths:
        note_unused_parameters(read_options)
    renamed = renames(maps, map_file)
    is_expression = (
        rule is not None and not rule_paths and not _names_cluster() and _is_expression(rule, dialect)
    )
    needs_source = nearest_count is not None or not is_expression
    if schema_file is not None and needs_source and not rule_paths:
        raise click.UsageError("--schema is for an expression or --rules; a cluster has its own")
    with _source(
        rule_paths,
        logsources_file,
        schema_file,
        connect,
        is_sigma,
        assumed,
        pipelines,
        dialect,
        needs_source,
        read_options,
    ) as source:
        form = _form(source, renamed, logsources_file, schema_file, is_sigma)
        options = options_for(
            replace(read_options, member=member, plain_text=bool(assumed)), form.is_sigma, form.schema
        )
        is_sns = dialect == "sns" or (source is not None and source.is_sns)
        options = with_envelope_for(options, is_sns, source is not None and source.has_filter_criteria)
        event, number = read_event(form, event_file, line, options, entry)
        if source is not None:
            event = with_previous(event, source.previous(form.seen(event)))
        values = form.values(event)
        result: dict[str, Any] = {"line": number}
        if rule is not None:
            result |= _explain_one(
                rule, dialect, None if is_expression else source, form, event, full, as_json
            )
        if nearest_count is not None and source is not None:
            result["nearest"] = _nearest(source, values, nearest_count, as_json)
    if as_json:
        emit_json(result)


def _names_cluster() -> bool:
    given = click.get_current_context().params
    return given.get("data_dir") is not None or given.get("endpoint") is not None


def _is_expression(text: str, dialect: str | None) -> bool:
    """Return whether RULE is an expression, possibly mistyped, rather than an id."""
    from pubsub_cluster.base.errors import PubSubError
    from pubsub_cluster.cli.common import parse_expression
    from pubsub_cluster.language.syntax.json_form import expression_from_any
    from pubsub_cluster.language.syntax.text_lexer import BARE_NAME

    try:
        expression_from_any(parse_expression(text, dialect))
    except PubSubError:
        return text.lstrip().startswith("{") or " " in text.strip()
    return BARE_NAME.fullmatch(text) is None or text.upper() in ("TRUE", "FALSE")  # a lone name is an id


@contextlib.contextmanager
def _source(
    rule_paths: tuple[Path | InlineJson, ...],
    logsources_file: Path | None,
    schema_file: Path | InlineJson | None,
    connect: Callable[[], Client],
    is_sigma: bool,
    assumed: tuple[str, ...],
    pipelines: tuple[Path, ...],
    dialect: str | None,
    is_needed: bool,
    event_options: ReadOptions,
) -> Iterator[Source | None]:
    """Give the rules of the files, else the cluster's subscriptions if they are needed."""
    from pubsub_cluster.base.errors import ClusterError
    from pubsub_cluster.cli.rules.explain_sources import ClusterSource, RuleSource

    if rule_paths:
        yield RuleSource(
            *read_rules(rule_paths, logsources_file, schema_file, assumed, pipelines, dialect, event_options)
        )
    elif is_needed:
        try:
            client = connect()
        except ClusterError as error:
            error.remedy = f"{error.remedy}\nOr look in files: --rules PATH."
            raise
        with client:
            yield ClusterSource(client, is_sigma)
    else:
        yield None


def _form(
    source: Source | None,
    renamed: dict[str, str],
    logsources_file: Path | None,
    schema_file: Path | InlineJson | None,
    is_sigma: bool,
) -> EventForm:
    from pubsub_cluster.cli.sigma.options import sigma_form
    from pubsub_cluster.file_matching.event_form import EventForm

    if source is None and is_sigma:
        return sigma_form(renamed, logsources_file, schema_in(schema_file))
    if source is None:
        return EventForm(None, renamed, schema=schema_in(schema_file))
    return source.form(renamed, logsources_file)


def read_event(
    form: EventForm,
    source: str | InlineJson,
    line: int | None,
    options: ReadOptions,
    entry: int | None = None,
) -> tuple[dict[str, Any], int]:
    """Return one event of a file, as `EventForm.flat` does, and the number of its line.

    Raises
    ------
    EventError
        There is no such line, or it is no event.
    """
    from pubsub_cluster.base.errors import EventError
    from pubsub_cluster.readers import BadLine, Note, Reader

    errors: list[BadLine] = []

    def is_wanted(number: int, position: int | None) -> bool:
        return line in (None, number) and entry in (None, position or 0)

    def on_bad(bad: BadLine) -> None:
        if not errors and (bad.line == 0 or is_wanted(bad.line, bad.error.fields.get("entry", entry))):
            errors.append(bad)

    found: dict[str, tuple[int, bytes]] = {}
    last = 0
    for block in Reader(source, options, on_bad=on_bad, on_note=print_note).blocks():
        last = block.numbers[-1]
        for at, number in enumerate(block.numbers if line is None or line in block.numbers else ()):
            if block.path in found:
                break
            if is_wanted(number, position := block.entry(at)) and (line or block.lines[at].strip()):
                found[block.path] = number, block.lines[at]
                if entry is None and position is not None:
                    shown = f"line {number} holds several events; this is --entry {position}."
                    print_note(Note(block.path, shown))
        if len(found) > 1:
            raise EventError(
                "--member names several files", seen=list(found), remedy="Give more of the path."
            )
        if found and options.member is None:
            break
    number, text = next(iter(found.values()), (0, b""))
    if errors and (not found or 0 < errors[0].line < number):
        errors[0].error.seen = errors[0].error.seen or errors[0].place
        raise errors[0].error
    if found:
        event = form.flat(text)
        if event is None:
            raise EventError("this line is blank", seen=number)
        return event, number
    raise EventError(
        "the file has no such event",
        seen={"line": line, "member": options.member} | ({} if entry is None else {"entry": entry}),
        limit=f"lines 1 to {last}" if last else None,
        remedy="Lines are numbered from 1; --member names a file within an archive.",
    )


def _explain_one(
    rule: str,
    dialect: str | None,
    source: Source | None,
    form: EventForm,
    event: dict[str, Any],
    full: bool,
    as_json: bool,
) -> dict[str, Any]:
    from pubsub_cluster.cli.common import parse_expression
    from pubsub_cluster.language.lint.linter import lint
    from pubsub_cluster.language.reference.explain import (
        CHILDREN_SHOWN_MAX,
        explain,
        explanation_to_json,
        tree_lines,
    )
    from pubsub_cluster.language.syntax.json_form import expression_from_any

    subject, schema = None, form.schema
    if source is None:
        expression = expression_from_any(parse_expression(rule, dialect))
        for finding in lint(parse_expression(rule, dialect), schema):
            note(f"Warning: {finding}")
    else:
        subject, expression = source.find(rule)
    explained = explain(expression, form.values(event), schema)
    queues = source.queues(subject.id, form.seen(event), explained.holds) if source and subject else None
    if as_json:
        about = {} if subject is None else _about(subject)
        details = {"details": subject.details} if subject is not None and subject.details else {}
        title = None if subject is None else subject.title
        outcomes = queues.to_json() if queues else {}
        return {"title": title, **about, **details, **explanation_to_json(explained), **outcomes}
    if subject is not None:
        echo(str(subject))
        if subject.details:
            echo_lines(fields(subject.details))
    echo_lines("\n".join(map(printable, tree_lines(explained, None if full else CHILDREN_SHOWN_MAX))))
    held = f"holds, but does not match: it is {subject.obstacle}" if subject and subject.obstacle else "holds"
    echo_lines(held if explained.holds else _missed_by(explained.misses))
    for line in queues.lines() if queues else ():
        echo(line)
    return {}


def _about(subject: Subject) -> dict[str, Any]:
    """Return a rule's id, level and state for JSON output."""
    return {
        "rule_id": subject.id,
        "level": subject.level or None,
        "valid_now": subject.is_valid,
        "enabled": subject.enabled,
    }


def _missed_by(count: int) -> str:
    return f"does not hold: {counted(count, 'predicate')} would have to change"


def _nearest(source: Source, values: Values, count: int, as_json: bool) -> list[dict[str, Any]]:
    from pubsub_cluster.language.reference.explain import atom_line, missed_predicates, nearest

    found = nearest(source.all(), values, count, source.schema)
    records = []
    subjects = source.subjects([near.subscription for near in found])
    for near, subject in zip(found, subjects, strict=True):
        missed = missed_predicates(near.explained)
        records.append(
            {
                "title": subject.title,
                **_about(subject),
                "misses": near.explained.misses,
                "missed": [atom_line(atom) for atom in missed],
            }
        )
        if as_json:
            continue
        echo(f"{near.explained.misses:>3}  {subject}")
        for atom in missed[:MISSED_SHOWN_MAX]:
            echo(f"       {'needs not' if atom.holds else 'needs'}: {atom_line(atom)}")
        if len(missed) > MISSED_SHOWN_MAX:
            echo(f"       ... and {len(missed) - MISSED_SHOWN_MAX:,} more")
    if not found:
        note("No near misses: every rule holds on this event.")
    return records
