"""Turns the inputs into plain files, by walking folders and unpacking compressed files and archives.

Archives may be nested, so the expansion of each stored file is limited as a whole. No member is written to
disk under its own name, so an archive cannot overwrite a file. A file that cannot be read is reported, and
the next file is still read.
"""

import contextlib
import io
import os
import re
import sys
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path, PurePosixPath
from typing import IO, Any, NamedTuple, TypeAlias

from pubsub_cluster.base.errors import CallerError, EventError, PubSubError
from pubsub_cluster.readers.archives import CONTENT_TYPES, open_member, open_zip, tar_entries, workbook_part
from pubsub_cluster.readers.compression import COMPRESSIONS, decompressed
from pubsub_cluster.readers.framing import is_registry_json, without_registry_prefixes
from pubsub_cluster.readers.streams import Stream, is_pipe, read_chunks, unreadable

Input: TypeAlias = str | os.PathLike[str] | IO[bytes]

STDIN = "-"
STDIN_NAME = "<stdin>"
NESTING_MAX = 8
UNCHECKED_SIZE_BYTES = 1 << 30
"""How much any file may expand to, whatever its size."""
MEMBER_COST_BYTES = 2 << 10
"""What each member of a compressed file counts for besides its content: even an empty one takes time."""
MAGIC_SIZE_BYTES = 512
UNREADABLE = (OSError, EOFError, UnicodeError, zlib.error, zipfile.BadZipFile, tarfile.TarError, RuntimeError)
"""Errors from files that are truncated, corrupt, encrypted or compressed by an unsupported method."""

_COMPRESSIONS = {
    **COMPRESSIONS,
    "bz2": rb"BZh[1-9](1AY&SY|\x17rE8P)",
    "lzma": rb"\xfd7zXZ\x00",
}
_COMPRESSION_SUFFIX = re.compile(r"\.(gz|bz2|xz|zstd?)$", re.IGNORECASE)
_METADATA = re.compile(r"(^|/)(__MACOSX/|\.git/|\._[^/]*$|\.DS_Store$|\.[^/]*\.crc$|_SUCCESS$|~\$.*\.xls.$)")
TABLE_LOGS = {"_delta_log": "delta", ".hoodie": "hudi"}
"""The folders in which table formats record which of their files still count."""
_TABLE_PATHS = {f"/{log}/": form for log, form in TABLE_LOGS.items()}
_TABLE_PATHS[r"/metadata/[^/]*\.metadata\.json$"] = "iceberg"
_OFFICE = {
    "xl/workbook.bin": "a binary Excel workbook",
    CONTENT_TYPES: "an Office document",
    "META-INF/manifest.xml": "an OpenDocument file",
}


class Place(NamedTuple):
    """Where a file is.

    `is_named` is false for one that was found in a folder or an archive. `folder` leads from that input to
    the file, and ends with a slash unless it is empty.
    """

    path: str
    name: str
    is_named: bool
    folder: str = ""


class UnsupportedFormatError(Exception):
    """A file is of no format that can be read: an error if the user named it, and skipped otherwise."""

    def __init__(self, what: str, remedy: str = "Save it as CSV, JSON or Parquet.") -> None:
        super().__init__(what)
        self.error = EventError(f"unsupported format: this is {what}", remedy=remedy)


OnFailure = Callable[[Place, PubSubError | UnsupportedFormatError], None]
Select = Callable[[Path, list[Path]], list[Path]]
"""Takes a folder and what is in it, and returns what to read."""


@contextlib.contextmanager
def reporting(place: Place, on_failure: OnFailure) -> Iterator[None]:
    """Report a failure to read one file, so that the next one is still read."""
    try:
        yield
    except UnsupportedFormatError as error:
        on_failure(place, error)
    except (EventError, *UNREADABLE) as error:
        on_failure(place, unreadable(error))


def expand(
    inputs: Iterable[Input], on_failure: OnFailure, select: Select | None = None
) -> Iterator[tuple[Place, Path | IO[bytes]]]:
    """Yield the inputs, each folder replaced by its files in the order of their names."""
    for given in inputs:
        if given == STDIN:
            yield Place(STDIN_NAME, STDIN_NAME, True), sys.stdin.buffer
        elif isinstance(given, str | os.PathLike):
            yield from _walk(Path(given), (), on_failure, select)
        elif isinstance(given, io.TextIOBase) or not hasattr(given, "read"):
            raise CallerError(
                "cannot read this input", seen=type(given).__name__, limit="a path or a file opened with 'rb'"
            )
        else:
            name = str(getattr(given, "name", "<stream>"))
            yield Place(name, Path(name).name, True), given


def _walk(
    path: Path, above: tuple[Path, ...], on_failure: OnFailure, select: Select | None
) -> Iterator[tuple[Place, Path]]:
    folder = "".join(f"{each.name}/" for each in above[1:])
    place = Place(_printable(str(path)), _printable(path.name), not above, _printable(folder))
    with reporting(place, on_failure):
        if not path.is_dir():
            if above and not path.is_file():
                raise UnsupportedFormatError("not a regular file", "Name it to read it.")
            yield place, path
        elif above and path.is_symlink():
            raise UnsupportedFormatError("a link to a folder", "Name it to read it.")
        else:
            _refuse_table(f"{log}/" for log in TABLE_LOGS if (path / log).is_dir())
            _refuse_table(f"metadata/{each.name}" for each in path.glob("metadata/*.metadata.json"))
            children = sorted(path.iterdir())
            for child in select(path, children) if select else children:
                if not _METADATA.search(child.name + "/" * child.is_dir()):
                    yield from _walk(child, (*above, path), on_failure, select)


