"""Notifications in bulk, as they are stored and sent: MessagePack, with each event's JSON once."""

from collections.abc import Sequence
from operator import attrgetter
from typing import TypeAlias

import msgspec

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.protocol.messages import Buffer


class Row(msgspec.Struct, array_like=True, gc=False):
    """One notification: the subscriptions of one owner that an event matched, by ascending handle."""

    event_index: int
    owner: str
    handles: tuple[int, ...]
    ids: tuple[str, ...]


class MatchedRow(Row):
    """A match, although its event also clears its first subscription, as it can with `silence_s`."""


class Block(msgspec.Struct, array_like=True, gc=False):
    """Notifications of one publication. Names are as their tenant knows them.

    Attributes
    ----------
    matched_at : int
        Microseconds since the epoch.
    events : dict of int to bytes
        JSON by index in the publication.
    rows : list of Row
    metadata, expr : dict of str to bytes
        JSON by subscription id, if a queue includes it.
    nonce : int
        Random for each stored publication, and part of its webhook ids; 0 if an earlier release stored it.
        Sequences alone repeat after a copy of the data directory is put back, and so may the clock.
    version : int
        Of the catalogue that the events were matched against. Like the nonce, it is only stored.
        It is the largest integer if they cannot be matched again, as with the time columns of 0.9.0.
    cleared : dict of int to set of int
        By event, the handles whose match it has ended. It is only stored; a reply has ``states`` instead.
        A negative number is the complement of the place of a `MatchedRow` in its chunk.
    cells : dict of int to bytes
        By event, what follows its JSON in its stored form (`batch.stored_events`). It is only stored.
    """

    publisher: str
    batch_id: str
    matched_at: int
    events: dict[int, bytes]
    rows: list[Row]
    metadata: dict[str, bytes] = {}
    expr: dict[str, bytes] = {}
    nonce: int = 0
    version: int = 0
    cleared: dict[int, set[int]] = {}
    cells: dict[int, bytes] = {}

    def is_cleared(self, row: Row) -> bool:
        """Return whether a row says that its subscriptions have stopped matching."""
        return row.handles[0] in self.cleared.get(row.event_index, ()) and type(row) is not MatchedRow

    def with_rows(self, rows: list[Row], include: Sequence[str] = ()) -> Block:
        """Return a block with some of the rows, and only what they refer to."""
        events = {index: self.events[index] for index in {row.event_index for row in rows}}
        block = Block(self.publisher, self.batch_id, self.matched_at, events, rows, nonce=self.nonce)
        if self.cleared:
            block.cleared = {index: self.cleared[index] for index in events if index in self.cleared}
        if self.cells:
            block.cells = {index: self.cells[index] for index in events if index in self.cells}
        for name in include:
            texts = getattr(self, name)
            setattr(block, name, {one: texts[one] for row in rows for one in row.ids if one in texts})
        return block


Excerpt: TypeAlias = tuple[str, str, int, dict[int, bytes], msgspec.Raw, dict[str, bytes], dict[str, bytes]]
"""The fields of a block that are sent, with its rows encoded already."""
_sent_fields = attrgetter(*Block.__struct_fields__[: Block.__struct_fields__.index("nonce")])
_encode = msgspec.msgpack.Encoder().encode
_decode_blocks = msgspec.msgpack.Decoder(list[Block]).decode


def encode_blocks(blocks: Sequence[Block | Excerpt]) -> bytes:
    """Encode blocks for a client. The nonce is only stored, so that a block has the items it always had."""
    return _encode([_sent_fields(block) if isinstance(block, Block) else block for block in blocks])


def decode_blocks(frame: Buffer) -> list[Block]:
    """Decode a list of blocks; raise `ProtocolError` if it is malformed."""
    try:
        return _decode_blocks(frame)
    except msgspec.DecodeError as error:
        raise ProtocolError("a frame of notifications cannot be read", seen=str(error)) from None
