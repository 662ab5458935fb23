"""``bridge kafka``: match the events of Kafka topics and write the results to another."""

from __future__ import annotations

import contextlib
import dataclasses
import importlib.util
import logging
import signal
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, TextIO

import click

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.cli.common import EXIT_INTERRUPTED, cluster_options, emit_json, json_option, note
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.inputs import ENVELOPE_SETTINGS
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.gateway.kafka.settings import Settings, parse_properties

if TYPE_CHECKING:
    from pubsub_cluster.client import Client


@click.group(cls=CommandGroup)
def bridge() -> None:
    """Connect the cluster to a message broker.

    \b
    Example:
      pubsub-cluster bridge kafka --brokers localhost:9092 --from events --to matches
    """


@bridge.command()
@click.option("--brokers", metavar="HOST:PORT,...", help="Bootstrap servers, unless --kafka-config has them.")
@click.option("--from", "inputs", metavar="TOPIC", multiple=True, required=True,
              help="Topic with events as JSON; repeatable.")  # fmt: skip
@click.option("--to", "output", metavar="TOPIC", required=True, help="Topic for the matches.")
@click.option("--dead-letter", metavar="TOPIC", help="Topic for refused records [default: TO.rejects].")
@click.option("--group", help="Consumer group [default: pubsub-cluster.TO].")
@click.option("--batch", "batch_records", type=click.IntRange(1, 65_536), default=1000, show_default=True,
              help="Records per batch.")  # fmt: skip
@click.option("--event/--no-event", "with_event", default=True, show_default=True,
              help="Include the event in its result.")  # fmt: skip
@click.option("--unmatched", "with_unmatched", is_flag=True, help="Also write results without matches.")
@click.option("--envelope", **ENVELOPE_SETTINGS)
@click.option("--kafka-config", type=click.File(encoding="utf-8-sig", errors="replace"), metavar="FILE",
              help="librdkafka properties, one NAME=VALUE per line. Put passwords here.")  # fmt: skip
@click.option("--kafka-option", "kafka_options", multiple=True, metavar="NAME=VALUE",
              help="A librdkafka property, overriding the file; repeatable.")  # fmt: skip
@cluster_options
@json_option
def kafka(
    connect: Callable[[], Client],
    brokers: str | None,
    inputs: tuple[str, ...],
    output: str,
    dead_letter: str | None,
    group: str | None,
    kafka_config: TextIO | None,
    kafka_options: tuple[str, ...],
    as_json: bool,
    **options: Any,
) -> None:
    """Publish events from Kafka and write their matches to a topic.

    Offsets are committed only after Kafka has acknowledged the results, so every record is processed at
    least once. Runs until SIGTERM or Ctrl-C, then prints its totals.

    \b
    Example:
      pubsub-cluster bridge kafka --brokers localhost:9092 --from events --to matches
      pubsub-cluster bridge kafka --kafka-config kafka.properties --from events --to matches
    """
    if importlib.util.find_spec("confluent_kafka") is None:
        raise CallerError("the bridge needs confluent-kafka", remedy=install_advice("kafka"))
    from pubsub_cluster.gateway.kafka.bridge import Bridge

    properties = parse_properties(kafka_config or (), "--kafka-config line")
    properties |= parse_properties(kafka_options, "--kafka-option number")
    flags = {"bootstrap.servers": brokers, "consumer.group.id": group}
    properties |= {name: value for name, value in flags.items() if value}
    settings = Settings(inputs, output, dead_letter or f"{output}.rejects", properties, **options)
    with connect() as client:
        running = Bridge(client, settings)
        logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
        logging.getLogger("pubsub_cluster.gateway.kafka").setLevel(logging.DEBUG)  # for the property `debug`
        with _stopping_on_signal(running.stop) as received:
            running.run()
    totals = running.totals
    if as_json:
        emit_json(dataclasses.asdict(totals))
    note(
        f"{counted(totals.record_count, 'record')}, {counted(totals.match_count, 'match', 'matches')}, "
        f"{counted(totals.dead_letter_count, 'dead letter')}, {counted(totals.tombstone_count, 'tombstone')}."
    )
    if signal.SIGINT in received:
        raise SystemExit(EXIT_INTERRUPTED)


@contextlib.contextmanager
def _stopping_on_signal(stop: Callable[[], None]) -> Iterator[list[int]]:
    """Call `stop` on SIGTERM or SIGINT, and yield the signals received. A repeated one ends the process."""
    received = []

    def handle(number: int, _: object) -> None:
        received.append(number)
        signal.signal(number, signal.SIG_DFL)
        stop()

    previous = {number: signal.signal(number, handle) for number in (signal.SIGTERM, signal.SIGINT)}
    try:
        yield received
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
