"""Reads events and subscriptions from files, folders, archives and pipes, in the formats that users have.

Formats are detected by content, so a file need not have the right name, or any name. Input is streamed, so it
may be larger than memory.

Start with `reader`. `containers` unpacks the input into `Source` objects, and a `Format` turns each source
into `Block` objects; `register_format` adds a format. `subscriptions` reads rules in the same way, and
`messages` reads HTTP bodies and Kafka records.
"""

from pubsub_cluster.readers.blocks import BadLine, Block, Note, parse_line
from pubsub_cluster.readers.formats.registry import register_format
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.reader import Reader, read_batches, read_events
from pubsub_cluster.readers.source import Format, Source
from pubsub_cluster.readers.subscriptions import SubscriptionReader, read_subscriptions

__all__ = [
    "BadLine",
    "Block",
    "Format",
    "Note",
    "ReadOptions",
    "Reader",
    "Source",
    "SubscriptionReader",
    "parse_line",
    "read_batches",
    "read_events",
    "read_subscriptions",
    "register_format",
]
