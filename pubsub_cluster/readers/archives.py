"""Opens tar and zip archives with a limit on their headers, which the standard library reads whole."""

from __future__ import annotations

import io
import math
import tarfile
import zipfile
from collections.abc import Iterator
from typing import IO

from pubsub_cluster.base.errors import EventError

TAR_HEADER_BYTES_MAX = 1 << 20
"""All headers of one member: its long names, extended attributes and map of holes."""
ZIP_DIRECTORY_BYTES_MAX = 64 << 20
"""Only for a zip file within a container: any other has to be as large as its directory."""


class _Metered(io.RawIOBase):
    """A file that refuses to give more than `bytes_max` in all."""

    def __init__(self, file: IO[bytes], bytes_max: float, what: str) -> None:
        self.bytes_max = bytes_max
        self._file, self._read_bytes = file, 0
        self._what, self._limit = what, bytes_max

    def read(self, size: int = -1) -> bytes:
        if self._read_bytes + size > self.bytes_max:
            raise self.too_large()
        data = self._file.read(size)
        self._read_bytes += len(data)
        return data

    def too_large(self) -> EventError:
        return EventError(
            f"{self._what} is too large, in bytes",
            limit=self._limit,
            remedy="The rest was not read. If you trust the archive, unpack it.",
        )

    def seekable(self) -> bool:
        return self._file.seekable()

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return self._file.seek(offset, whence)


def open_zip(file: IO[bytes], is_packed: bool) -> zipfile.ZipFile:
    """Return a zip archive; raises `EventError`."""
    if not is_packed:
        return zipfile.ZipFile(file)
    metered = _Metered(file, ZIP_DIRECTORY_BYTES_MAX, "the directory of the zip file")
    archive = zipfile.ZipFile(metered)
    metered.bytes_max = math.inf
    return archive


def tar_entries(file: IO[bytes]) -> Iterator[tuple[tarfile.TarFile, tarfile.TarInfo]]:
    """Yield a tar archive with each of its entries, reading forwards only; raises `EventError`."""
    metered = _Metered(file, TAR_HEADER_BYTES_MAX, "the header of a tar member")
    with tarfile.open(fileobj=metered, mode="r|") as archive:
        while (entry := archive.next()) is not None:
            archive.members.clear()  # type: ignore[attr-defined]  # it would keep every header
            shared = archive.pax_headers  # global headers add up
            if sum(map(len, (*shared, *shared.values()))) > TAR_HEADER_BYTES_MAX:
                raise metered.too_large()
            metered.bytes_max = archive.offset + TAR_HEADER_BYTES_MAX  # from where the next header starts
            yield archive, entry
