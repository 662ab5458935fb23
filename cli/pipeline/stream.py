"""``pipeline stream``: match events as they arrive in a folder or a Kafka topic."""

from __future__ import annotations

import contextlib
import logging
import signal
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.alert_options import alert_options
from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.inputs import csv_options
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.cli.pipeline.common import (
    PathOrUri,
    built_layout,
    cores_option,
    key_values,
    print_rejects,
    result_options,
    spark_session,
)
from pubsub_cluster.cli.pipeline.rule_options import connection_options, rule_name_options
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline.keyed.settings import keyed_settings
from pubsub_cluster.pipeline.spark.failures import root_cause
from pubsub_cluster.pipeline.storage.files import locate_table
from pubsub_cluster.pipeline.streaming.kafka import (
    REJECTS_TOPIC_SUFFIX,
    arriving_messages,
    is_kafka,
    parse_topics,
)
from pubsub_cluster.pipeline.streaming.ownership import check_stream_outputs

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.running_cluster import RunningCluster
    from pubsub_cluster.pipeline.streaming.records import BatchRecord, FinishedBatches
    from pubsub_cluster.readers.options import ReadOptions

POLL_S = 0.2


@click.command()
@click.argument("events", type=PathOrUri(file_okay=False), metavar="EVENTS")
@click.option("--layout", "layout_dir", type=PathOrUri(exists=True), callback=built_layout,
              help="Output folder of `pipeline build`; the newest generation is used.")  # fmt: skip
@click.option("--rules", "rules_path", type=PathOrUri(),
              help="Follow a rule folder, a rule file, or a Parquet or Delta table.")  # fmt: skip
@click.option("--rules-table", metavar="NAME", help="Follow a table of rules in Spark's catalog.")
@click.option("--cluster", "follows_cluster", is_flag=True, help="Follow the rules of a running cluster.")
@click.option(
    "--skip-invalid-rules", is_flag=True, help="Write no rejects for invalid rules, and never fail at one."
)
@rule_name_options
@connection_options
@click.option("--output", type=PathOrUri(file_okay=False),
              help="Folder for the matches, or kafka://HOST:PORT/TOPIC [default with --cluster: publish the "
                   "events that matched to the cluster].")  # fmt: skip
@click.option("--output-format", type=click.Choice(["parquet", "delta", "table"]), default="parquet",
              show_default=True,
              help="Format of an output folder; with table, --output is a name in the catalog.")  # fmt: skip
@click.option("--kafka-option", "kafka_options", multiple=True, metavar="NAME=VALUE", callback=key_values,
              help="An option of Spark's Kafka connector; repeatable.")  # fmt: skip
@click.option("--checkpoint", required=True, type=PathOrUri(file_okay=False),
              help="Folder that records the stream's progress; use one per output.")  # fmt: skip
@click.option("--format", "kind", type=click.Choice(["parquet", "json", "orc", "csv"]), default="parquet",
              show_default=True, help="Input format; json is one object per line.")  # fmt: skip
@click.option(
    "--event-id",
    default="event_id",
    show_default=True,
    help="Event id column; '' numbers rows, and for Kafka takes topic/partition/offset.",
)
@click.option("--ids/--no-ids", default=None,
              help="Add the subscriptions' text ids (default), or else the handles' generation.")  # fmt: skip
@click.option("--owners", is_flag=True, help="Add the subscriptions' owners.")
@result_options
@alert_options
@click.option(
    "--files", "files_max", type=click.IntRange(1), help="Maximum files per micro-batch [default: all]."
)
@click.option("--every", "every_s", type=click.FloatRange(min=0), default=1.0, show_default=True,
              metavar="SECONDS", help="Interval between micro-batches.")  # fmt: skip
