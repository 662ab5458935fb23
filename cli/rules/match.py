"""``match``: rules over event files, in this process, without a cluster."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.cli.common import EXIT_ERROR, json_option, note
from pubsub_cluster.cli.findings import FindingLog
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.cli.inputs import (
    attribute_names,
    dialect_option,
    event_and_rule_options,
    note_unused_parameters,
    options_for,
    print_note,
    schema_in,
    schema_option,
    with_envelope_for,
)
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.cli.sigma.options import (
    check_assumed,
    logsource_table,
    note_some,
    note_unused_sources,
    sigma_options,
)

if TYPE_CHECKING:
    from pubsub_cluster.cli.rules.match_run import MatchRun
    from pubsub_cluster.file_matching.report import RuleTotal
    from pubsub_cluster.file_matching.rules import RuleBook
    from pubsub_cluster.readers import ReadOptions

LEVELS = ("critical", "high", "medium", "low", "informational")


def rules_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add ``--logsources``, ``--map-file`` and ``--map``."""
    for option in (
        click.option("--logsources", "logsources_file",
                     type=click.Path(path_type=Path, exists=True, dir_okay=False),
                     help="TOML file with additional log sources and field aliases."),
        click.option("--map-file", type=click.Path(path_type=Path, exists=True, dir_okay=False),
                     help='TOML file of `old = "new"` lines, equivalent to --map.'),
        click.option("--map", "maps", multiple=True, metavar="OLD=NEW",
                     help="Rename field OLD to NEW unless the event already has NEW; repeatable."),
    ):  # fmt: skip
        command = option(command)
    return command


def renames(maps: tuple[str, ...], map_file: Path | None) -> dict[str, str]:
    """Return the mapping of old to new field names; ``--map`` overrides the file."""
    import tomllib

    from pubsub_cluster.readers.encodings import decode_text

    found: dict[str, str] = {}
    if map_file is not None:
        try:
            body = dict(_dotted(tomllib.loads(decode_text(map_file.read_bytes()))))
        except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
            raise click.BadParameter(f"{map_file} is not TOML: {error}") from None
        wrong = [name for name, new in body.items() if not isinstance(new, str) or not new]
        if wrong:
            raise click.BadParameter(f'{map_file}: {wrong[0]!r} is not given as old = "new"')
        found |= body
    for entry in maps:
        old, equals, new = entry.partition("=")
        if not (old and equals and new):
            raise click.BadParameter(f"--map {entry!r} is not of the form OLD=NEW")
        found[old] = new
    return found


