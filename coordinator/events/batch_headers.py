"""Caches validated batch headers, since publishers tend to repeat the same shape.

A shape is a payload header plus its buffer sizes. After the first batch of a shape, only the buffers need
validation. In a *dense* batch every column has one number per event, so any bytes are valid: only the size is
checked, and several such batches can be coalesced into one chunk.
"""

import zlib
from collections.abc import Sequence
from typing import Any

import msgspec
import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.protocol.batch.validation import INTEGER_BYTES, check_buffers, check_header
from pubsub_cluster.protocol.messages import Buffer, unpacked
from pubsub_cluster.shm.buffers.slab import ChunkHead, chunk_head

FORMS_MAX = 256
FORMS_SIZE_BYTES_MAX = 1 << 20
"""Limit on cached header text; the parsed objects are about ten times larger."""
FORM_KEPT_SIZE_BYTES_MAX = 1 << 16
HEADS_SIZE_BYTES_MAX = 1 << 18
"""Limit on the chunk heads cached per shape, one for each count of coalesced batches."""
ONE_ROW_HEADER_BYTES_MAX = 64
_ZERO = bytes(8)
_ITEM_BYTES = {**INTEGER_BYTES, "float64": 8}


class BatchShape:
    """A validated batch header and its buffer sizes.

    Parameters
    ----------
    batch : dict
        Header of a payload, checked.
    sizes : list, optional
        Buffer sizes if the buffers share one frame; validated on use.

    Attributes
    ----------
    batch_json : bytes
        The header, as JSON.
    batch_crc : int
        Its CRC-32.
    event_count : int
    is_dense : bool
        Whether any frame of `frame_bytes` bytes is valid: the columns have equal width and are padded to
        multiples of eight bytes.
    frame_bytes, part_bytes : int
        Size of a dense batch, and of each column without padding.
    value_count : int
        Total values in all columns; a worker's cost does not depend on their width.
    extent : int
        Size for the limit of a coalesced batch: values for dense columns, at least three per event, and
        otherwise events.
    is_one_row : bool
        Whether it is a single document that needs no conversion.
    """

    def __init__(self, batch: dict[str, Any], sizes: list[Any] | None = None) -> None:
        try:
            self.batch_json = trimmed(orjson.dumps(batch))
        except orjson.JSONEncodeError as error:
            raise ProtocolError("a value in the batch header is too large", seen=str(error)) from None
        self.batch_crc = zlib.crc32(self.batch_json)
        self.batch = batch
        self.sizes = sizes
        self.event_count: int = batch["event_count"]
        self.format: str = batch["format"]
        self.times: dict[str, str] | None = batch.get("times")
        columns = batch.get("columns", [])
        widths = {_width(column) for column in columns}
        self.part_bytes: int = self.event_count * max(widths, default=0)
        self.frame_bytes: int = len(columns) * ((self.part_bytes + 7) & ~7)
        self.value_count: int = len(columns) * self.event_count
        self.is_dense = (
            len(widths) == 1
            and self.part_bytes > 0
            and sizes == [self.part_bytes] * len(columns)
            and set(map(type, sizes)) == {int}
        )
        self.extent = max(self.value_count, 3 * self.event_count) if self.is_dense else self.event_count
        self.is_one_row = self.event_count == 1 and self.format != "columns" and self.times is None
        self._heads: dict[int, ChunkHead] = {}
        self._heads_size_bytes = 0

    def check(self, frames: Sequence[Buffer], limits: Limits) -> int:
        """Validate a batch's frames; return the total size of its buffers.

        Raises
        ------
        ProtocolError, LimitError
            The frames do not match the header.
        """
        if self.is_dense and len(frames) == 1 and len(frames[0]) == self.frame_bytes:
            size_bytes = self.part_bytes * len(self.batch["columns"])
            if size_bytes <= limits.batch_size_bytes_max:
                return size_bytes
        return check_buffers(self.batch, self.buffers(frames), limits)

    def buffers(self, frames: Sequence[Buffer]) -> Sequence[Buffer]:
        """Return the buffers contained in the frames."""
        return frames if self.sizes is None else unpacked(frames, self.sizes)

    def head(self, count: int) -> ChunkHead:
        """Return the chunk head for `count` coalesced dense batches."""
        known = self._heads.get(count)
        if known is None:
            known = self.head_with(count, {})
            self._heads_size_bytes += len(known.text)
            if self._heads_size_bytes > HEADS_SIZE_BYTES_MAX:
                self._heads.clear()
                self._heads_size_bytes = len(known.text)
            self._heads[count] = known
        return known

    def head_with(self, count: int, fields: dict[str, Any]) -> ChunkHead:
        """Like `head`, with further header fields and without caching."""
        header_json = orjson.dumps({**self.batch, "event_count": count * self.event_count, **fields})
        return chunk_head(header_json, [count * self.part_bytes] * len(self.batch["columns"]))


