"""A host's local copies of layout generations, shared by its processes.

An entry, ``CACHE/layouts/KEY/``, has the structure of a layout folder. One process fetches a file while the
others wait, and a file is verified each time it is handed out.
"""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.storage.holds import hold, remove_unless_held
from pubsub_cluster.storage.layout_folder import MANIFEST_FILE, generation_name
from pubsub_cluster.storage.packed_file import PART_SUFFIX, opened
from pubsub_cluster.system.file_lock import lock
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, cache_roots, is_trusted

ENTRIES_KEPT = 4
"""The most recently opened entries stay, and so does any that a process holds."""
HOLD_FILE, _LOCK_FILE = "hold", "lock"


@contextlib.contextmanager
def cache_entry(key: str, generation: int, manifest: bytes) -> Iterator[Path]:
    """Yield the generation's folder in the cache, for this process alone to fill."""
    entry = _cache_folder() / key
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, _hold_entry(entry))
        os.utime(entry)
        _evict(entry.parent)
        lock(stack.enter_context((entry / _LOCK_FILE).open("wb")).fileno())
        folder = entry / generation_name(generation)
        folder.mkdir(exist_ok=True)
        path = folder / MANIFEST_FILE
        if not path.exists() or path.read_bytes() != manifest:
            path.write_bytes(manifest)
        yield folder


def fetch(path: Path, kind: str, write: Callable[[Path], object]) -> None:
    """Make sure that an entry has an intact packed file; raises `StoreError` if the source is damaged."""
    with contextlib.suppress(StoreError):
        return _verify(path, kind)
    draft = path.with_name(path.name + PART_SUFFIX)
    try:
        write(draft)
        draft.replace(path)
    finally:
        draft.unlink(missing_ok=True)
    return _verify(path, kind)


def _verify(path: Path, kind: str) -> None:
    with opened(path, kind) as file:
        file.check()


def _hold_entry(entry: Path) -> int:
    def attempt() -> int:
        entry.mkdir(exist_ok=True)
        return hold(entry / HOLD_FILE, create=True)

    try:
        return attempt()
    except FileNotFoundError:  # another process was evicting it
        return attempt()


def _cache_folder() -> Path:
    folders = [root / "layouts" for root in cache_roots()]
    for folder in folders:
        with contextlib.suppress(OSError):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if os.access(folder, os.W_OK) and is_trusted(folder.stat()):
                return folder
    raise StoreError(
        "this host has no writable folder for its copy of the layout",
        seen=list(map(str, folders)),
        remedy=f"Set {CACHE_VARIABLE}; for executors, spark.executorEnv.{CACHE_VARIABLE}.",
    )


def _evict(cache: Path) -> None:
    with contextlib.suppress(FileNotFoundError):  # another process is evicting
        holds = sorted(cache.glob(f"*/{HOLD_FILE}"), key=lambda file: file.parent.stat().st_mtime_ns)
        for file in holds[:-ENTRIES_KEPT]:
            remove_unless_held(file)