def _dotted(table: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Rejoin the unquoted dotted keys that TOML reads as tables."""
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _dotted(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


def read_rules(
    paths: tuple[Path | InlineJson, ...],
    logsources_file: Path | None,
    schema_file: Path | InlineJson | None = None,
    assumed: Sequence[str] = (),
    pipelines: Sequence[Path] = (),
    dialect: str | None = None,
    event_options: ReadOptions | None = None,
) -> tuple[RuleBook, Any]:
    """Return the rules at some paths, and the table of log sources that holds for them."""
    from pubsub_cluster.base.errors import StartError
    from pubsub_cluster.file_matching.rules import is_sigma, read_book

    if schema_file is not None and any(map(is_sigma, paths)):
        raise click.UsageError("--schema is for subscriptions; Sigma rules compare all values as text")
    if dialect and any(map(is_sigma, paths)):
        raise click.UsageError("--dialect is for subscriptions, not for Sigma rules")
    if (assumed or pipelines) and not any(map(is_sigma, paths)):
        raise click.UsageError("--logsource and --pipeline are for Sigma rules")
    table = logsource_table(logsources_file, assumed)
    try:
        book = read_book(
            paths,
            table,
            schema=schema_in(schema_file),
            on_note=print_note,
            pipelines=pipelines,
            dialect=dialect,
            event_options=event_options,
        )
    except ImportError as error:
        raise StartError(f"Sigma rules cannot be read: {error}", remedy=install_advice("sigma")) from None
    if book.is_sigma:
        note_unused_parameters(event_options)
    log = FindingLog()
    for entry in book.findings:
        log.add(*entry)
    log.show()
    check_assumed(table, (rule.logsource for rule in book.rules))
    return book, table


@click.command()
@click.option("--rules", "rule_paths", required=True, multiple=True, metavar="PATH",
              type=FileOrJson(click.Path(path_type=Path, exists=True)),
              help="Subscriptions or Sigma rules, as for `load`; repeatable.")  # fmt: skip
@click.argument("events", nargs=-1, required=True, metavar="EVENTS...", type=FileOrJson())
@click.option("--min-level", type=click.Choice(LEVELS), help="Leave out Sigma rules below this level.")
@click.option("--csv", "as_csv", is_flag=True, help="Print a line per match as CSV.")
@click.option("--with-event", is_flag=True, help="Add the event to each match of --json or --csv.")
@sigma_options
@dialect_option
@schema_option
@event_and_rule_options
@rules_options
@json_option
@click.pass_context
def match(
    ctx: click.Context,
    rule_paths: tuple[Path | InlineJson, ...],
    events: tuple[str | InlineJson, ...],
    min_level: str | None,
    as_csv: bool,
    with_event: bool,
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
    """Match events against a file of rules, without a cluster.

    EVENTS are JSON, CSV, Parquet, Arrow, EVTX, Windows XML, auditd, syslog or web server logs, archives or
    folders of them, inline JSON, or - for standard input. Prints a table of the matching rules, for Sigma the
    most severe first. With --json or --csv, prints each match as it is found; for subscriptions that includes
    their owner and metadata.

    Bad lines are skipped and reported by file and line. The exit code is 1 if a line or file is unreadable,
    a rule is refused, a file has no event of a known log source, or no rule applies to the input. It is
    also 1 if nothing matches and no event has a field that the rules read, or if a rule compares dates of
    different formats.

    \b
    Example:
      pubsub-cluster match --rules alerts.csv listings.csv
      pubsub-cluster match --rules sigma-rules.zip logs/*.zip
      pubsub-cluster match --rules rules/ --min-level high --json events.ndjson.gz | jq .title
      tail -F events.ndjson | pubsub-cluster match --rules rules/ --csv -
    """
    from pubsub_cluster.system.memory import rare_collections

    ctx.with_resource(rare_collections())
    from pubsub_cluster.cli.rules.detections import DetectionPrinter
    from pubsub_cluster.cli.rules.match_run import MatchRun
    from pubsub_cluster.file_matching.readings import readings_of

    if with_event and not (as_csv or as_json):
        raise click.UsageError("--with-event needs --json or --csv")
    if as_csv and as_json:
        raise click.UsageError("--csv and --json are mutually exclusive: choose one")
    renamed = renames(maps, map_file)
    book, table = read_rules(
        rule_paths, logsources_file, schema_file, assumed, pipelines, dialect, read_options
    )
    if min_level is not None:
        book = book.at_least(min_level)
    enabled = book.without_paused()
    every, book = book, enabled.valid_at(time.time_ns() // 1_000)
    counts = {
        "paused": len(every.rules) - len(enabled.rules),
        "not valid now": len(enabled.rules) - len(book.rules),
    }
    inactive = "".join(f", {count:,} {why}" for why, count in counts.items() if count)
    options = replace(options_for(read_options, book.is_sigma, book.schema), plain_text=bool(assumed))
    if not book.is_sigma:
        options = with_envelope_for(options, book.is_sns, book.has_filter_criteria)
        names = attribute_names(book.expressions).difference(renamed.values()).union(renamed)
        options = replace(options, attributes=names, readings=readings_of(book.expressions, renamed))
    run = MatchRun(book, table, renamed, events, options)
    _print_refused(book)
    note_some("Warning", book.warnings)
    note_unused_sources(table, (each.logsource for each in book.not_applicable))
    if not book.rules:  # otherwise an empty result would look like a clean log
        note(
            f"Warning: there is no rule to match with: {_unused(book)}{inactive}. "
            "Check --rules and --min-level."
        )
    begin = time.perf_counter()
    run.read(DetectionPrinter(as_csv, with_event, book.is_sigma) if as_csv or as_json else None)
    seconds = time.perf_counter() - begin
    if not as_json and not as_csv:
        _print_table(run)
    _summary(run, seconds, inactive)
    if run.reader.bad_count or run.has_gaps or book.refused:
        ctx.exit(EXIT_ERROR)


def _print_refused(book: RuleBook) -> None:
    untitled = "without a title" if book.is_sigma else ""
    parts = ((each.where, each.title or untitled, each.reason) for each in book.refused)
    note_some("Refused", [": ".join(filter(None, each)) for each in parts])


def _unused(book: RuleBook) -> str:
    refused = f"{len(book.refused):,} refused"
    return f"{refused}, {len(book.not_applicable):,} for other logs" if book.is_sigma else refused


def _columns(run: MatchRun, totals: list[RuleTotal]) -> dict[str, Sequence[Any]]:
    """Return the table's columns by heading; subscriptions have no level, but may have an owner."""
    rules, counts, paths, lines = zip(*totals, strict=True)
    names, width = run.short_names(), len(str(max(lines)))
    columns: dict[str, Sequence[Any]] = {
        "events": counts,
        "rule": [rule.title for rule in rules],
        "first in": [names[path] for path in paths],
        # No thousands separators, so that the number can be pasted into `explain --line`.
        "line": [f"{line:>{width}}" for line in lines],
    }
    if run.book.is_sigma:
        return {"level": [rule.level or None for rule in rules], **columns}
    owners = [rule.owner for rule in rules]
    return {**columns, "owner": owners} if any(owners) else columns


def _print_table(run: MatchRun) -> None:
    from pubsub_cluster.cli.output.render import table, terminal_width

    if totals := run.totals.sorted():
        columns = _columns(run, totals)
        echo_lines(table(list(columns), list(zip(*columns.values(), strict=True)), "", terminal_width()))
    elif run.has_gaps or run.reader.bad_count:
        results = "detections" if run.book.is_sigma else "matches"
        echo(f"No {results}, but not all of the input was checked.")
    else:
        echo("No rule matched any event.")


def _summary(run: MatchRun, seconds: float, inactive: str) -> None:
    tally, book = run.detector.tally, run.book
    held = counted(len(run.totals.sorted()), "rule")
    rate = tally.event_count / seconds if seconds > 0 else 0.0
    nouns = ("detection", "detections") if book.is_sigma else ("match", "matches")
    results, events = counted(run.totals.detection_count, *nouns), counted(tally.event_count, "event")
    note(
        f"{results} of {held}; {events} in {seconds:.1f} s ({rate:,.0f} per second), "
        f"{counted(tally.blank_count, 'blank line')}, "
        f"{run.reader.bad_count:,} bad."
    )
    unknown_count = run.coverage.unknown_count
    gaps = (
        (unknown_count, "event", "of no known log source"),
        (run.coverage.uncovered_count - unknown_count, "event", "of a log source without rules"),
        (run.reader.skipped_count, "file", "skipped"),
    )
    if phrases := [f"{counted(count, noun)} {why}" for count, noun, why in gaps if count]:
        note(f"{', '.join(phrases)}.")
    note(f"{counted(len(book.rules), 'rule')} used, {_unused(book)}{inactive}.")
