"""The stored form of a `Block`, from which one row can be taken without decoding the others.

A digest needs about one row of each chunk. Up to format 5 a chunk was a plain `Block`; those are converted
when they are read. Up to format 6 it had no `cells`.
"""

from array import array
from collections.abc import Mapping, Sequence
from itertools import accumulate

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.protocol.blocks import Block, Excerpt, MatchedRow, Row

BLANK = Row(0, "", (), ())
"""Keeps the place of a row that `thinning` has taken out."""
_SEPARATOR = b"\xff"  # not in UTF-8
SEARCHED_TEXTS_MAX = 16  # for more, a dictionary of all is quicker


class Texts(msgspec.Struct, array_like=True, gc=False):
    """Texts by subscription id. Each id has `_SEPARATOR` on both sides; for `bounds`, see `_joined`."""

    ids: bytes
    texts: bytes
    bounds: bytes

    def of(self, ids: Sequence[str]) -> dict[str, bytes]:
        """Return the texts of those of the ids that have one."""
        texts, bounds, found = self.texts, _bounds(self.texts, self.bounds), {}
        if len(ids) > SEARCHED_TEXTS_MAX:
            places = {one.decode(): at for at, one in enumerate(self.ids.split(_SEPARATOR)[1:-1])}
            return {
                one: texts[bounds[at] : bounds[at + 1]] for one in ids if (at := places.get(one, -1)) >= 0
            }
        for one in ids:
            if (start := self.ids.find(_SEPARATOR + one.encode() + _SEPARATOR)) >= 0:
                at = self.ids.count(_SEPARATOR, 0, start)
                found[one] = texts[bounds[at] : bounds[at + 1]]
        return found


class Chunk(msgspec.Struct, array_like=True, gc=False):
    """A `Block` whose rows and texts are still encoded; for `bounds`, see `_joined`."""

    publisher: str
    batch_id: str
    matched_at: int
    events: dict[int, bytes]
    rows: bytes
    bounds: bytes
    metadata: Texts | None = None
    expr: Texts | None = None
    nonce: int = 0
    version: int = 0
    cleared: dict[int, set[int]] = {}
    cells: dict[int, bytes] = {}

    @property
    def row_count(self) -> int:
        """Including blanks."""
        return len(_bounds(self.rows, self.bounds)) - 1

    @property
    def text_bytes(self) -> int:
        """The size of its events and included texts."""
        return sum(
            map(
                len,
                [
                    *self.events.values(),
                    *self.cells.values(),
                    *[one.texts for one in (self.metadata, self.expr) if one],
                ],
            )
        )

    def excerpt(self, rows: Sequence[int]) -> Excerpt | None:
        """Do `select` without texts, and leave the rows encoded; None unless they are consecutive matches."""
        if rows[-1] - rows[0] >= len(rows) or self.cleared or _BLANK_END in (data := self._list_of(rows)):
            return None
        if len(events := self.events) > 1 and len(rows) < self.row_count:
            ends = _decode_owned(self._list_of((rows[0], rows[-1])) if len(rows) > 2 else data)
            first, last = ends[0].event_index, ends[-1].event_index
            events = {index: text for index, text in events.items() if first <= index <= last}
        return self.publisher, self.batch_id, self.matched_at, events, msgspec.Raw(data), {}, {}

    def owners(self, rows: Sequence[int]) -> list[str]:
        """Return the owners of some rows, which must ascend."""
        return [row.owner for row in _decode_owned(self._list_of(rows))]

    def select(self, rows: Sequence[int], include: Sequence[str]) -> Block:
        """Return a block with some rows, which must ascend, and only what they refer to."""
        found, events = _decode_rows(self._list_of(rows)), self.events
        if len(events) > 1:
            events = {row.event_index: events[row.event_index] for row in found if row.ids}
        for at, row in enumerate(found if self.cleared else ()):
            if ~int(rows[at]) in self.cleared.get(row.event_index, ()):
                found[at] = MatchedRow(*msgspec.structs.astuple(row))
        block = Block(
            self.publisher,
            self.batch_id,
            self.matched_at,
            events,
            found,
            {},
            {},
            self.nonce,
            self.version,
            self.cleared,
            self.cells,
        )
        for name in include:
            if (texts := getattr(self, name)) is not None:
                setattr(block, name, texts.of([one for row in found for one in row.ids]))
        return block

    def whole(self) -> Block:
        """Decode all of it."""
        return self.select(range(self.row_count), ("metadata", "expr"))

    def _list_of(self, rows: Sequence[int]) -> bytes:
        data, bounds, count = self.rows, _bounds(self.rows, self.bounds), len(rows)
        if count and rows[-1] - rows[0] < count:
            data = data[bounds[rows[0]] : bounds[rows[-1] + 1]]
        else:
            data = b"".join([data[bounds[row] : bounds[row + 1]] for row in rows])
        return b"\xdd" + count.to_bytes(4) + data  # a MessagePack array


class _Owned(msgspec.Struct, array_like=True, gc=False):
    """The beginning of a `Row`."""

    event_index: int
    owner: str


_CHUNK_MARK = 0x90 + len(Chunk.__struct_fields__)  # its first byte
_FORMAT_6_MARK = 0x90 + 11  # the blocks of earlier formats have fewer fields
_encode = msgspec.msgpack.Encoder().encode
_BLANK_END = _encode(BLANK)[-3:]
_decode_block, _decode_chunk = msgspec.msgpack.Decoder(Block).decode, msgspec.msgpack.Decoder(Chunk).decode
_decode_rows = msgspec.msgpack.Decoder(list[Row]).decode
_decode_owned = msgspec.msgpack.Decoder(list[_Owned]).decode


def decode_chunk(stored: bytes) -> Chunk:
    """Return a stored chunk of any format."""
    is_chunk = stored[0] in (_CHUNK_MARK, _FORMAT_6_MARK)
    return _decode_chunk(stored) if is_chunk else chunk_of(_decode_block(stored))


def chunk_of(block: Block) -> Chunk:
    """Encode the rows and texts of a block."""
    return Chunk(
        block.publisher,
        block.batch_id,
        block.matched_at,
        block.events,
        *_joined(list(map(_encode, block.rows))),
        texts_of(block.metadata),
        texts_of(block.expr),
        block.nonce,
        block.version,
        block.cleared,
        block.cells,
    )


def texts_of(texts: Mapping[str, bytes]) -> Texts | None:
    """Pack texts, if there are any."""
    if not texts:
        return None
    return Texts(_SEPARATOR.join([b"", *map(str.encode, texts), b""]), *_joined(list(texts.values())))


def cut_rows(data: bytes, bounds: I8, rows: slice) -> tuple[bytes, bytes]:
    """Return `Chunk.rows` and `Chunk.bounds` for some of the rows of `build_rows`."""
    start, stop = bounds.item(rows.start), bounds.item(rows.stop)
    own = bounds[rows.start : rows.stop + 1] - start
    return data[start:stop], own.astype(np.uint32 if (stop - start) >> 16 else np.uint16).tobytes()


def _joined(parts: list[bytes]) -> tuple[bytes, bytes]:
    """Return the parts in one piece, and their bounds: as uint16 if that is enough, or as uint32."""
    data = b"".join(parts)
    bounds = list(accumulate(map(len, parts), initial=0))
    return data, array("I" if len(data) >> 16 else "H", bounds).tobytes()


def _bounds(data: bytes, bounds: bytes) -> Sequence[int]:
    return memoryview(bounds).cast("I" if len(data) >> 16 else "H")
