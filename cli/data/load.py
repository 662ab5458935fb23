"""``load``: bulk-load subscriptions from files.

A line that cannot be parsed, or that the cluster refuses, is skipped and reported by number. The file is
streamed, so it may be larger than memory.
"""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from pubsub_cluster.base.errors import (
    CallerError,
    PubSubError,
)
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_json,
    json_option,
    note,
    note_error,
)
from pubsub_cluster.cli.data.listing import described, line_of
from pubsub_cluster.cli.findings import FindingLog
from pubsub_cluster.cli.inline import FileOrJson, InlineJson
from pubsub_cluster.cli.inputs import (
    dialect_option,
    note_unused_parameters,
    print_note,
    schema_in,
    schema_option,
    subscription_options,
)
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.cli.replacing import replace_existing
from pubsub_cluster.cli.sigma.options import sigma_options

if TYPE_CHECKING:
    from pubsub_cluster.client import Client, Subscription
    from pubsub_cluster.language.schema import Schema
    from pubsub_cluster.readers import BadLine, ReadOptions, SubscriptionReader
    from pubsub_cluster.readers.subscriptions import Entry

RESULTS_PER_CHUNK = 20_000
ERRORS_SHOWN_MAX = 20
ERRORS_KEPT_MAX = 10_000
if TYPE_CHECKING:
    from pubsub_cluster.client import Client


@dataclass(slots=True)
class LoadTotals:
    """Counts and errors for the lines up to `line_number`."""

    loaded_count: int = 0
    line_number: int = 0
    replaced_count: int = 0
    refused_count: int = 0
    errors: list[BadLine] = field(default_factory=list)
    findings: FindingLog = field(default_factory=FindingLog)

    def refuse(self, bad: BadLine) -> None:
        """Count a bad line or file; keep at most `ERRORS_KEPT_MAX` errors."""
        self.refused_count += 1
        if len(self.errors) < ERRORS_KEPT_MAX:
            self.errors.append(bad)


def load_items(
    client: Client,
    reader: SubscriptionReader,
    tally: LoadTotals,
    on_chunk: Callable[[int], None],
    owner: str | None = None,
    replace: bool = False,
) -> None:
    """Subscribe all that `reader` yields, calling ``on_chunk(bytes_read)`` after each chunk.

    With `replace`, an item whose id exists updates that subscription, and one without an id gets a stable
    one. `tally` is valid even if this raises.
    """
    from pubsub_cluster.readers import BadLine

    in_flight: deque[Entry] = deque()
    sets: dict[str, tuple[str, int, list[str]]] = {}  # the place of the first member, and the ids

    def items() -> Iterator[dict[str, Any]]:
        entries = reader.items(owner, not isinstance(client, _DryRun), "" if replace else None)
        for entry in _noting_repeats(entries, tally.findings) if replace else entries:
            in_flight.append(entry)
            yield _without_set(entry[2])

    # Reading overlaps with the requests in flight, also across chunks.
    coming = client.subscribe_stream(items(), retained=0, strict=False)
    last_block = None
    while results := list(islice(coming, RESULTS_PER_CHUNK)):
        entries = [in_flight.popleft() for _ in results]
        if replace:
            tally.replaced_count += replace_existing(
                client, [_without_set(item) for _, _, item in entries], results
            )
        size_bytes = 0
        for (block, number, item), result in zip(entries, results, strict=True):
            if block is not last_block:
                last_block, size_bytes = block, size_bytes + block.stored_bytes
            if isinstance(result, PubSubError):
                tally.refuse(BadLine(block.file, number, result, block.path))
            else:
                tally.loaded_count += 1
                if "set" in item:
                    sets.setdefault(item["set"], (block.path, number, []))[2].append(result.id)
                if result.warnings:
                    tally.findings.add(block.path, number, result.warnings)
        tally.line_number = entries[-1][1]
        on_chunk(size_bytes)
    tally.errors.sort(key=lambda bad: (bad.path, bad.line == 0, bad.line))
    for name, (path, number, ids) in sets.items():
        if (warning := restore_set(client, name, ids)) is not None:
            tally.findings.add(path, number, [("set_not_restored", warning)])


def _without_set(item: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in item.items() if name != "set"} if "set" in item else item


def _noting_repeats(entries: Iterator[Entry], findings: FindingLog) -> Iterator[Entry]:
    """Warn of an id that occurs twice, where the later item would silently replace the earlier."""
    seen: set[str] = set()
    for block, number, item in entries:
        if isinstance(name := item["id"], str):
            if name in seen:
                text = f"the id {name} occurs earlier in the input, and the last one wins. Use unique ids."
                findings.add(block.path, number, [("repeated_id", text)])
            seen.add(name)
        yield block, number, item