def _refuse_table(names: Iterable[str]) -> None:
    """Refuse the files of a table, which also hold rows that were deleted or never committed."""
    for name in names:
        for pattern, form in _TABLE_PATHS.items():
            if re.search(pattern, "/" + name.replace("\\", "/")):
                raise EventError(
                    f"this {form.title()} table cannot be read as files, which include deleted rows",
                    remedy="Use `pubsub-cluster pipeline` on its folder, or export the table to Parquet.",
                )


def _printable(name: str) -> str:
    return name.encode(errors="surrogateescape").decode(errors="replace")


class Unpacker:
    """Yields the plain files within one stored file, and limits how far it expands."""

    def __init__(self, file: IO[bytes], expansion_max: int, on_failure: OnFailure) -> None:
        self.is_live = is_pipe(file)
        self._file = file
        self._is_seekable = not self.is_live and file.seekable() and file.tell() == 0
        self._expansion_max = expansion_max
        self._on_failure = on_failure
        self._stored_bytes = 0
        self._unpacked_bytes = 0
        self._is_stopped = False

    def files(self, place: Place) -> Iterator[tuple[Place, Stream]]:
        """Yield each file, which must be read before the next one is requested."""
        return self._unpack(place, Stream(self._stored(), self._file if self._is_seekable else None), 0)

    def stored_bytes(self) -> int:
        """Return how much of the stored file has been read."""
        if self._is_seekable:
            self._stored_bytes = max(self._stored_bytes, self._file.tell())
        return self._stored_bytes

    def _stored(self) -> Iterator[bytes]:
        for chunk in read_chunks(self._file, self.is_live):
            self._stored_bytes += len(chunk)
            yield chunk

    def _limited(self, file: Any) -> Iterator[bytes]:
        for chunk in read_chunks(file):
            self._count(len(chunk))
            yield chunk

    def _count(self, size_bytes: int) -> None:
        self._unpacked_bytes += size_bytes
        if self._unpacked_bytes <= UNCHECKED_SIZE_BYTES:
            return
        limit = max(UNCHECKED_SIZE_BYTES, self._expansion_max * self.stored_bytes())
        if self._unpacked_bytes > limit:
            self._is_stopped = True
            raise EventError(
                f"the file expands to more than {self._expansion_max:,} times its size, in bytes",
                seen=self._unpacked_bytes,
                limit=limit,
                remedy="The rest was not read. If you trust the file, raise --expansion-max.",
            )

    def _unpack(self, place: Place, stream: Stream, depth: int) -> Iterator[tuple[Place, Stream]]:
        if depth > NESTING_MAX:
            raise EventError("archives are nested too deeply", limit=NESTING_MAX, remedy="Unpack the file.")
        head = stream.head(lambda data: len(data) >= MAGIC_SIZE_BYTES or b"\n" in data)
        if module := next((name for name, magic in _COMPRESSIONS.items() if re.match(magic, head)), None):
            inner = place._replace(name=_COMPRESSION_SUFFIX.sub("", place.name))
            content = Stream(decompressed(stream.chunks(), module, lambda: self._count(MEMBER_COST_BYTES)))
            yield from self._unpack(inner, Stream(self._limited(content)), depth + 1)
        elif head.startswith((b"PK\x03\x04", b"PK\x05\x06")):
            with stream.random_access() as file, open_zip(file, is_packed=depth > 0) as archive:
                if workbook_part(archive):
                    file.seek(0)
                    yield place, Stream(read_chunks(file), file)
                    return
                for marker, what in _OFFICE.items():
                    if marker in archive.NameToInfo:
                        raise UnsupportedFormatError(what)
                _refuse_table(archive.namelist())
                listed = archive.infolist()
                members = ((each.filename, each) for each in listed if each.file_size or not each.is_dir())
                yield from self._members(place, members, partial(open_member, archive), depth)
        elif head[257:263] in (b"ustar\0", b"ustar ") and b"\0" in head[:257]:
            # A table's log may follow its rows. Other tar files are read as they arrive, in one pass.
            may_be_table = b".parquet" in head
            with stream.random_access() if may_be_table else io.BufferedReader(stream) as file:
                if may_be_table:
                    _refuse_table(entry.name for _, entry in tar_entries(file))
                    file.seek(0)
                files = ((entry.name, (tar, entry)) for tar, entry in tar_entries(file) if not entry.isdir())
                yield from self._members(place, files, lambda pair: _open_entry(*pair), depth)
        elif is_registry_json(head):
            yield place, Stream(without_registry_prefixes(stream.chunks()))
        else:
            yield place, stream

    def _members(
        self,
        archive: Place,
        members: Iterable[tuple[str, Any]],
        open_one: Callable[[Any], Any],
        depth: int,
    ) -> Iterator[tuple[Place, Stream]]:
        for name, member in members:
            if _METADATA.search(name):
                continue
            _refuse_table([name])
            path = PurePosixPath(_printable(name))
            outer = "" if archive.is_named else f"{archive.folder}{archive.name}/"
            folder = outer + "".join(f"{part}/" for part in path.parts[:-1] if part != "/")
            place = Place(f"{archive.path}/{path}", path.name, False, folder)
            with reporting(place, self._on_failure), open_one(member) as file:
                yield from self._unpack(place, Stream(self._limited(file)), depth + 1)
            if self._is_stopped:
                return


def _open_entry(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> IO[bytes] | None:
    if not entry.isfile():
        raise UnsupportedFormatError("a link or a device", "Unpack the archive to follow links.")
    return archive.extractfile(entry)
