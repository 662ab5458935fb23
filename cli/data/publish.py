"""``publish``: events from files, arguments or a pipe, and what they match."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import EventError, LimitError, PubSubError, error_from_dict
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_json,
    emit_lines,
    json_option,
    note,
    note_error,
)
from pubsub_cluster.cli.data.batches import Batch, Batcher
from pubsub_cluster.cli.inline import FileOrJson
from pubsub_cluster.cli.inputs import event_options, options_for
from pubsub_cluster.cli.output.render import counted, printable
from pubsub_cluster.cli.output.terminal import echo_lines
from pubsub_cluster.cli.rules.match import renames, rules_options
from pubsub_cluster.language.timestamps import parse_timestamp

if TYPE_CHECKING:
    from pubsub_cluster.client import Client, Matches
    from pubsub_cluster.client.operations.calls import AnswerName
    from pubsub_cluster.readers import ReadOptions
    from pubsub_cluster.readers.containers import Input

IDS_SHOWN_MAX = 8


def _published(client: Client, batch: Batch, **how: Any) -> Matches:
    """Publish a batch, reporting an oversized event like any other refused event."""
    from pubsub_cluster.client import Matches

    if isinstance(batch.data, PubSubError):
        return Matches(1, 0, None, None, None, {0: batch.data}, 0, 0)
    if batch.unopened is not None:
        client.report_unopened(batch.unopened)
    try:
        return client.publish(batch.data, strict=False, **how)
    except LimitError as error:
        if batch.event_count > 1 or error.fields.get("limit_name") != "batch_size_bytes_max":
            raise
        refused = EventError(
            "the event exceeds the maximum batch size in bytes",
            seen=error.seen,
            limit=error.limit,
            remedy="Make the event smaller, or raise the cluster's limit batch_size_bytes_max.",
        )
        return Matches(1, 0, None, None, None, {0: refused}, 0, 0)


@click.command()
@click.argument("file", nargs=-1, required=True, metavar="EVENTS...",
                type=FileOrJson(click.Path(exists=True, allow_dash=True)))  # fmt: skip
@click.option("--batch", "events_per_batch", type=click.IntRange(1, 65_536), default=1000, show_default=True,
              help="Events per batch.")  # fmt: skip
@click.option("--counts", is_flag=True, help="Print match counts instead of subscription ids.")
@click.option("--valid-until", metavar="TIMESTAMP",
              help="Retain the events until this time, for later subscriptions.")  # fmt: skip
@click.option("--sigma", is_flag=True,
              help="EVENTS are logs: normalise them for Sigma rules, as `match` does.")  # fmt: skip
@event_options
@rules_options
@cluster_options
@json_option
def publish(
    connect: Callable[[], Client],
    file: tuple[Input, ...],
    events_per_batch: int,
    counts: bool,
    valid_until: str | None,
    sigma: bool,
    read_options: ReadOptions,
    maps: tuple[str, ...],
    map_file: Path | None,
    logsources_file: Path | None,
    as_json: bool,
) -> None:
    """Publish events and print their matches.

    EVENTS are JSON, CSV, Parquet or Arrow files, archives or folders of them, inline JSON, or - for standard
    input. They are published in the order given. Prints one line per event, a JSON object with --json. Lines
    from a pipe wait at most 0.1 s to be batched.

    The exit code is 1 if an event is refused. If a whole batch is refused, the command stops and reports
    its line range. Use --sigma for rules loaded with `load --format sigma`.

    \b
    Example:
      pubsub-cluster publish '{"origin": "JFK", "dest": "LAX", "dep_delay": 75}'
      pubsub-cluster publish january.csv february.ndjson --json
      tail -F events.ndjson | pubsub-cluster publish - --counts
    """
    from pubsub_cluster.language.schema import Schema

    until = parse_timestamp("--valid-until", valid_until)
    if not sigma and (maps or map_file or logsources_file):
        raise click.UsageError("--map, --map-file and --logsources require --sigma")
    convert = None
    if sigma:
        from pubsub_cluster.cli.sigma.publish import LogLines

        convert = LogLines(renames(maps, map_file), logsources_file)
    with connect() as client:
        hello = client.hello()
        limits, options = hello["limits"], options_for(read_options, sigma, Schema.from_json(hello["schema"]))
        events_max, size_bytes_max = limits["events_per_batch_max"], limits["batch_size_bytes_max"]
        batches = Batcher(min(events_per_batch, events_max), size_bytes_max).read(file, options, convert)
        answer: AnswerName = "counts" if counts else "handles"
        done = publish_all(client, batches, file, as_json, answer=answer, ids=not counts, valid_until=until)
    events, matched = counted(done.event_count, "event"), counted(done.match_count, "match", "matches")
    note(f"{events}, {matched}, {done.refused_count:,} refused.")
    if done.refused_count:
        raise SystemExit(EXIT_ERROR)


@dataclass(slots=True)
class PublishTotals:
    """Running totals of a publish command."""

    event_count: int = 0
    match_count: int = 0
    refused_count: int = 0


def publish_all(
    client: Client, batches: Iterable[Batch], inputs: Sequence[Input], as_json: bool, **how: Any
) -> PublishTotals:
    """Publish batches and print their matches; an error names its file, unless that is the only input.

    Raises
    ------
    PubSubError
        A whole batch was refused or reading failed. `fields` has the number of events published
        and the range of the failed batch.
    """
    done = PublishTotals()
    obvious_paths = (str(Path(str(inputs[0]))), "<stdin>") if len(inputs) == 1 else ()
    batch: Batch | None = None
    try:
        for batch in batches:
            matches = _published(client, batch, **how)
            _print(batch, matches, done.event_count, batch.path in obvious_paths, as_json)
            done.event_count += matches.event_count
            done.match_count += matches.match_count
            done.refused_count += len(matches.refused)
            batch = None
    except PubSubError as error:
        _report_position(error, batch, done.event_count, obvious_paths)
        raise
    return done


def _report_position(
    error: PubSubError, batch: Batch | None, published_count: int, obvious_paths: Sequence[str]
) -> None:
    """Print the position of a failure and add it to the error's fields."""
    before = f"{counted(published_count, 'event')} published before"
    error.fields["published_count"] = published_count
    if batch is None:
        note(f"{before}.")
        return
    first, last = published_count, published_count + batch.event_count - 1
    error.fields |= {"first_event": first, "last_event": last}
    place = _span("event", first, last)
    if batch.lines:
        error.fields |= {"first_line": batch.lines[0], "last_line": batch.lines[-1]}
        place = f"{_span('line', batch.lines[0], batch.lines[-1])} ({place})"
    if batch.path not in obvious_paths:
        error.fields["path"] = batch.path
        place += f" in {printable(batch.path)}"
    note(f"Not published or not acknowledged: {place}; {before}.")


