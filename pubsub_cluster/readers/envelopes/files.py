"""Applies the option ``envelope`` to the blocks of a file, replacing each envelope by the events inside it.

Those events share the envelope's line number, so that errors still point into the file. Without the option,
the first lines of each block are inspected, and the user is warned of an envelope that stays closed.
"""

from collections.abc import Iterator
from dataclasses import replace

from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.protocol.envelopes import unopened_warning
from pubsub_cluster.readers.blocks import Block, in_entry
from pubsub_cluster.readers.envelopes.table import Opener, envelope_of, may_hold
from pubsub_cluster.readers.source import Source
from pubsub_cluster.readers.streams import CHUNK_SIZE_BYTES

LOOKED_AT_LINES = 16
"""Of each block, when the option is not given."""


def detect_envelope(block: Block, source: Source) -> str | None:
    """Return the envelope to open without the option. Warn of any other, and set `Block.unopened`."""
    found = next(filter(None, map(envelope_of, block.lines[:LOOKED_AT_LINES])), None)
    if found is None or found in source.options.detected_envelopes:
        return found
    block.unopened = found
    source.note(unopened_warning(found, "--envelope "))
    return None


def opened_blocks(block: Block, source: Source, envelope: str) -> Iterator[Block]:
    """Yield a block of lines with its envelopes replaced by their events, which share their number."""
    if not may_hold(b"".join(block.lines), envelope):
        yield block
        return
    held: list[tuple[int, bytes, int | None]] = []
    held_bytes, stored_bytes = 0, block.stored_bytes

    def flush() -> Iterator[Block]:
        nonlocal held, held_bytes, stored_bytes
        if held:
            numbers, lines, entries = map(list, zip(*held, strict=True))
            yield replace(block, numbers=numbers, lines=lines, entries=entries, stored_bytes=stored_bytes)
            held, held_bytes, stored_bytes = [], 0, 0

    for number, line in zip(block.numbers, block.lines, strict=True):
        for text, entry, error in _events(line, envelope, source):
            if error is None:
                held.append((number, text, entry))
                held_bytes += len(text)
            else:
                yield from flush()  # so that the error keeps its place among the entries
                source.bad(number, in_entry(error, entry))
        if held_bytes >= CHUNK_SIZE_BYTES:
            yield from flush()
    yield from flush()


def _events(line: bytes, envelope: str, source: Source) -> list[tuple[bytes, int | None, PubSubError | None]]:
    opener = Opener(envelope)
    try:
        entries = opener.entries(line)
    except LimitError as error:
        return [(line, None, error)]
    for note in opener.notes:
        source.note(note)
    if entries is None:
        return [(line, None, None)]
    return [(text, at if len(entries) > 1 else None, error) for at, (text, error) in enumerate(entries)]
