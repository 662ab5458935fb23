"""Gives every Python process, children too, what CPython and psutil offer on macOS. `run` installs it."""

import collections
import ctypes
import errno
import fcntl
import importlib.machinery
import json
import mmap
import os
import resource
import select
import selectors
import signal  # noqa: F401 - it loses names too
import socket
import sys
import threading
import types
import weakref
from typing import ClassVar

FOLDER = os.environ["IMITATED_MAC"]
INFINITY, OPEN_MAX, PAGE_BYTES = 2**63 - 1, 10_240, 16_384
F_GETPATH, F_FULLFSYNC = 50, 51
MAP_RESILIENT_MEDIA = LINUX_MAP_NORESERVE = 0x4000
LINUX_SYMBOLS = {
    "prctl",
    "epoll_ctl",
    "malloc_trim",
    "mallopt",
    "renameat2",
    "clock_getcpuclockid",
    "syscall",
}
real = types.SimpleNamespace(
    epoll=select.epoll, poll=select.poll, fsync=os.fsync, fcntl=fcntl.fcntl, getrlimit=resource.getrlimit,
    setrlimit=resource.setrlimit, symbol=ctypes.CDLL.__getattr__, native_id=threading.get_native_id,
)  # fmt: skip


def is_product(frame):
    return (frame.f_globals.get("__package__") or "").startswith("pubsub_cluster")


def note_weak_sync(what):
    with open(f"{FOLDER}/weak-syncs.txt", "a") as file:
        print(what, file=file)


class System(types.ModuleType):
    """Its platform is darwin for the package. The libraries are Linux's builds, and must be told so."""

    @property
    def platform(self):
        given = vars(self)["platform"]
        return "darwin" if given == "linux" and is_product(sys._getframe(1)) else given

    @platform.setter
    def platform(self, name):
        vars(self)["platform"] = name

    def __getattr__(self, name):
        """Without this, the interpreter lets hot code read the module's dictionary, past the property."""
        raise AttributeError(f"module 'sys' has no attribute {name!r}")


Kevent = collections.namedtuple("Kevent", "ident filter flags")


class Kqueue:
    poll_count = 0
    live: ClassVar = weakref.WeakSet()

    def __init__(self):
        self._epoll = real.epoll()
        self.fileno, self.close = self._epoll.fileno, self._epoll.close
        self.live.add(self)

    @classmethod
    def close_all(cls):
        """A fork does not inherit a kqueue, so CPython marks each as closed there."""
        for one in list(cls.live):
            one.close()

    closed = property(lambda self: self._epoll.closed)

    def control(self, changes, count_max, timeout_s, /):
        for one in changes or ():
            assert one.filter == select.KQ_FILTER_READ
            if one.flags == select.KQ_EV_ADD:
                self._epoll.register(one.ident, select.POLLIN)
            else:
                self._epoll.unregister(one.ident)
        if not count_max:
            return []
        Kqueue.poll_count += 1
        return [Kevent(one, select.KQ_FILTER_READ, 0) for one, _ in self._epoll.poll(timeout_s, count_max)]


os.register_at_fork(after_in_child=Kqueue.close_all)


class Poll:
    """Answers POLLNVAL for a terminal."""

    def __init__(self):
        self._poll = real.poll()
        self.poll, self.modify, self.unregister = self._poll.poll, self._poll.modify, self._poll.unregister

    def register(self, file, *events):
        is_terminal = os.isatty(file if isinstance(file, int) else file.fileno())
        self._poll.register(1 << 30 if is_terminal else file, *events)


class Mapping(mmap.mmap):
    def __new__(cls, fileno, length, flags=mmap.MAP_SHARED, *rest, **options):
        if fileno == -1 and flags & MAP_RESILIENT_MEDIA:
            raise OSError(errno.EINVAL, "Invalid argument")
        if fileno == -1 and flags & mmap.MAP_PRIVATE:
            flags |= LINUX_MAP_NORESERVE  # XNU sets no swap space aside
        return super().__new__(cls, fileno, length, flags, *rest, **options)

    def resize(self, size_bytes):
        raise SystemError("mmap: resizing not available--no mremap()")

    def madvise(self, option, start=0, length=0):
        """MADV_DONTNEED neither frees nor zeroes."""
        if start % PAGE_BYTES:
            raise OSError(errno.EINVAL, "Invalid argument")


