"""``pipeline stream``: match event files as they arrive in a folder."""

from __future__ import annotations

import contextlib
import logging
import re
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.pipeline.common import cores_option, print_rejects, spark_session
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline.outputs import check_stream_outputs

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.streaming.records import BatchRecord, FinishedBatches

POLL_S = 0.2
_RAISED = re.compile(r"^(?:Caused by: )?[\w.]*(?:Error|Exception): (.+)$", re.MULTILINE)
"""Exception lines of Spark's combined Python and Java traceback; the last is the root cause."""


@click.command()
@click.argument("events", type=click.Path(path_type=Path, file_okay=False, exists=True), metavar="EVENTS_DIR")
@click.option("--layout", "layout_dir", required=True, type=click.Path(path_type=Path, exists=True),
              help="Output folder of `pipeline build`; the newest generation is used.")  # fmt: skip
@click.option("--output", required=True, type=click.Path(path_type=Path, file_okay=False),
              help="Folder for the matches, as Parquet.")  # fmt: skip
@click.option("--checkpoint", required=True, type=click.Path(path_type=Path, file_okay=False),
              help="Folder that records the stream's progress; use one per output.")  # fmt: skip
@click.option("--format", "kind", type=click.Choice(["parquet", "json"]), default="parquet",
              show_default=True, help="Input format; json is one object per line.")  # fmt: skip
@click.option("--event-id", default="event_id", show_default=True, help="Event id column.")
@click.option("--ids", is_flag=True, help="Add the subscriptions' text ids.")
@click.option("--owners", is_flag=True, help="Add the subscriptions' owners.")
@click.option(
    "--files", "files_max", type=click.IntRange(1), help="Maximum files per micro-batch [default: all]."
)
@click.option("--every", "every_s", type=click.FloatRange(min=0), default=1.0, show_default=True,
              metavar="SECONDS", help="Interval between micro-batches.")  # fmt: skip
@click.option("--once", is_flag=True, help="Match the existing files, then exit.")
@cores_option
@json_option
@click.pass_context
def stream(
    ctx: click.Context,
    events: Path,
    layout_dir: Path,
    output: Path,
    checkpoint: Path,
    kind: str,
    event_id: str,
    ids: bool,
    owners: bool,
    files_max: int | None,
    every_s: float,
    once: bool,
    cores: int | None,
    as_json: bool,
) -> None:
    """Match events in files as they arrive in a folder.

    Files must be complete when they appear in EVENTS_DIR. Unreadable files are skipped and reported. Each
    micro-batch is matched against one layout generation and prints one line. Every match is written exactly
    once, even if the command is killed and restarted with the same checkpoint. Runs until Ctrl-C. With
    --once, the exit code is 1 if anything is rejected.

    \b
    Example:
      pubsub-cluster pipeline stream incoming/ --layout layout --output matches --checkpoint checkpoint
      pubsub-cluster pipeline stream incoming/ --layout layout --output matches --checkpoint checkpoint --once
    """
    check_stream_outputs(output, checkpoint, [events, layout_dir])
    with Stages() as stages:
        session = stages.run("starting Spark", lambda: spark_session(cores))
        from pubsub_cluster.pipeline.stream import arriving_files, match_stream
        from pubsub_cluster.pipeline.streaming.records import FinishedBatches

        finished = FinishedBatches(checkpoint)
        stages.say("starting the stream")
        arriving, of_files = arriving_files(
            session, events, kind=kind, event_id=event_id, files_max=files_max
        )
        options: dict[str, Any] = {"ids": ids, "owners": owners, "once": once, **of_files}
        options["every"] = f"{round(every_s * 1_000)} milliseconds"
        query = match_stream(arriving, layout_dir, output, checkpoint, **options)
    if not once:
        note(f"Watching {events} for files; press Ctrl-C to stop.")
    try:
        with _interruptible() as interrupted:
            batches, has_rejects = _follow(query, finished, interrupted, as_json)
    finally:
        query.stop()
    if interrupted.is_set():
        raise KeyboardInterrupt
    note(f"{counted(batches, 'micro-batch', 'micro-batches')} in {output}")
    if has_rejects:
        note(f"All rejects are in {output}/*/outcome=reject")
        ctx.exit(EXIT_ERROR)


@contextlib.contextmanager
def _interruptible() -> Iterator[threading.Event]:
    """Record Ctrl-C in an event, because Spark's handler would interrupt a JVM call with another."""
    interrupted = threading.Event()
    before = signal.signal(signal.SIGINT, lambda *_: interrupted.set())
    try:
        yield interrupted
    finally:
        signal.signal(signal.SIGINT, before)


def _follow(
    query: Any, finished: FinishedBatches, interrupted: threading.Event, as_json: bool
) -> tuple[int, bool]:
    """Print what is finished until the query ends; return how many micro-batches, and if any has rejects."""
    from pubsub_cluster.language.errors import PubSubError
    from pubsub_cluster.pipeline.stream import QueryFailed

    logging.getLogger("py4j").addHandler(logging.NullHandler())  # it would print the traceback as well
    logging.getLogger("pubsub_cluster.pipeline").addHandler(logging.NullHandler())  # reported here
    batches, has_rejects = 0, False
    ended = False
    while not ended and not interrupted.is_set():
        try:
            ended = query.awaitTermination(POLL_S)
        except QueryFailed as error:
            raised = _RAISED.findall(str(error))
            raise PubSubError(
                "the stream failed",
                seen=raised[-1] if raised else str(error),
                remedy="Restart with the same checkpoint to resume.",
            ) from None
        finally:
            for record in finished.take():
                batches += 1
                has_rejects |= bool(record.rejects)
                _print(record, as_json)
    return batches, has_rejects


def _print(record: BatchRecord, as_json: bool) -> None:
    print_rejects(record.rejects)
    if as_json:
        emit_json(record._asdict())
        return
    rejected = f", {record.rejected_rows:,} rejected" if record.rejected_rows else ""
    found = f"{counted(record.events, 'event')}{rejected}, {counted(record.matches, 'match', 'matches')}"
    click.echo(f"{record.batch_id}: {found}, generation {record.generation}, {record.seconds:.1f} s")