@click.option("--once", is_flag=True, help="Match the existing events, then exit.")
@click.option(
    "--drop", multiple=True, metavar="COLUMN", help="A column that is not an attribute; repeatable."
)
@click.option(
    "--strict", is_flag=True, help="Fail at an invalid rule or a rejected event or file, before the commit."
)
@csv_options
@cores_option
@json_option
@click.pass_context
def stream(
    ctx: click.Context,
    /,
    events: str,
    layout_dir: str | None,
    rules_path: str | None,
    rules_table: str | None,
    follows_cluster: bool,
    name: str | None,
    owner_from_id: bool,
    cluster: RunningCluster,
    output: str | None,
    output_format: str,
    kafka_options: dict[str, str],
    checkpoint: str,
    kind: str,
    event_id: str,
    ids: bool | None,
    owners: bool,
    shared: dict[str, Any],
    files_max: int | None,
    every_s: float,
    once: bool,
    drop: tuple[str, ...],
    strict: bool,
    read_options: ReadOptions,
    cores: int | None,
    as_json: bool,
    skip_invalid_rules: bool,
    **alerts: Any,
) -> None:
    """Match events as they arrive in a folder or a Kafka topic.

    EVENTS is a folder, in which files must be complete when they appear, or kafka://HOST:PORT/TOPIC with a
    JSON event per message. Damaged files are skipped and reported. Each micro-batch is matched against one
    layout generation and prints one line. Runs until Ctrl-C. With --once, the exit code is 1 if anything but
    a late event is rejected.

    With --rules, --rules-table or --cluster, each micro-batch first takes the changes of the rules. An
    invalid rule is rejected once, and the others run. If the rules cannot be read, the stream fails. With
    --cluster and no --output, the events that matched are published to that cluster, which delivers them; all
    events, if it has a keyed queue.

    With --key, the output has only what a keyed queue would report. Files also need --order-by.

    A folder gets every match exactly once, even if the command is killed and restarted with the same
    checkpoint. A topic gets it at least once, and rejects go to TOPIC.rejects.

    \b
    Example:
      pubsub-cluster pipeline stream incoming/ --layout layout --output matches --checkpoint checkpoint
      pubsub-cluster pipeline stream kafka://host:9092/events --layout layout --output out --checkpoint state
      pubsub-cluster pipeline stream incoming/ --cluster --checkpoint state
    """
    for address in filter(is_kafka, (events, output or "")):
        parse_topics(address)
    if is_kafka(events) and files_max is not None:
        raise click.UsageError("--files is for folders; use --kafka-option maxOffsetsPerTrigger=N")
    if is_kafka(events) and kind in ("orc", "csv"):
        note(f"Note: --format {kind} has no effect, because Kafka messages are read as JSON.")
    if sum(map(bool, (layout_dir, rules_path, rules_table, follows_cluster))) != 1:
        raise click.UsageError("Specify exactly one of --layout, --rules, --rules-table and --cluster.")
    if (name or owner_from_id) and not rules_path:
        raise click.UsageError("--name and --owner-from-id are for --rules.")
    given = click.get_current_context().params
    if not follows_cluster and any(map(given.get, ("data_dir", "endpoint", "tenant"))):
        raise click.UsageError("--data, --endpoint and --tenant are for --cluster.")
    if output is None and not follows_cluster:
        raise click.UsageError("--output is required unless --cluster is given.")
    if output is not None and output_format != "table":
        check_stream_outputs(output, checkpoint, [events, *filter(None, (layout_dir, rules_path))])
    alerts["key"] = alerts["key"] or None
    keyed_settings(**alerts)  # before Spark starts
    logging.getLogger("pubsub_cluster.pipeline").addHandler(logging.NullHandler())  # reported here
    with Stages() as stages:
        session = stages.run("starting Spark", lambda: spark_session(cores))
        from pubsub_cluster.pipeline.rules import RuleFiles, RuleSource, RuleTable
        from pubsub_cluster.pipeline.stream import arriving_files, match_stream
        from pubsub_cluster.pipeline.streaming.records import FinishedBatches

        finished = FinishedBatches(locate_table(checkpoint, session))
        stages.say("starting the stream")
        if is_kafka(events):
            arriving, options = arriving_messages(
                session, events, event_id=event_id or None, kafka_options=kafka_options
            )
        else:
            arriving, options = arriving_files(
                session,
                events,
                kind="ndjson" if kind == "json" else kind,
                event_id=event_id or None,
                files_max=files_max,
            )
        options |= {} if ids is None else {"ids": ids}
        options |= {"owners": owners, "once": once, "drop": drop, "csv": read_options, **shared}
        options |= {"output_format": output_format, "kafka_options": kafka_options, "strict": strict}
        options |= {"skip_invalid_rules": skip_invalid_rules, **alerts}
        options["every"] = f"{round(every_s * 1_000)} milliseconds"
        rules: RuleSource = layout_dir or rules_path or (RuleTable(rules_table) if rules_table else cluster)
        if rules_path and (name or owner_from_id):
            rules = RuleFiles(rules_path, name, owner_from_id)
        query = match_stream(arriving, rules, output or cluster, checkpoint, **options)
    for text in options["files"].notes if "files" in options else ():
        note(f"Note: {text}")
    if not once:
        note(f"Watching {events}; press Ctrl-C to stop.")
    try:
        with _interruptible() as interrupted:
            batches, has_rejects = _follow(query, finished, interrupted, as_json)
    finally:
        query.stop()
    if interrupted.is_set():
        raise KeyboardInterrupt
    place = "published to the cluster" if output is None else f"in {output}"
    note(f"{counted(batches, 'micro-batch', 'micro-batches')} {place}")
    if has_rejects:
        if output is not None:
            where = REJECTS_TOPIC_SUFFIX if is_kafka(output) else ", in the rows with outcome=reject"
            note(f"All rejects are in {output}{where}")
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
    from pubsub_cluster.base.errors import PubSubError
    from pubsub_cluster.pipeline.stream import QueryFailed

    logging.getLogger("py4j").addHandler(logging.NullHandler())  # it would print the traceback as well
    batches, has_rejects = 0, False
    ended = False
    noted: tuple[str, ...] = ()
    while not ended and not interrupted.is_set():
        try:
            ended = query.awaitTermination(POLL_S)
        except QueryFailed as error:
            raise PubSubError(
                "the stream failed",
                seen=root_cause(error),
                remedy="Restart with the same checkpoint to resume.",
            ) from None
        finally:
            for record in finished.take():
                batches += 1
                has_rejects |= len(record.rejects) > bool(record.late_events)  # these share one reject
                if record.notes != noted:
                    for text in (noted := record.notes):
                        note(f"Note: {text}")
                _print(record, as_json)
    return batches, has_rejects


def _print(record: BatchRecord, as_json: bool) -> None:
    print_rejects(record.rejects)
    if as_json:
        emit_json(record.as_json())
        return
    rejected = f", {record.rejected_rows:,} rejected" if record.rejected_rows else ""
    found = f"{counted(record.events, 'event')}{rejected}, {counted(record.matches, 'match', 'matches')}"
    state = "" if record.state_bytes is None else f", state {record.state_bytes / 2**20:,.1f} MiB"
    found += f", {counted(record.invalid_rules, 'invalid rule')}" if record.invalid_rules else ""
    echo(f"{record.batch_id}: {found}, generation {record.generation}, {record.seconds:.1f} s{state}")
