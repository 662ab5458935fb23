"""Opens tar and zip archives.

The standard library reads their headers without a limit, and takes some damage for the end of the archive.
"""

import contextlib
import copy
import io
import math
import re
import struct
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from functools import partial
from itertools import chain, islice
from typing import IO, Self

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.compression import ZSTD, decompressed
from pubsub_cluster.readers.streams import Stream, read_chunks

TAR_HEADER_BYTES_MAX = 1 << 20
"""All headers of one member: its long names, extended attributes and map of holes."""
ZIP_DIRECTORY_BYTES_MAX = 64 << 20
"""Only for a zip file within a container: any other has to be as large as its directory."""
CONTENT_TYPES = "[Content_Types].xml"
CONTENT_TYPES_CHUNKS_MAX = 4

_WORKBOOK_TYPE = re.compile(rb"(spreadsheetml|ms-excel)\.(sheet|template)(\.macroEnabled)?\.main\+xml")
_UNBOUNDED_METHODS = {zipfile.ZIP_BZIP2: "bz2", zipfile.ZIP_LZMA: "lzma", 93: ZSTD}
_ZIP_END = struct.Struct("<10xH4xL2x")  # the number of members, and where the directory starts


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
    metered = _Metered(file, ZIP_DIRECTORY_BYTES_MAX, "the directory of the zip file")
    archive = zipfile.ZipFile(metered if is_packed else file)
    metered.bytes_max = math.inf
    file.seek(max(file.seek(0, io.SEEK_END) - _ZIP_END.size - (1 << 16), 0))
    tail = file.read()
    count, start = _ZIP_END.unpack_from(tail, tail.rfind(b"PK\x05\x06", 0, len(tail) - _ZIP_END.size + 4))
    # A file that was cut off may end with the directory of a zip file inside it. The highest values mean that
    # the true ones are in the Zip64 record.
    if count not in (0xFFFF, len(archive.filelist) & 0xFFFF) or start not in (
        0xFFFF_FFFF,
        archive.start_dir & 0xFFFF_FFFF,
    ):
        raise _damaged("the directory of the zip file does not list all of its members")
    return archive


@contextlib.contextmanager
def open_member(archive: zipfile.ZipFile, entry: zipfile.ZipInfo) -> Iterator[IO[bytes]]:
    """Open a member of a zip file, so that a read unpacks little more than it returns.

    `zipfile` does that only for deflate. Other members are opened as if they were stored, and unpacked here.
    """
    if entry.compress_type not in _UNBOUNDED_METHODS:
        with archive.open(entry) as file:
            yield file
        return
    stored = copy.copy(entry)
    stored.compress_type, stored.file_size = zipfile.ZIP_STORED, entry.compress_size
    del stored.CRC  # it is that of the content
    with archive.open(stored) as file:
        yield io.BufferedReader(Stream(_unpacked(file, entry)))


def _unpacked(file: IO[bytes], entry: zipfile.ZipInfo) -> Iterator[bytes]:
    header, left_bytes, checksum = b"", entry.file_size, 0
    if entry.compress_type == zipfile.ZIP_LZMA:
        # The header of a .lzma file has the same properties, a dictionary of 2**n bytes, and no known size.
        given = file.read(9)
        dictionary_bits = min((int.from_bytes(given[5:], "little") - 1).bit_length(), 31)
        header = given[4:5] + struct.pack("<Lq", 1 << dictionary_bits, -1)
    pieces = decompressed(
        chain([header], read_chunks(file)), _UNBOUNDED_METHODS[entry.compress_type], lambda: None
    )
    while left_bytes and (piece := next(pieces, b"")[:left_bytes]):
        left_bytes, checksum = left_bytes - len(piece), zlib.crc32(piece, checksum)
        yield piece
    if checksum != entry.CRC:
        raise zipfile.BadZipFile(f"Bad CRC-32 for file {entry.filename!r}")


def workbook_part(archive: zipfile.ZipFile) -> str | None:
    """Return the name of the main part if the archive is an Excel workbook in XML."""
    if "xl/workbook.xml" in archive.NameToInfo:
        return "xl/workbook.xml"
    if CONTENT_TYPES in archive.NameToInfo:
        with open_member(archive, archive.getinfo(CONTENT_TYPES)) as file:
            for tag in b"".join(islice(read_chunks(file), CONTENT_TYPES_CHUNKS_MAX)).split(b"<"):
                if _WORKBOOK_TYPE.search(tag) and (name := re.search(rb"""PartName=["']/?([^"']+)""", tag)):
                    return name[1].decode(errors="replace")
    return None


class _CheckedHeader(tarfile.TarInfo):
    @classmethod
    def fromtarfile(cls, archive: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(archive)
        except tarfile.HeaderError as error:
            if isinstance(error, tarfile.EOFHeaderError):  # type: ignore[attr-defined]  # the end mark
                raise
            raise _damaged(f"the tar archive is cut off or damaged at byte {archive.offset:,}") from None


def tar_entries(file: IO[bytes]) -> Iterator[tuple[tarfile.TarFile, tarfile.TarInfo]]:
    """Yield a tar archive with each of its entries, reading forwards only; raises `EventError`."""
    metered = _Metered(file, TAR_HEADER_BYTES_MAX, "the header of a tar member")
    with tarfile.open(fileobj=metered, mode="r|", tarinfo=_CheckedHeader) as archive:
        while (entry := archive.next()) is not None:
            archive.members.clear()  # type: ignore[attr-defined]  # it would keep every header
            shared = archive.pax_headers  # global headers add up
            if sum(map(len, (*shared, *shared.values()))) > TAR_HEADER_BYTES_MAX:
                raise metered.too_large()
            metered.bytes_max = archive.offset + TAR_HEADER_BYTES_MAX  # from where the next header starts
            yield archive, entry
        # Reading on also makes a decompressor compare its checksum, which comes last.
        metered.bytes_max = math.inf
        read = partial(archive.fileobj.read, tarfile.RECORDSIZE)
        for i, rest in enumerate(iter(read, b"")):
            # The mark is two blocks of zeros, and the first has been read. Padding may be anything.
            if b"ustar" in rest or (i == 0 and any(rest[: tarfile.BLOCKSIZE])):
                raise _damaged("the tar archive has data after its end mark")


def _damaged(condition: str) -> EventError:
    return EventError(condition, remedy="Some of its files were not read. Copy or pack it again.")
