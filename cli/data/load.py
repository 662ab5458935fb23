"""``load``: bulk-load subscriptions from a file, one per line.

A line that cannot be parsed, or that the cluster refuses, is skipped and reported by number. The file is
streamed, so it may be larger than memory.
"""

from __future__ import annotations

import contextlib
import gc
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from pubsub_cluster.cli.common import EXIT_ERROR, cluster_options, emit_json, error_text, json_option, note
from pubsub_cluster.cli.data.subscriptions import replace_existing
from pubsub_cluster.cli.lines import read_lines, size_bytes_of
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.language.errors import (
    EventError,
    ExpressionError,
    PubSubError,
    WindowError,
)
from pubsub_cluster.protocol.subscription_lines import read_item

if TYPE_CHECKING:
    from pubsub_cluster.client import Client

RESULTS_PER_CHUNK = 20_000
GC_THRESHOLD = 100_000
ERRORS_SHOWN_MAX = 20
ERRORS_KEPT_MAX = 10_000


@dataclass(slots=True)
class LoadTotals:
    """Counts and errors for the lines up to `line_number`."""

    loaded_count: int = 0
    line_number: int = 0
    replaced_count: int = 0
    refused_count: int = 0
    errors: list[tuple[int, PubSubError]] = field(default_factory=list)

    def refuse(self, line_number: int, error: PubSubError) -> None:
        """Count a bad line; keep at most `ERRORS_KEPT_MAX` errors."""
        self.refused_count += 1
        if len(self.errors) < ERRORS_KEPT_MAX:
            self.errors.append((line_number, error))


def load_lines(
    client: Client,
    lines: Iterable[bytes],
    owner: str | None,
    on_chunk: Callable[[int, LoadTotals], None],
    replace: bool = False,
    tally: LoadTotals | None = None,
) -> LoadTotals:
    """Subscribe every line, calling ``on_chunk(bytes_read, tally)`` after each chunk.

    With `replace`, a line whose id exists updates that subscription. Pass a `tally` to keep the partial
    counts if this raises.
    """
    tally = tally or LoadTotals()
    reading = _ItemReader(lines, owner, tally, keeps_items=replace)
    # Reading overlaps with the requests in flight, also across chunks.
    coming = client.subscribe_stream(reading.items(), retained=0)
    while results := list(islice(coming, RESULTS_PER_CHUNK)):
        numbers, items = reading.take(len(results))
        if replace:
            tally.replaced_count += replace_existing(client, items, results)
        for number, result in zip(numbers, results, strict=True):
            if isinstance(result, PubSubError):
                tally.refuse(number, result)
            else:
                tally.loaded_count += 1
        tally.line_number = numbers[-1]
        on_chunk(reading.take_size_bytes(), tally)
    on_chunk(reading.take_size_bytes(), tally)
    tally.errors.sort(key=lambda entry: entry[0])
    return tally