def symbol(library, name):
    if name in LINUX_SYMBOLS:
        raise AttributeError(name)
    return real.symbol(library, name)


def fsync(descriptor):
    if is_product(frame := sys._getframe(1)):
        note_weak_sync(f"os.fsync in {frame.f_globals['__name__']}")
    real.fsync(descriptor)


def control_file(descriptor, command, *rest):
    if command == F_GETPATH:
        return os.fsencode(os.readlink(f"/dev/fd/{descriptor}")).ljust(len(rest[0]), b"\0")
    return real.fsync(descriptor) if command == F_FULLFSYNC else real.fcntl(descriptor, command, *rest)


def getrlimit(kind):
    soft, hard = real.getrlimit(kind)
    return soft, INFINITY if kind == resource.RLIMIT_NOFILE else hard


def setrlimit(kind, limits):
    """As the man page says. Recent kernels accept more, and ignore it."""
    if kind == resource.RLIMIT_NOFILE:
        if limits[0] > OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")
        limits = limits[0], min(limits[1], real.getrlimit(kind)[1])
    real.setrlimit(kind, limits)


def adapt_psutil(psutil):
    psutil.PROCFS_PATH = f"{FOLDER}/proc"
    process, memory = psutil._psplatform.Process, collections.namedtuple("pmem", "rss vms")
    status, memory_info, threads = process.status, process.memory_info, process.threads

    def own_threads(self):
        if self.pid != os.getpid():
            raise psutil.AccessDenied(self.pid)
        return threads(self)

    # XNU calls a sleeping process running.
    process.status = lambda self: found if (found := status(self)) in ("stopped", "zombie") else "running"
    process.memory_info, process.threads = lambda self: memory(*memory_info(self)[:2]), own_threads
    for name in "cpu_affinity", "cpu_num", "io_counters", "ionice", "rlimit", "memory_maps":
        if hasattr(psutil.Process, name):
            delattr(psutil.Process, name)


def adapt_sqlite(sqlite3):
    class Connection(sqlite3.Connection):
        def close(self):
            try:
                [[full]], [[synced]] = self.execute("PRAGMA fullfsync"), self.execute("PRAGMA synchronous")
                if self.total_changes and synced and not full:
                    note_weak_sync(f"SQLite in {self.opener}")
            except sqlite3.Error:
                pass
            super().close()

    def connect(path, *arguments, connect=sqlite3.connect, **options):
        if not is_product(frame := sys._getframe(1)) or path == ":memory:":
            return connect(path, *arguments, **options)
        made = connect(path, *arguments, factory=Connection, **options)
        made.opener = frame.f_globals["__name__"]
        return made

    sqlite3.connect = connect


class AfterImport:
    @staticmethod
    def find_spec(name, path, target=None):
        adapt = {"psutil": adapt_psutil, "sqlite3": adapt_sqlite}.get(name)
        if adapt and (spec := importlib.machinery.PathFinder.find_spec(name, path)):

            def load(module, run=spec.loader.exec_module):
                run(module)
                adapt(module)

            spec.loader.exec_module = load
            return spec
        return None


selectors.select = types.SimpleNamespace(**vars(select))  # asyncio keeps epoll
with open(f"{FOLDER}/absent.json") as listing:
    for module, names in json.load(listing).items():
        for name in names:
            vars(sys.modules[module]).pop(name, None)
            vars(sys.modules[{"posix": "os"}.get(module, module.lstrip("_"))]).pop(name, None)
os.__all__, socket.__all__ = ([name for name in one.__all__ if hasattr(one, name)] for one in (os, socket))
vars(select).update(poll=Poll, kqueue=Kqueue, kevent=Kevent, KQ_FILTER_READ=-1, KQ_EV_ADD=1, KQ_EV_DELETE=2)
vars(mmap).update(mmap=Mapping, PAGESIZE=PAGE_BYTES, ALLOCATIONGRANULARITY=PAGE_BYTES)
vars(fcntl).update(fcntl=control_file, F_GETPATH=F_GETPATH, F_FULLFSYNC=F_FULLFSYNC)
vars(resource).update(getrlimit=getrlimit, setrlimit=setrlimit)
threading.get_native_id = lambda: real.native_id() + 10_000_000  # never a pid
os.fsync, ctypes.CDLL.__getattr__, sys.__class__ = fsync, symbol, System
sys.meta_path.insert(0, AfterImport)