class _DryRun:
    """Takes a client's place with an embedded engine, which checks subscriptions as a cluster does."""

    def __init__(self, schema: Schema) -> None:
        from pubsub_cluster.embedded import Engine

        self._engine = Engine(schema=schema, sampling=False)
        self.update_many, self.describe_many = self._engine.update_many, self._engine.describe_many

    def subscribe_stream(
        self, items: Iterator[dict[str, Any]], retained: int, strict: bool
    ) -> Iterator[Subscription | PubSubError]:
        while some := list(islice(items, RESULTS_PER_CHUNK)):
            yield from self._engine.subscribe_many(some, strict=strict)


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, type=FileOrJson())
@click.option(
    "--format",
    "file_format",
    type=click.Choice(["lines", "sigma"]),
    default="lines",
    show_default=True,
    help="Subscriptions in any file format (lines), or Sigma rules.",
)
@click.option("--owner", help="Owner for rules, and for lines that specify none.")
@click.option("--replace", is_flag=True, help="Update a subscription whose id exists; see above.")
@click.option("--dry-run", is_flag=True, help="Check the files without loading them; needs no cluster.")
@click.option(
    "--logsources",
    "logsources_file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Sigma: TOML file with additional log sources and field aliases.",
)
@click.option(
    "--sample",
    "sample_paths",
    multiple=True,
    metavar="EVENTS",
    type=FileOrJson(),
    help="Logs to sample for the cost estimates of --dry-run; repeatable.",
)
@dialect_option
@schema_option
@subscription_options
@sigma_options
@cluster_options
@json_option
def load(
    connect: Callable[[], Client],
    paths: tuple[str | InlineJson, ...],
    file_format: str,
    owner: str | None,
    replace: bool,
    dry_run: bool,
    logsources_file: Path | None,
    sample_paths: tuple[str | InlineJson, ...],
    assumed: tuple[str, ...],
    pipelines: tuple[Path, ...],
    dialect: str | None,
    schema_file: Path | InlineJson | None,
    read_options: ReadOptions,
    as_json: bool,
) -> None:
    """Load subscriptions or Sigma rules from files.

    PATH is a file, archive or folder with one subscription per line, JSON or YAML documents, or a CSV or
    Parquet table. It may also be inline JSON, or - for standard input.

    A subscription is either a bare expression, in text or JSON form, or an object or row with "expr" and
    optionally "id", "owner", "metadata" (an object), "enabled", "clear_when", "queue" (a name or a list),
    "valid_from" and "valid_until" (a date, RFC 3339 or microseconds since the epoch). Lines that start with #
    are comments. Bad lines are skipped and reported by number, and the exit code is then 1.

    Lines that `list` printed for the members of a set make that set again, unless it exists.

    A "dialect" member overrides --dialect. CloudFormation and SAM templates, `terraform show -json`, Lambda
    filter criteria and the AWS CLI's exports need neither (see docs/guides/dialects.md).

    --replace changes only the members that an item gives, and refuses one that names another owner; HTTP's
    replace=true also clears the others. An item without an id gets one from its file's name or its content.
    Nothing is removed: use `apply` to make the cluster equal to the files.

    With --format sigma, each PATH is a rule file, folder or zip archive. The rule's id becomes the
    subscription id; its title, level and tags become metadata. An unsupported rule is reported with the
    reason and is never partly loaded. Events must be normalised, with `publish --sigma` or
    pubsub_cluster.sigma_rules.events. --dry-run lists each rule's status and estimated cost per event, most
    expensive first (see docs/guides/dialects.md).

    \b
    Example:
      pubsub-cluster load alerts.ndjson --owner ann
      pubsub-cluster load --format sigma rules/ --dry-run --sample logs.zip
    \b
    alerts.ndjson:
      {"id": "late", "expr": "origin = 'JFK' AND dep_delay > 60", "owner": "ann"}
      {"attr": "dest", "op": "in", "value": ["LAX", "SFO"]}
      carrier = "UA" AND NOT dest = "ORD"
    """
    if schema_file is not None and (not dry_run or file_format == "sigma"):
        raise click.UsageError("--schema is for a --dry-run of subscriptions; a cluster has its own.")
    if file_format == "sigma":
        from pubsub_cluster.cli.sigma.load import load_into, read_rules, show_rules

        if dialect:
            raise click.UsageError("--dialect is for subscriptions, not for Sigma rules.")
        if sample_paths and not dry_run:
            raise click.UsageError("--sample requires --dry-run.")
        if any(isinstance(path, InlineJson) for path in paths):
            raise click.UsageError("Sigma rules are read from files, not from inline JSON.")
        note_unused_parameters(read_options)
        found = read_rules(list(map(str, paths)), logsources_file, assumed, pipelines)
        if dry_run:
            show_rules(found, sample_paths, logsources_file, as_json, plain_text=bool(assumed))
        else:
            load_into(connect, found, owner, replace, as_json)
        return
    if logsources_file is not None or sample_paths or assumed or pipelines:
        raise click.UsageError("--pipeline, --logsource, --sample and --logsources require --format sigma.")
    for path in paths:
        if isinstance(path, str) and path != "-" and not Path(path).exists():
            raise click.UsageError(f"cannot read {path}: No such file or directory")
    from pubsub_cluster.readers import SubscriptionReader
    from pubsub_cluster.system.memory import rare_collections

    begin, tally = time.monotonic(), LoadTotals()
    reader = SubscriptionReader(
        paths, read_options, on_bad=tally.refuse, on_note=print_note, dialect=dialect, keeps_sets=not dry_run
    )
    with contextlib.ExitStack() as stack:
        if dry_run:
            client = cast("Client", _DryRun(schema_in(schema_file)))
        else:
            client = stack.enter_context(connect())
            stack.enter_context(_report_partial_load(tally, reader))
        with (
            Progress("Checking" if dry_run else "Loading", reader.size_bytes(), "B") as bar,
            rare_collections(),
        ):
            load_items(
                client,
                reader,
                tally,
                lambda size: bar.advance(size, f"{tally.loaded_count:,} done"),
                owner,
                replace,
            )
    _print_totals(tally, reader, time.monotonic() - begin, dry_run, as_json)
    _report(tally, reader, "; the others are loaded" if tally.loaded_count and not dry_run else "")
    if tally.refused_count:
        raise SystemExit(EXIT_ERROR)