class _ItemReader:
    """Parses lines lazily and remembers the line numbers of the items in flight."""

    def __init__(
        self, lines: Iterable[bytes], owner: str | None, tally: LoadTotals, keeps_items: bool
    ) -> None:
        self._lines = lines
        self._owner = owner
        self._tally = tally
        self._keeps_items = keeps_items
        self._numbers: deque[int] = deque()
        self._items: deque[dict[str, Any]] = deque()
        self._size_bytes = 0

    def items(self) -> Iterator[dict[str, Any]]:
        """Yield the items of valid lines. A read error counts as a bad line and ends the input."""
        number = 0
        try:
            for number, line in enumerate(self._lines, start=1):
                self._size_bytes += len(line)
                try:
                    item = read_item(line, self._owner, as_it_is=True)
                except (ExpressionError, WindowError) as error:
                    self._tally.refuse(number, error)
                    continue
                if item is not None:
                    self._numbers.append(number)
                    if self._keeps_items:
                        self._items.append(item)
                    yield item
        except EventError as error:
            self._tally.refuse(number + 1, error)

    def take(self, count: int) -> tuple[list[int], list[dict[str, Any]]]:
        """Return the numbers of the next lines, and their items if those are kept."""
        kept = count if self._keeps_items else 0
        return (
            [self._numbers.popleft() for _ in range(count)],
            [self._items.popleft() for _ in range(kept)],
        )

    def take_size_bytes(self) -> int:
        """Return the bytes of the lines that were read since the last time."""
        size_bytes, self._size_bytes = self._size_bytes, 0
        return size_bytes


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True)
@click.option(
    "--format",
    "file_format",
    type=click.Choice(["lines", "sigma"]),
    default="lines",
    show_default=True,
    help="Input format: one subscription per line, or Sigma rules.",
)
@click.option("--owner", help="Owner for rules, and for lines that specify none.")
@click.option("--replace", is_flag=True, help="Update a subscription whose id exists; it keeps its owner.")
@click.option(
    "--dry-run", is_flag=True, help="Sigma: report on every rule without loading it; needs no cluster."
)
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
    help="Log file or folder to sample for the cost estimates of --dry-run; repeatable.",
)
@cluster_options
@json_option
def load(
    connect: Callable[[], Client],
    paths: tuple[str, ...],
    file_format: str,
    owner: str | None,
    replace: bool,
    dry_run: bool,
    logsources_file: Path | None,
    sample_paths: tuple[str, ...],
    as_json: bool,
) -> None:
    """Load subscriptions or Sigma rules from files.

    PATH is a plain or gzip file with one subscription per line (- is standard input). A line is either a
    bare expression, in text or JSON form, or an object with "expr" and optionally "id", "owner", "metadata"
    (an object), "valid_from" and "valid_until" (RFC 3339 or microseconds since the epoch). Bad lines are
    skipped and reported by number, and the exit code is then 1.

    With --format sigma, each PATH is a rule file, folder or zip archive. The rule's id becomes the
    subscription id; its title, level and tags become metadata. An unsupported rule is reported with the
    reason and is never partly loaded. Events must be normalised, with `publish --sigma` or
    pubsub_cluster.sigma_rules.events. --dry-run lists each rule's status and estimated cost per event, most
    expensive first (see docs/guides/sigma.md).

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
    if file_format == "sigma":
        from pubsub_cluster.cli.data.load_sigma import load_into, read_rules, show_rules

        if sample_paths and not dry_run:
            raise click.UsageError("--sample requires --dry-run.")
        found = read_rules(paths, logsources_file)
        if dry_run:
            show_rules(found, sample_paths, logsources_file, as_json)
        else:
            load_into(connect, found, owner, replace, as_json)
        return
    if dry_run or logsources_file is not None or sample_paths:
        raise click.UsageError("--dry-run, --sample and --logsources require --format sigma.")
    if len(paths) > 1:
        raise click.UsageError("load one file at a time (only --format sigma accepts several paths).")
    try:
        opened: Any = click.open_file(paths[0], "rb")
    except OSError as error:
        raise click.UsageError(f"cannot read {paths[0]}: {error.strerror}") from None
    with opened as file:
        _load_file(connect, file, owner, replace, as_json)


def _load_file(
    connect: Callable[[], Client], file: BinaryIO, owner: str | None, replace: bool, as_json: bool
) -> None:
    begin, tally = time.monotonic(), LoadTotals()
    with (
        connect() as client,
        _report_partial_load(tally),
        Progress("Loading", size_bytes_of(file), "B") as bar,
        _rare_collections(),
    ):
        load_lines(
            client,
            read_lines(file),
            owner,
            lambda size, tally: bar.advance(size, f"{tally.loaded_count:,} loaded"),
            replace,
            tally,
        )
    seconds = time.monotonic() - begin
    rate = tally.loaded_count / seconds if seconds > 0 else 0.0
    if as_json:
        errors = [{"line": number, "error": error.to_dict()} for number, error in tally.errors]
        emit_json(
            {
                "loaded": tally.loaded_count,
                "replaced": tally.replaced_count,
                "refused": tally.refused_count,
                "seconds": round(seconds, 3),
                "per_second": round(rate),
                "errors": errors,
            }
        )
    else:
        replaced = f", {tally.replaced_count:,} of them replaced," if tally.replaced_count else ""
        loaded = counted(tally.loaded_count, "subscription")
        click.echo(f"Loaded {loaded}{replaced} in {seconds:.1f} s ({rate:,.0f} per second).")
    _report(tally, "; the others are loaded")
    if tally.refused_count:
        raise SystemExit(EXIT_ERROR)


@contextlib.contextmanager
def _report_partial_load(tally: LoadTotals) -> Iterator[None]:
    """Report the acknowledged progress if an error or Ctrl-C interrupts a load."""
    try:
        yield
    except (PubSubError, KeyboardInterrupt):
        _report(tally, "")
        many = counted(tally.loaded_count, "subscription")
        note(
            f"Loaded {many} up to line {tally.line_number:,} before stopping; some later lines "
            "may be loaded too. Rerunning is safe if the lines have ids (--replace avoids "
            "duplicate-id errors)."
        )
        raise


@contextlib.contextmanager
def _rare_collections() -> Iterator[None]:
    """Run the garbage collector less often: a load creates no cycles, yet GC took a quarter of it."""
    usual = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD, *usual[1:])
    try:
        yield
    finally:
        gc.set_threshold(*usual)


def _report(tally: LoadTotals, others: str) -> None:
    """Print the refused lines, then a summary that ends with `others`."""
    for number, error in tally.errors[:ERRORS_SHOWN_MAX]:
        note(error_text(error, title=f"Line {number}"))
    if tally.refused_count:
        unseen = tally.refused_count - min(len(tally.errors), ERRORS_SHOWN_MAX)
        more = f" ({unseen:,} more not shown; --json lists them)" if unseen else ""
        note(f"Refused {counted(tally.refused_count, 'line')}{more}{others}.")
