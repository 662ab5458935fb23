"""Unpacks compressed data, and limits what one message may unpack to.

Compressed data is a series of members (Zstandard calls them frames, bzip2 and xz streams). Each takes time to
open even if it is empty, so a limit on the unpacked size alone does not limit the work.
"""

import importlib
import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import EventError, LimitError

UNPACKED_SIZE_BYTES_MAX = 64 << 20
"""For one Kafka record, or one envelope in a file."""
MEMBERS_MAX = 100_000
"""For one message; it allows a member for each event of a full batch."""
EMPTY_MEMBERS_MAX = 1_000
OVERHEAD_BYTES_MAX = 2 << 20
"""By how much the compressed data of one message may exceed its content, as with empty blocks."""
LZMA_MEMORY_BYTES_MAX = 260 << 20
"""The data chooses the size of its dictionary; that of `xz -9` has 64 MiB."""
ZSTD = "compression.zstd"
COMPRESSIONS = {"gzip": rb"\x1f\x8b", ZSTD: rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18"}
"""The first bytes of the data that each module opens."""
_PIECE_BYTES = 256 << 10
_SLICE_BYTES = 16 << 10  # small, because the rest of a slice is copied at the end of each member
_PADDING = b"\0 \t\r\n"
_DECOMPRESSORS = {"bz2": "BZ2Decompressor", "lzma": "LZMADecompressor", ZSTD: "ZstdDecompressor"}


def decompressed(chunks: Iterable[bytes], module: str, on_member: Callable[[], None]) -> Iterator[bytes]:
    """Yield the content of all members in pieces, calling `on_member` before each member.

    Raises `EOFError` if the data is cut off, and the decompressor's own error if it is damaged.
    """
    new_member, member = _decompressor_factory(module), None
    for data in _slices(chunks):
        while member is not None or (data := data.lstrip(_PADDING)):
            if member is None:
                on_member()
                member = new_member()
            if piece := member.decompress(data, _PIECE_BYTES):
                yield piece
            if member.eof:
                data, member = member.unused_data, None
            elif not (data := getattr(member, "unconsumed_tail", b"")) and not piece:  # only zlib has a tail
                break
    if member is not None:
        raise EOFError("the compressed data ends before its end marker")


def _decompressor_factory(module: str) -> Callable[[], Any]:
    if module == "gzip":  # the gzip module would parse headers and padding in Python, byte by byte
        return partial(zlib.decompressobj, zlib.MAX_WBITS | 16)
    factory: Callable[..., Any] = getattr(importlib.import_module(module), _DECOMPRESSORS[module])
    return partial(factory, memlimit=LZMA_MEMORY_BYTES_MAX) if module == "lzma" else factory


def _slices(chunks: Iterable[bytes]) -> Iterator[bytes]:
    return (chunk[at : at + _SLICE_BYTES] for chunk in chunks for at in range(0, len(chunk), _SLICE_BYTES))


class Allowance:
    """The bytes that one message may grow to, however many packed parts it has."""

    def __init__(self, size_bytes_max: int) -> None:
        self._size_bytes_max = self._left_bytes = size_bytes_max
        self._member_count = self._overhead_bytes = 0

    def spend(self, size_bytes: int) -> None:
        """Count bytes; raise `LimitError` if they are too many."""
        self._left_bytes -= size_bytes
        if self._left_bytes < 0:
            raise LimitError(
                "the data is too large when unpacked, in bytes",
                seen=f"more than {self._size_bytes_max:,}",
                limit=self._size_bytes_max,
                remedy="Send fewer events at a time.",
                limit_name="unpacked_size_bytes_max",
            )

    def unpacked(self, data: bytes) -> bytes:
        """Return the content of compressed data, and other data as it is.

        Raises
        ------
        EventError, LimitError
            The data is damaged, too large, or mostly empty members or blocks.
        """
        module = next((name for name, magic in COMPRESSIONS.items() if re.match(magic, data)), None)
        if module is None:
            return data
        pieces: list[bytes] = []
        try:
            for piece in decompressed(self._counted(data), module, self._count_member):
                self.spend(len(piece))
                self._overhead_bytes -= len(piece)
                pieces.append(piece)
        except LimitError:
            raise
        except Exception as error:  # each decompressor has its own classes
            raise EventError(
                f"the {module.rpartition('.')[2]} data is damaged",
                seen=str(error),
                remedy="Send it whole and as binary: with curl, --data-binary instead of -d.",
            ) from None
        return b"".join(pieces)

    def _counted(self, data: bytes) -> Iterator[bytes]:
        for part in _slices([data]):
            self._overhead_bytes += len(part)
            if self._overhead_bytes > OVERHEAD_BYTES_MAX:
                raise _fragmented("the compressed data exceeds its content, in bytes", OVERHEAD_BYTES_MAX)
            yield part

    def _count_member(self) -> None:
        self._member_count += 1
        # Every member that is not empty has at least one byte.
        limit = min(MEMBERS_MAX, EMPTY_MEMBERS_MAX + self._size_bytes_max - self._left_bytes)
        if self._member_count > limit:
            raise _fragmented("the compressed data has too many members or frames", limit)


def _fragmented(condition: str, limit: int) -> LimitError:
    return LimitError(
        condition,
        seen=f"more than {limit:,}",
        limit=limit,
        remedy="Compress the data in one piece.",
        limit_name="unpacked_size_bytes_max",
    )
