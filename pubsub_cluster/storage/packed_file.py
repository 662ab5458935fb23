"""Stores named columns in one file with checksums, so that they can be memory-mapped and verified.

    magic and format (64 bytes) | section | section | ... | table of contents (JSON) | trailer (40 bytes)

Sections are raw little-endian arrays aligned to 64 bytes. The table of contents has a CRC-32 for each, and
the trailer has the table's position and CRC-32. Files are written under a temporary name, synced and renamed,
so a partial file is never visible.

Data is synced incrementally; otherwise a concurrent change log commit would wait for a whole snapshot to
reach the disk.
"""

import contextlib
import mmap
import os
import stat
import struct
import weakref
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import numpy.typing as npt
import orjson

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.protocol.paths import sync_directory
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.syncing import sync_file

MAGIC = b"PSCPACK\n"
END_MAGIC = b"PSCDONE\n"
PACKED_FORMAT = 1
CONTENT_VERSIONS = {"backup": 5, "snapshot": 7, "layout": 8, "changes": 5}
"""By kind; 1 where none is given. Raise one when older code would misread the contents, or when
stored rules compile differently."""
ALIGN_BYTES = 64
PART_SUFFIX = ".part"
STEP_SIZE_BYTES = 1 << 20
WRITE_SIZE_BYTES = 128 << 10
"""Large writes hold the CPU in the kernel: other threads' p99 wake-up latency is 2.4 ms with megabyte writes
and 0.4 ms with this size."""
_HEAD = struct.Struct("<8sI52x")
_TAIL = struct.Struct("<QQII8s8x")  # where the contents start, their bytes, their CRC-32, format, magic


class PackedWriter:
    """Writes a packed file; use as a context manager, and `finish` within.

    Parameters
    ----------
    path : Path
        Destination; an existing file is replaced only by `finish`.
    kind : str
        Content type, checked when the file is opened.
    concurrent : bool
        Others may write to the same folder: use a temporary name that no one else has.
    mode : int
        Permissions, before the umask.
    """

    def __init__(self, path: Path, kind: str, concurrent: bool = False, mode: int = 0o666) -> None:
        self._mode = mode
        self._flags = os.O_RDWR | os.O_CREAT | (os.O_EXCL if concurrent else os.O_TRUNC)
        self._path = path
        unique = f".{os.urandom(6).hex()}" if concurrent else ""
        self._part = path.with_name(path.name + unique + PART_SUFFIX)
        self._kind = kind
        self._sections: list[dict[str, Any]] = []
        self._waiting_bytes = 0  # written since the last synchronisation
        self._file: BinaryIO
        if concurrent:
            # An interrupt on entering or leaving the `with` block skips `__exit__`, and no later writer
            # would reuse this name.
            weakref.finalize(self, _discard, self._part, os.getpid())

    def __enter__(self) -> PackedWriter:
        try:
            self._file = os.fdopen(os.open(self._part, self._flags, self._mode), "wb")
            self._file.write(_HEAD.pack(MAGIC, PACKED_FORMAT))
        except OSError as error:
            error.filename = str(self._path)  # the name that the user knows
            raise
        except BaseException:
            _discard(self._part, os.getpid())
            raise
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        try:
            with contextlib.suppress(OSError):  # `finish` has synced; what is still buffered is unwanted
                self._file.close()
        finally:
            _discard(self._part, os.getpid())
        if isinstance(error, OSError) and error.filename is None:  # as after a write to a full disk
            error.filename = str(self._path)

    @fault_point("packed.add")
    def add(self, name: str, column: npt.NDArray[Any]) -> None:
        """Append a column."""
        array = np.ascontiguousarray(column)
        data = memoryview(array.view(np.uint8).data) if array.size else memoryview(b"")
        self._begin()
        self._sections.append(
            {
                "name": name,
                "dtype": array.dtype.newbyteorder("<").str,
                "start": self._file.tell(),
                "count": len(array),
                "crc": zlib.crc32(data),
            }
        )
        for first in range(0, len(data), WRITE_SIZE_BYTES):
            step = data[first : first + WRITE_SIZE_BYTES]
            self._file.write(step)
            self._waiting_bytes += len(step)
            if self._waiting_bytes >= STEP_SIZE_BYTES:
                self._synchronise()

    @fault_point("packed.finish")
    def finish(self, facts: dict[str, Any]) -> int:
        """Write the table of contents with `facts`, rename the file into place and return its size."""
        start = self._file.tell()
        version = CONTENT_VERSIONS.get(self._kind, 1)
        contents = orjson.dumps(
            {"kind": self._kind, "version": version, "facts": facts, "sections": self._sections}
        )
        self._file.write(contents)
        crc = zlib.crc32(contents)
        self._file.write(_TAIL.pack(start, len(contents), crc, PACKED_FORMAT, END_MAGIC))
        size_bytes = self._file.tell()
        self._synchronise()
        self._file.close()  # Windows cannot rename an open file
        put_in_place(self._part, self._path)
        return size_bytes

    @fault_point("packed.sync")
    def _synchronise(self) -> None:
        self._file.flush()
        sync_file(self._file.fileno())
        self._waiting_bytes = 0

    def _begin(self) -> None:
        self._file.write(bytes(-self._file.tell() % ALIGN_BYTES))


