"""Provides byte streams whose start can be inspected before they are read.

A format is detected from the first bytes, but a pipe or a decompressor cannot go back to them. `Stream`
therefore keeps those bytes for the later read. If a format needs random access, such input is copied to a
temporary file.
"""

import contextlib
import io
import os
import shutil
import stat
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.system.polling import becomes_readable

CHUNK_SIZE_BYTES = 1 << 20
WAIT_S = 0.1
"""Maximum time that data from a pipe waits for its chunk to fill."""


class Stream(io.RawIOBase):
    """Chunks of bytes as a file. `file` is a seekable file with the same content, if there is one."""

    def __init__(self, chunks: Iterable[bytes], file: IO[bytes] | None = None) -> None:
        self._chunks = filter(None, chunks)
        self._file = file
        self._buffer = b""
        self._offset = 0
        self._error: EventError | None = None
        self.has_ended = False  # only what `head` has read is left

    def head(self, is_enough: Callable[[bytes], bool]) -> bytes:
        """Return the first bytes without consuming them, reading until `is_enough` or the end."""
        try:
            while not is_enough(self._buffer) and (chunk := self._next()):
                self._buffer += chunk
        except EventError as error:
            if not self._buffer:
                raise
            self._error = error  # raised after the data before it
        return self._buffer

    def chunks(self) -> Iterator[bytes]:
        """Yield the rest of the stream as it arrives."""
        rest, self._buffer, self._offset = self._buffer[self._offset :], b"", 0
        if rest:
            yield rest
        yield from iter(self._next, b"")

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, target: Any) -> int:
        """Copy the next bytes into `target` and return their count."""
        if self._offset == len(self._buffer):
            self._buffer, self._offset = self._next(), 0
        count = min(len(target), len(self._buffer) - self._offset)
        target[:count] = memoryview(self._buffer)[self._offset : self._offset + count]
        self._offset += count
        return count

    @contextlib.contextmanager
    def random_access(self) -> Iterator[IO[bytes]]:
        """Give the content as a seekable file, through a temporary file if it is piped or packed."""
        if self._file is not None:
            self._file.seek(0)
            yield self._file
            return
        with tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(self, copy)
            copy.seek(0)
            yield copy

    def _next(self) -> bytes:
        if self._error is not None:
            raise self._error
        self.has_ended = not (chunk := next(self._chunks, b""))
        return chunk


def is_pipe(file: IO[bytes]) -> bool:
    """Return whether reading `file` may wait for a writer."""
    try:
        return not stat.S_ISREG(os.fstat(file.fileno()).st_mode)
    except OSError, ValueError, AttributeError:
        return False


def read_chunks(file: Any, is_live: bool = False) -> Iterator[bytes]:
    """Yield full chunks, or with `is_live` what arrives within `WAIT_S`. A failure raises `EventError`."""
    # `read1` leaves nothing in the file's buffer, so `select` sees all pending data.
    read = getattr(file, "read1", file.read)
    parts: list[bytes] = []
    size_bytes, deadline = 0, 0.0
    try:
        while data := read(CHUNK_SIZE_BYTES - size_bytes):
            if not parts:
                deadline = time.monotonic() + WAIT_S
            parts.append(data)
            size_bytes += len(data)
            wait_s = max(deadline - time.monotonic(), 0.0)
            if size_bytes >= CHUNK_SIZE_BYTES or (is_live and not becomes_readable(file, wait_s)):
                yield b"".join(parts)
                parts, size_bytes = [], 0
    except Exception as error:  # each decompressor has its own classes
        yield b"".join(parts)
        raise unreadable(error) from None
    yield b"".join(parts)


def unreadable(error: Exception) -> PubSubError:
    """Describe a failure to open, unpack or read a file."""
    if isinstance(error, PubSubError):
        return error
    reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    is_unopened = isinstance(error, FileNotFoundError | PermissionError)
    return EventError(
        f"the file cannot be read: {reason}",
        remedy="Check the path." if is_unopened else "Lines read before the error were processed.",
    )
