"""Saved bodies of form-encoded webhooks, one per line."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.framing import form_event
from pubsub_cluster.readers.source import Source


def read_forms(source: Source) -> Iterator[Block]:
    """Read each line as a form."""
    for block in source.line_blocks():
        yield from source.blocks(_events(block, source))


def _events(block: Block, source: Source) -> Iterator[tuple[int, dict[str, Any]]]:
    for number, line in block.numbered():
        try:
            yield number, form_event(line, source.options.readings is not None)
        except EventError as error:
            source.bad(number, error)