class BatchShapeCache:
    """A cache of recent batch shapes.

    Parameters
    ----------
    limits : Limits
        Limits for validating headers.
    """

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._known: dict[tuple[bytes, bytes], BatchShape] = {}
        self._size_bytes = 0

    def read(
        self, batch: msgspec.Raw, sizes: msgspec.Raw | msgspec.UnsetType, frames: Sequence[Buffer]
    ) -> tuple[BatchShape, Sequence[Buffer], int]:
        """Validate a request's payload; return its shape, the frames that go with that, and its size.

        Raises
        ------
        ProtocolError, LimitError
            The header is invalid, or the frames do not match it.
        """
        # Single events differ in size, so each would be a new shape. They are unpacked instead.
        form = self._known.get((bytes(batch), b"")) if len(batch) <= ONE_ROW_HEADER_BYTES_MAX else None
        if form is not None and form.is_one_row and sizes is not msgspec.UNSET and len(frames) == 1:
            frame = frames[0]
            stop = 16 + int.from_bytes(frame[8:16], "little")
            is_packed = len(frame) == stop + 7 & ~7 and bytes(sizes) == b"[16,%d]" % (stop - 16)
            if is_packed and frame[:8] == _ZERO and stop <= self._limits.batch_size_bytes_max:
                return form, (frame[:16], frame[16:stop]), stop
        form = self.of(batch, sizes)
        if form.is_one_row and sizes is not msgspec.UNSET:
            self.of(batch, msgspec.UNSET)
        return form, frames, form.check(frames, self._limits)

    def of(self, batch: msgspec.Raw, sizes: msgspec.Raw | msgspec.UnsetType) -> BatchShape:
        """Return the shape for a request's raw ``batch`` and ``sizes`` fields.

        Raises
        ------
        ProtocolError, LimitError
            The header is invalid.
        """
        key = bytes(batch), b"" if sizes is msgspec.UNSET else bytes(sizes)
        form = self._known.get(key)
        if form is None:
            header = _read(key[0])
            check_header(header, self._limits)
            given = _read(key[1]) if key[1] else None
            if key[1] and not isinstance(given, list):
                raise ProtocolError("`sizes` is not a list of sizes", seen=type(given).__name__)
            form = BatchShape(header, given)
            self._keep(key, form)
        return form

    def _keep(self, key: tuple[bytes, bytes], form: BatchShape) -> None:
        size_bytes = len(key[0]) + len(key[1])
        if size_bytes <= FORM_KEPT_SIZE_BYTES_MAX:
            if len(self._known) >= FORMS_MAX or self._size_bytes + size_bytes > FORMS_SIZE_BYTES_MAX:
                self._known.clear()
                self._size_bytes = 0
            self._known[key] = form
            self._size_bytes += size_bytes


def _read(field: bytes) -> Any:
    try:
        return msgspec.json.decode(field)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError("the header frame is not JSON", seen=str(error)) from None


def _width(column: dict[str, Any]) -> int:
    """Return the bytes of each value of a checked column whose buffer may hold any bytes at all, else 0."""
    anything = not column.get("valid") and not column.get("many")
    return _ITEM_BYTES.get(column["type"], 0) if anything else 0
