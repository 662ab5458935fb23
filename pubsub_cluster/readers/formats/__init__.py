"""The file formats, and the choice of one for a file. Start with `registry`."""

from pubsub_cluster.readers.formats.registry import Format, register_format

__all__ = ["Format", "register_format"]
