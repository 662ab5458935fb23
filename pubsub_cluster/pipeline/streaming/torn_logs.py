"""Removes what a power loss has left incomplete at the end of Spark's logs in a local checkpoint.

For micro-batch N, Spark adds to ``sources``, writes ``offsets/N``, calls the stream's function, and writes
``commits/N``. It syncs none of them. The function syncs them all before it records N (`records`). So only the
last commit can be torn, and the files of a micro-batch without a record. Any other damage is refused.
"""

import logging
import re
import struct
import zlib
from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.storage.files import Location, names_in, remove
from pubsub_cluster.pipeline.streaming.records import GOING_BACK, batch_path

_PAGE_SIZE_BYTES = 4_096
_CHECKSUMS_HEAD = struct.Struct(">4sI")  # Hadoop's: a mark, and the bytes that each CRC-32 covers
_FILES_OFFSET = re.compile(rb'(?:(.+):)?\{"logOffset":(\d+)\}')
log = logging.getLogger("pubsub_cluster.pipeline")


def remove_torn_files(checkpoint: Location) -> None:
    """Prepare a checkpoint for a start. After a `StoreError` it is unchanged."""
    if not isinstance(checkpoint, Path):
        return
    logs = [checkpoint / "offsets", checkpoint / "commits", *checkpoint.glob("sources/*")]
    for file in _uncommitted(checkpoint):
        log.warning("removing %s, which a power loss has left incomplete or unusable", file)
        remove(file)
    for folder in logs:  # Hadoop could not put a new file's checksums in their place
        for name in (names := set(names_in(folder))):
            if (found := re.fullmatch(r"\.(\d+(\.compact)?)\.crc", name)) and found[1] not in names:
                (folder / name).unlink(missing_ok=True)
    if not (checkpoint / "metadata").exists():
        _checksums_of(checkpoint / "metadata").unlink(missing_ok=True)


def _uncommitted(checkpoint: Path) -> list[Path]:
    """Return the files to remove, in an order in which that may be interrupted."""
    offsets, commits = _entries(checkpoint / "offsets"), _entries(checkpoint / "commits")
    metadata, removed = checkpoint / "metadata", list[Path]()
    last, done = max(offsets, default=-1), max(commits, default=-1)
    if last > done and not batch_path(checkpoint, last).exists():
        needed = [offsets[last], *([metadata] if last == 0 else [])]
        if any(map(_is_torn, needed)) or _lacking_source(checkpoint, offsets[last]):
            removed.append(offsets.pop(last))
            last = max(offsets, default=-1)
    if commits and _is_torn(commits[done]) and not batch_path(checkpoint, done + 1).exists():
        removed.append(commits.pop(done))
        done = max(commits, default=-1)
    for file in filter(None, (commits.get(done), offsets.get(last - 1), offsets.get(last))):
        if _is_torn(file):
            raise _damaged(file)
    if offsets and (lacking := _lacking_source(checkpoint, offsets[last])):
        raise _damaged(lacking)
    used = _used_entries(offsets[last]) if offsets else {}
    for folder in checkpoint.glob("sources/*"):
        if folder.name in used or not offsets:  # only a source of files has a log that grows
            later = [file for at, file in _entries(folder).items() if at > used.get(folder.name, -1)]
            removed += reversed(later) if any(map(_is_torn, later)) else ()
    if not offsets and not commits and metadata.is_file() and _is_torn(metadata):
        removed.append(metadata)
    if not commits and not batch_path(checkpoint, 0).exists() and _is_only_described(checkpoint / "state"):
        removed.append(checkpoint / "state")
    return removed


def _is_only_described(state: Path) -> bool:
    """Spark describes the caller's stateful operators before the first micro-batch, in an empty folder."""
    files = (one.relative_to(state) for one in state.rglob("*") if one.is_file())
    return state.is_dir() and all("_metadata" in one.parts for one in files)


def _entries(folder: Path) -> dict[int, Path]:
    """Return the files of a log, in the order of their numbers."""
    found = (re.fullmatch(r"(\d+)(\.compact)?", name) for name in names_in(folder))
    files = sorted((int(one[1]), folder / one[0]) for one in found if one)
    return {number: file for number, file in files if file.is_file()}


def _used_entries(offsets: Path) -> dict[str, int]:
    """Return how far a micro-batch reads the log of each source of files. These are not its own number."""
    lines = map(_FILES_OFFSET.fullmatch, offsets.read_bytes().splitlines()[2:])
    return {one[1].decode() if one[1] else str(at): int(one[2]) for at, one in enumerate(lines) if one}


def _lacking_source(checkpoint: Path, offsets: Path) -> Path | None:
    """Return a file in ``sources`` that a micro-batch needs, and that is torn or missing."""
    used = _used_entries(offsets)
    for name in {*used, *names_in(checkpoint / "sources")}:
        entries = _entries(folder := checkpoint / "sources" / name)
        if name not in used and 0 not in entries:  # Kafka's first offsets are in 0
            continue
        for number in range(used.get(name, 0), -1, -1):
            if _is_torn(file := entries.get(number, folder / str(number))):
                return file
            if file.suffix == ".compact":  # it has all earlier entries
                break
    return None


def _is_torn(file: Path) -> bool:
    """Return whether a file is missing, has holes, or ends early."""
    if not file.exists():
        return True
    data, checksums = file.read_bytes(), _checksums_of(file)
    sums = checksums.read_bytes() if checksums.exists() else b""
    mark, step = _CHECKSUMS_HEAD.unpack_from(sums.ljust(_CHECKSUMS_HEAD.size, b"\0"))
    if mark == b"crc\0" and step:
        own = (zlib.crc32(data[at : at + step]).to_bytes(4, "big") for at in range(0, len(data), step))
        return not data or sums[_CHECKSUMS_HEAD.size :] != b"".join(own)
    return b"\0\0" in data or not (len(data) % _PAGE_SIZE_BYTES or data.endswith(b"}"))


def _checksums_of(file: Path) -> Path:
    return file.with_name(f".{file.name}.crc")


def _damaged(file: Path) -> StoreError:
    return StoreError(
        "the checkpoint is damaged",
        seen=f"{file} is missing or incomplete",
        remedy="Nothing was changed. Restore the whole checkpoint. Or go back by the micro-batches from "
        f"the first damaged one on: {GOING_BACK}",
    )
