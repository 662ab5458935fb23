"""Read lines from files and pipes for ``load``, ``publish`` and ``unsubscribe``.

gzip is detected by its magic bytes and a byte order mark is stripped. For pipes, `PAUSE` markers let the
caller flush a partial batch when input stalls.
"""

from __future__ import annotations

import os
import select
import stat
import time
from collections.abc import Iterable, Iterator
from typing import Any, BinaryIO

WAIT_S = 0.1
"""Maximum time that a line waits for its batch to fill."""
READ_SIZE_BYTES = 1 << 16
PAUSE = b""
"""Flush marker; unlike a blank line, it has no newline."""


def read_lines(file: BinaryIO, with_pauses: bool = False) -> Iterator[bytes]:
    """Yield decompressed lines; with `with_pauses`, also yield `PAUSE` when a pipe stalls.

    Raises
    ------
    EventError
        Reading failed, for example on a truncated gzip file.
    """
    from pubsub_cluster.readers.log_files import BYTE_ORDER_MARK, UNREADABLE, unpacked, unreadable

    try:
        lines: Iterable[bytes] = unpacked(file, head_of(file))
        if with_pauses and lines is file and _is_pipe(file):
            lines = _read_pipe(file)
        coming = iter(lines)
        if first := next(coming, b"").removeprefix(BYTE_ORDER_MARK):
            yield first
        yield from coming
    except UNREADABLE as error:
        raise unreadable(error) from None


def size_bytes_of(file: BinaryIO) -> int | None:
    """Return the size of a regular, uncompressed file, otherwise None."""
    from pubsub_cluster.readers.log_files import is_gzip

    found = _status(file)
    if found is None or not stat.S_ISREG(found.st_mode) or is_gzip(head_of(file)):
        return None
    return found.st_size


def head_of(file: Any) -> bytes:
    """Peek at the first bytes of an unread file; empty if it cannot peek."""
    peek = getattr(file, "peek", None)
    return b"" if peek is None else bytes(peek(2))


def _is_pipe(file: BinaryIO) -> bool:
    found = _status(file)
    return found is not None and not stat.S_ISREG(found.st_mode)


def _status(file: BinaryIO) -> os.stat_result | None:
    try:
        return os.fstat(file.fileno())
    except (OSError, ValueError):
        return None


def _read_pipe(file: Any) -> Iterator[bytes]:
    rest: list[bytes] = []  # the beginning of a line whose end has not come yet
    deadline: float | None = None  # of the first line since the last pause
    while True:
        # `read1` leaves nothing in the file's buffer, so `select` sees all pending data.
        if deadline is not None and not _has_more(file, deadline - time.monotonic()):
            deadline = None
            yield PAUSE
        data = file.read1(READ_SIZE_BYTES)
        if not data:
            break
        *ended, last = data.split(b"\n")
        for line in ended:
            if deadline is None:
                deadline = time.monotonic() + WAIT_S
            yield b"".join((*rest, line, b"\n"))
            rest = []
        if last:
            rest.append(last)
    if rest:
        yield b"".join(rest)


def _has_more(file: BinaryIO, wait_s: float) -> bool:
    return bool(select.select([file], [], [], max(wait_s, 0.0))[0])
