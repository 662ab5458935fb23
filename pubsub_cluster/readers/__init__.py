"""Streams events and subscriptions from files, folders, archives and pipes, detecting formats by content.

Start with `reader`. `containers` unpacks the input into `Source` objects, a `Format` turns each into `Block`
objects, and `register_format` adds a format.
"""

from pubsub_cluster.readers.blocks import BadLine, Block, Note, parse_line
from pubsub_cluster.readers.formats import Format, register_format
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.reader import Reader, read_batches, read_events
from pubsub_cluster.readers.source import Source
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