def _print_totals(
    tally: LoadTotals, reader: SubscriptionReader, seconds: float, dry_run: bool, as_json: bool
) -> None:
    rate = tally.loaded_count / seconds if seconds > 0 else 0.0
    if as_json:
        # A damaged file is reported at the first line that was not read.
        errors = [
            {
                "line": bad.line or reader.last_numbers.get(bad.path, 0) + 1,
                "path": bad.path,
                "error": bad.error.to_dict(),
            }
            for bad in tally.errors
        ]
        emit_json(
            {
                "valid" if dry_run else "loaded": tally.loaded_count,
                "replaced": tally.replaced_count,
                "refused": tally.refused_count,
                "seconds": round(seconds, 3),
                "per_second": round(rate),
                "errors": errors,
                **({"warnings": tally.findings.items} if tally.findings.items else {}),
            }
        )
    elif dry_run:
        echo(f"{counted(tally.loaded_count, 'valid subscription')}; nothing was loaded.")
    else:
        replaced = f", {tally.replaced_count:,} of them replaced," if tally.replaced_count else ""
        loaded = counted(tally.loaded_count, "subscription")
        echo(f"Loaded {loaded}{replaced} in {seconds:.1f} s ({rate:,.0f} per second).")


@contextlib.contextmanager
def _report_partial_load(tally: LoadTotals, reader: SubscriptionReader) -> Iterator[None]:
    """Report the acknowledged progress if an error or Ctrl-C interrupts a load."""
    try:
        yield
    except PubSubError, KeyboardInterrupt:
        _report(tally, reader, "")
        many = counted(tally.loaded_count, "subscription")
        note(
            f"Loaded {many} up to line {tally.line_number:,} before stopping; some later lines "
            "may be loaded too. Rerunning is safe if the lines have ids (--replace avoids "
            "duplicate-id errors)."
        )
        raise


def _report(tally: LoadTotals, reader: SubscriptionReader, others: str) -> None:
    """Print warnings and refused lines, then a summary that ends with `others`."""
    tally.findings.show()
    for bad in tally.errors[:ERRORS_SHOWN_MAX]:
        is_plain = bad.line and reader.file_count == 1
        note_error(bad.error, title=f"Line {bad.line}" if is_plain else bad.place)
    if any(bad.line for bad in tally.errors):
        unseen = tally.refused_count - min(len(tally.errors), ERRORS_SHOWN_MAX)
        more = f" ({unseen:,} more not shown; --json lists them)" if unseen else ""
        note(f"Refused {counted(tally.refused_count, 'line')}{more}{others}.")


def restore_set(client: Client, name: str, ids: list[str]) -> str | None:
    """Put subscriptions back into the set that ``list`` printed, or return a warning about those left out.

    An existing set is left alone, because `apply` would remove its other members.
    """
    pages = described(client, dict.fromkeys(ids))
    outside = [one for page in pages for _, one in page if isinstance(one, dict) and one["set"] != name]
    if not outside:
        return None
    try:
        if name not in client.sets():
            client.apply(name, [line_of(one | {"set": None}) for one in outside], adopt=True)
            return None
        reason = "the set exists already"
    except CallerError as error:
        reason = error.condition
    return (
        f"loaded subscriptions ({len(outside):,}), such as {outside[0]['id']}, are not in their set {name}: "
        f"{reason}. Use `apply --adopt` with all rules of the set."
    )
