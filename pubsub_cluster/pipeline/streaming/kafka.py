"""Kafka topics as a stream's source and sink, by Spark's connector: ``kafka://HOST:PORT/TOPIC``."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.spark.features import require_connector

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

REJECTS_TOPIC_SUFFIX = ".rejects"
_SPLITTING = {"minpartitions", "maxrecordsperpartition"}  # these divide a partition among tasks
_BROKER = r"[^/,@\s]+:\d+"
_ADDRESS = re.compile(rf"kafka://({_BROKER}(?:,{_BROKER})*)/([\w.-]+(?:,[\w.-]+)*)", re.ASCII)
_PACKAGE = "org.apache.spark:spark-sql-kafka-0-10_2.13:{version}"


class Topics(NamedTuple):
    """Brokers, separated by commas, and topics on them."""

    servers: str
    names: list[str]


def is_kafka(place: object) -> bool:
    """Return whether an input or output names Kafka topics."""
    return str(place).startswith("kafka:/")


def parse_topics(address: str) -> Topics:
    """Split a Kafka address, or raise `CallerError`."""
    found = _ADDRESS.fullmatch(address)
    if found is None:
        raise CallerError(
            "the Kafka address is malformed",
            seen=re.sub(r"//.*@", "//...@", address),
            limit="kafka://HOST:PORT[,HOST:PORT...]/TOPIC[,TOPIC...]",
            remedy="Credentials and other settings go in --kafka-option.",
        )
    return Topics(found[1], found[2].split(","))


def require_kafka(spark: SparkSession) -> None:
    """Raise `CallerError` if Spark lacks its Kafka connector."""
    require_connector(spark, "kafka", _PACKAGE)


def arriving_messages(
    session: SparkSession,
    address: str,
    *,
    event_id: str | None = "event_id",
    kafka_options: Mapping[str, str] | None = None,
) -> tuple[DataFrame, dict[str, Any]]:
    """Return the JSON events in Kafka topics, and the keyword arguments that `match_stream` needs for them.

    Parameters
    ----------
    session : SparkSession
    address : str
        ``kafka://HOST:PORT/TOPIC``; separate several brokers or topics by commas.
    event_id : str or None
        The member with the event's id, or a dotted path to it. With None, it is ``topic/partition/offset``.
    kafka_options : mapping of str to str, optional
        Options of Spark's connector. A new checkpoint starts at the earliest offsets, and reads only
        committed transactions, unless they say otherwise.
    """
    from pubsub_cluster.pipeline.outputs import with_inputs

    servers, names = parse_topics(address)
    require_kafka(session)
    options = {
        "startingOffsets": "earliest",
        "kafka.isolation.level": "read_committed",
        **(kafka_options or {}),
    }
    options |= {"kafka.bootstrap.servers": servers, "subscribe": ",".join(names)}
    messages = session.readStream.format("kafka").options(**options).load()
    is_split = bool(_SPLITTING & set(map(str.lower, options)))
    return with_inputs(events_of_messages(messages, event_id, is_split), [address]), {"json": "value"}


def events_of_messages(messages: DataFrame, event_id: str | None, with_offsets: bool = False) -> DataFrame:
    """Turn the connector's rows into the columns ``event_id`` and ``value``, and maybe their order."""
    from pyspark.sql import functions as F

    from pubsub_cluster.pipeline.matching.feeds import TRANSPORT_KEY

    text = F.col("value").cast("string")
    if event_id is None:
        ids = F.concat_ws("/", "topic", "partition", "offset")
    else:
        paths = dict.fromkeys([event_id, event_id.replace(".", "']['")])
        ids = F.coalesce(*(F.get_json_object(text, f"$['{path}']") for path in paths))
    # Marked, so that `keep` takes the members that have these names.
    columns = {"event_id": ids, "value": text}
    if with_offsets:
        columns |= {name: F.col(name) for name in ("topic", "partition", "offset")}
    marked = [column.alias(name, metadata={TRANSPORT_KEY: name}) for name, column in columns.items()]
    return messages.where(text.isNotNull()).select(marked)  # a message without a value is a deletion mark
