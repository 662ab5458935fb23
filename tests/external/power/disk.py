"""Records what a power loss could leave of a folder, just before each sync. The kinds of image are:

synced    only the contents and names that were synced
names     the synced contents under all present names, as on ext4 and XFS; and the present ``marks``
pages     as `names`, and each unsynced page of a file is there or not by chance
entries   as `pages`, and each unsynced name is there or not by chance, which POSIX allows
"""

import os
import random
import resource
import shutil
import stat
import threading
from contextlib import ExitStack, suppress
from typing import Any, NamedTuple

from pubsub_cluster.coordinator.storage.reserve import RESERVE_FILE
from pubsub_cluster.storage.watermarks import MARKS_FILE

KINDS = ("synced", "names", "pages", "entries")
PAGE_SIZE_BYTES = 4_096
SEED = int(os.environ.get("POWER_SEED", "1"))
TRIES_ALL = os.environ.get("POWER_IMAGES") == "all"


class Moment(NamedTuple):
    """`synced` and `present` have, by inode, the pages of each file and the entries of each folder."""

    name: str
    is_marked: bool
    promised: Any
    synced: dict
    present: dict


class Image(NamedTuple):
    """`files` has the pages of each file by its relative path, and None for a folder."""

    name: str
    promised: Any
    files: dict

    def write(self, root):
        shutil.rmtree(root)
        root.mkdir(0o700)
        for name, pages in self.files.items():
            if pages is None:
                (root / name).mkdir(0o700)
            else:
                (root / name).touch(0o600)
                (root / name).write_bytes(b"".join(pages))


class Disk(ExitStack):
    """All that is in `root` at first counts as synced.

    `promised` returns what must survive a power loss now, or None if nothing must.
    """

    def __init__(self, root, promised):
        super().__init__()
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        self.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        self.root, self._promised, self._lock = root, promised, threading.RLock()
        self._held, self._pages, self._moments = {}, {}, []
        self._top, self._synced = root.stat().st_ino, self._scan()

    def mark(self, name):
        """Add a moment that every sample has."""
        self.note(name, is_marked=True)

    def note(self, name, is_marked=False):
        with self._lock:
            if (promised := self._promised()) is not None:
                self._moments.append(Moment(name, is_marked, promised, dict(self._synced), self._scan()))

    def sync(self, link):
        """Take note that the file behind a link in /proc is about to be synced."""
        if (path := os.path.relpath(os.readlink(link), self.root)).startswith(".."):
            return
        with self._lock:
            self.note(f"before a sync of {path}")
            self._read(link, os.path.basename(path), self._synced, is_deep=False)

    def images(self, sample_size):
        """Return the different images of the marked moments, and a seeded sample of the others or all."""
        draw, found, marked = random.Random(SEED), {}, {}
        for number, moment in enumerate(self._moments):
            for kind in KINDS:
                files = dict(_walk(moment, kind, draw, self._top, ""))
                # Of equal images, the latest has the most promises to keep.
                key = frozenset(files.items())
                found[key] = Image(f"{kind} image {number}, {moment.name}", moment.promised, files)
                if moment.is_marked and kind in KINDS[:2]:
                    marked[key] = None
        others = [one for key, one in found.items() if key not in marked]
        if not TRIES_ALL:
            others = draw.sample(others, min(sample_size, len(others)))
        return [*map(found.get, marked), *others]

    def _scan(self):
        self._read(self.root, "", found := {}, is_deep=True)
        return found

    def _read(self, path, name, into, is_deep):
        inode, is_folder = self._hold(path)
        place = f"/proc/self/fd/{self._held[inode]}"
        if is_folder:
            entries = {}
            for entry in list(os.scandir(place)):
                with suppress(FileNotFoundError):
                    if entry.is_dir() or entry.is_file():
                        child, _ = entries[entry.name] = self._hold(entry.path)
                        if is_deep:
                            self._read(f"/proc/self/fd/{self._held[child]}", entry.name, into, is_deep)
            into[inode] = entries
        elif name != RESERVE_FILE:  # it is large, and has no content
            with open(place, "rb") as file:
                pages = iter(lambda: file.read(PAGE_SIZE_BYTES), b"")
                into[inode] = tuple(self._pages.setdefault(one, one) for one in pages)

    def _hold(self, path):
        """Keep the inode, so that no other file gets its number."""
        facts = os.fstat(descriptor := os.open(path, os.O_PATH))
        if self._held.setdefault(facts.st_ino, descriptor) == descriptor:
            self.callback(os.close, descriptor)
        else:
            os.close(descriptor)
        return facts.st_ino, stat.S_ISDIR(facts.st_mode)


def _walk(moment, kind, draw, folder, prefix):
    old = moment.synced.get(folder, {})
    new = moment.present.get(folder, old)
    for name in sorted({*old, *new}):
        entries = old if kind == "synced" or (kind == "entries" and draw.random() < 0.5) else new
        if name not in entries:
            continue
        inode, is_folder = entries[name]
        if is_folder:
            yield prefix + name, None
            yield from _walk(moment, kind, draw, inode, f"{prefix}{name}/")
            continue
        pages = moment.synced.get(inode, ())
        present = moment.present.get(inode, pages)
        if kind != "synced" and name == MARKS_FILE and pages:  # it is mapped, and written back at any time
            pages = present
        elif kind in ("pages", "entries") and pages != present:
            pages = tuple(_mixed(pages, present, draw))
        yield prefix + name, pages


def _mixed(old, new, draw):
    size_bytes, share = sum(map(len, draw.choice((old, new, new)))), draw.choice((0.5, 0.9, 1.0))
    for at, start in enumerate(range(0, size_bytes, PAGE_SIZE_BYTES)):
        source = new if at < len(new) and draw.random() < share else old
        yield (source[at] if at < len(source) else b"").ljust(PAGE_SIZE_BYTES, b"\0")[: size_bytes - start]


def check_each(images, root, check):
    """Put each image in the place of `root`, and call `check` with its promises."""
    assert images
    for image in images:
        image.write(root)
        try:
            check(image.promised)
        except BaseException as error:
            error.add_note(f"On the {image.name}, with POWER_SEED={SEED}.")
            raise
    print(f"{len(images)} images")