@fault_point("packed.rename")
def put_in_place(part: Path, path: Path) -> None:
    """Rename a complete file durably."""
    os.replace(part, path)
    _synchronise_names(path.parent)


@fault_point("packed.names")
def _synchronise_names(folder: Path) -> None:
    sync_directory(folder)


def write_atomically(path: Path, data: bytes, mode: int = 0o600, exact_mode: bool = False) -> None:
    """Replace a small file durably. After an `OSError`, which names `path`, no partial file is left.

    With `exact_mode`, the umask does not apply.
    """
    part = path.with_name(path.name + PART_SUFFIX)
    try:
        with open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
            if exact_mode:
                os.fchmod(file.fileno(), mode)
            file.write(data)
            file.flush()
            sync_file(file.fileno())
        put_in_place(part, path)
    except OSError as error:
        error.filename = str(path)
        raise
    finally:
        _discard(part, os.getpid())


def _discard(part: Path, writer_pid: int) -> None:
    if os.getpid() == writer_pid:  # a forked child must leave its parent's file alone
        with contextlib.suppress(OSError):
            part.unlink()


class PackedFile:
    """A packed file, mapped; made by `opened`.

    Attributes
    ----------
    path : Path
    facts : dict
    """

    def __init__(self, path: Path, data: memoryview, contents: dict[str, Any]) -> None:
        self.path = path
        self.facts: dict[str, Any] = contents["facts"]
        self.kind: str = contents["kind"]
        self.version: int = contents.get("version", 1)
        self._data = data
        self._sections = {section["name"]: section for section in contents["sections"]}

    @property
    def is_outdated(self) -> bool:
        """Whether it is of an earlier version. Its compiled rules may then mean something else."""
        return self.version < CONTENT_VERSIONS.get(self.kind, 1)

    def names(self) -> list[str]:
        """Return the names of the columns."""
        return list(self._sections)

    def has_column(self, name: str) -> bool:
        """Return whether the file has a column."""
        return name in self._sections

    def column(self, name: str) -> npt.NDArray[Any]:
        """Return a column after checking it; read-only, and valid while the file is open.

        Raises
        ------
        StoreError
            The column is missing or damaged.
        """
        section = self._sections.get(name)
        if section is None:
            raise _refused(self.path, f"the column {name} is missing", sorted(self._sections))
        dtype = np.dtype(section["dtype"])
        size_bytes = dtype.itemsize * section["count"]
        data = self._data[section["start"] : section["start"] + size_bytes]
        if zlib.crc32(data) != section["crc"]:
            raise _refused(self.path, f"the column {name} is damaged", zlib.crc32(data), section["crc"])
        return np.frombuffer(data, dtype)

    def check(self) -> None:
        """Raise `StoreError` unless every column is as it was written."""
        for name in self._sections:
            self.column(name)


@contextlib.contextmanager
def opened(path: Path, kind: str) -> Iterator[PackedFile]:
    """Map a packed file.

    Raises
    ------
    StoreError
        The file is unreadable, truncated, or of the wrong format or kind.
    """
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # opening a pipe could block forever
            raise StoreError("the path is not a regular file", seen=str(path), remedy="Check the path.")
        if not path.stat().st_size:
            raise StoreError("the file is empty", seen=str(path), remedy="Use another file.")
        with path.open("rb") as file:
            mapped = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except FileNotFoundError:
        raise StoreError("there is no such file", seen=str(path), remedy="Check the path.") from None
    except (OSError, ValueError) as error:
        raise StoreError("the file cannot be read", seen=f"{error} ({path})") from error
    data = memoryview(mapped)
    yield PackedFile(path, data, _contents(path, data, kind))
    # The mapping lives as long as any view of it.


def _contents(path: Path, data: memoryview, kind: str) -> dict[str, Any]:
    if len(data) < _HEAD.size or data[:8] != MAGIC:
        # Quote nothing: the caller may not be allowed to read this file.
        raise _refused(path, "its file type is not recognised", None)
    _, found_format = _HEAD.unpack(data[: _HEAD.size])
    if found_format != PACKED_FORMAT:
        raise _refused(path, "it has an unsupported format version", found_format, PACKED_FORMAT)
    if len(data) < _HEAD.size + _TAIL.size:
        raise _refused(path, "it is truncated", f"{len(data)} bytes")
    start, size_bytes, crc, _, magic = _TAIL.unpack(data[-_TAIL.size :])
    end = len(data) - _TAIL.size
    if magic != END_MAGIC or start + size_bytes != end:
        raise _refused(path, "it is truncated", f"{len(data)} bytes")
    body = data[start:end]
    if zlib.crc32(body) != crc:
        raise _refused(path, "its table of contents is damaged", zlib.crc32(body), crc)
    contents: dict[str, Any] = orjson.loads(bytes(body))
    if contents["kind"] != kind:
        raise _refused(path, "it contains the wrong kind of data", contents["kind"], kind)
    version = contents.get("version", 1)
    newest = CONTENT_VERSIONS.get(kind, 1)
    if version > newest:
        raise _refused(path, "a newer version of pubsub-cluster wrote it", version, newest)
    return contents


def _refused(path: Path, what: str, seen: Any, limit: Any = None) -> StoreError:
    return StoreError(
        f"the file {path.name} cannot be used: {what}",
        seen=seen,
        limit=limit,
        remedy="Nothing was changed. The file is damaged or from another version; use another one.",
        path=str(path),
    )