def _span(one: str, first: int, last: int) -> str:
    return f"{one} {first}" if first == last else f"{one}s {first} to {last}"


def _print(batch: Batch, matches: Matches, first_event: int, is_path_obvious: bool, as_json: bool) -> None:
    """Print the events between refusals with one call; one for each takes longer than matching."""
    found: Sequence[Any]
    line_of: Callable[[Any], str]
    if matches.ids is not None and matches.offsets is not None:
        ids = matches.ids
        key, line_of = "matches", _line_of_ids
        found = [ids[start:stop] for start, stop in pairwise(matches.offsets.tolist())]
    else:
        key, line_of = "match_count", _line_of_count
        found = [] if matches.counts is None else matches.counts.tolist()

    def record(at: int, fields: dict[str, Any]) -> dict[str, Any]:
        fields = {"event_index": first_event + at, **fields}
        if batch.entries and batch.entries[at] is not None:
            fields["entry"] = batch.entries[at]
        return fields

    start = 0
    for stop in *sorted(matches.refused), matches.event_count:
        if as_json:
            emit_lines([record(at, {key: found[at]}) for at in range(start, stop)])
        elif lines := [f"event {first_event + at}: {line_of(found[at])}" for at in range(start, stop)]:
            echo_lines("\n".join(lines))
        if stop in matches.refused:
            line = {"line": batch.lines[stop]} if batch.lines else {}
            refusal = record(stop, {**line, "error": matches.refused[stop].to_dict()})
            (emit_json if as_json else _note_refusal)(
                refusal if is_path_obvious else refusal | {"path": batch.path}
            )
        start = stop + 1


def _note_refusal(record: dict[str, Any]) -> None:
    place = f" (line {record['line']})" if "line" in record else ""
    place += f", entry {record['entry']} of its envelope" if "entry" in record else ""
    place += f" in {record['path']}" if "path" in record else ""
    note_error(error_from_dict(record["error"]), title=f"Error: event {record['event_index']}{place}")


def _line_of_count(count: int) -> str:
    return counted(count, "match", "matches")


def _line_of_ids(ids: Sequence[str]) -> str:
    if not ids:
        return "0 matches"
    more = f" and {len(ids) - IDS_SHOWN_MAX:,} more" if len(ids) > IDS_SHOWN_MAX else ""
    return f"{_line_of_count(len(ids))}: {printable(', '.join(ids[:IDS_SHOWN_MAX]))}{more}"
