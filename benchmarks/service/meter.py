"""Watches a cluster from outside: CPU time by kind of process, memory, ``/dev/shm`` and disk."""

import contextlib
import itertools
import os
import shutil
import threading
import time
from pathlib import Path

import psutil

from pubsub_cluster.papers.common.measuring.clock import tree_of, usage_of

Figures = dict[str, float]
"""By name. A name ends with the unit in brackets, if it has one."""
MIB = 2**20
SAMPLE_S = 0.25
SAMPLES_PER_MEMORY = 4  # reading proportional memory walks the page tables
KINDS = ("coordinator", "workers", "tuner", "compiler", "other")
_MODULE_PARTS = {"compiler": "compiler", ".tuner.": "tuner", ".workers.": "workers"}


def _kind_of(arguments: list[str]) -> str:
    module = next((one for one in arguments if one.startswith("pubsub_cluster.")), "")
    return next((kind for part, kind in _MODULE_PARTS.items() if part in module), "other")


class Meter:
    """Measures the next child of this process, which is the coordinator, from its start."""

    def __init__(self, folder: Path) -> None:
        self.own_cpu_s = 0.0  # of the sampling thread
        self._folder = folder
        self._strangers = set(psutil.Process().children())
        self._shm_before_bytes = shutil.disk_usage("/dev/shm").used
        self._kinds: dict[psutil.Process, str] = {}
        self._children_s: dict[psutil.Process, float] = {}
        self._cpu_s = self._cpu_before_s = dict.fromkeys(KINDS, 0.0)
        self._sizes: Figures = {}
        self._lock, self._stopped = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self) -> Meter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def lap(self) -> Figures:
        """Return the CPU times and peaks since the last lap, and the memory now."""
        with self._lock:
            self._sample(with_memory=True)
            spent = {kind: max(0.0, self._cpu_s[kind] - self._cpu_before_s[kind]) for kind in KINDS}
            sizes, self._sizes, self._cpu_before_s = self._sizes, {}, self._cpu_s
        return {f"{kind} CPU [s]": seconds for kind, seconds in spent.items()} | sizes

    def _watch(self) -> None:
        for count in itertools.count():
            if self._stopped.wait(SAMPLE_S):
                return
            with self._lock:
                self._sample(with_memory=count % SAMPLES_PER_MEMORY == 0)
            self.own_cpu_s = time.thread_time()

    def _sample(self, with_memory: bool) -> None:
        self._peak("/dev/shm", shutil.disk_usage("/dev/shm").used - self._shm_before_bytes)
        for coordinator in set(psutil.Process().children()) - self._strangers:
            with contextlib.suppress(psutil.NoSuchProcess):
                self._read_cpu(coordinator)
                if with_memory:
                    self._read_memory(coordinator)
                    self._read_disk()

    def _read_cpu(self, coordinator: psutil.Process) -> None:
        """A child counts with its descendants. What it used after its last sample is `other`."""
        if not (usage := usage_of([coordinator.pid]).get(coordinator.pid)):
            return
        for child in (living := coordinator.children()):
            with contextlib.suppress(psutil.Error):
                if arguments := child.cmdline():  # empty while it exits
                    self._kinds[child] = _kind_of(arguments)
            with contextlib.suppress(psutil.Error):
                tree_s = sum(map(sum, usage_of(tree_of(child.pid)).values()))
                self._children_s[child] = max(tree_s, self._children_s.get(child, 0.0))
        ended_s = sum(seconds for child, seconds in self._children_s.items() if child not in living)
        self._cpu_s = dict.fromkeys(KINDS, 0.0)
        self._cpu_s.update(coordinator=usage.own_s, other=max(0.0, usage.children_s - ended_s))
        for child, seconds in self._children_s.items():
            self._cpu_s[self._kinds.get(child, "other")] += seconds

    def _read_memory(self, coordinator: psutil.Process) -> None:
        total_bytes, private_bytes = 0, dict.fromkeys(("coordinator", "workers", "tuner"), 0)
        for process in (coordinator, *coordinator.children(recursive=True)):
            with contextlib.suppress(psutil.Error):
                memory = process.memory_full_info()
                total_bytes += memory.pss
                kind = "coordinator" if process == coordinator else self._kinds.get(process, "other")
                if kind in private_bytes:
                    private_bytes[kind] = max(private_bytes[kind], memory.rss - memory.shared)
        self._peak("memory", total_bytes)
        self._sizes["memory [MiB]"] = total_bytes / MIB
        self._sizes |= {f"{kind} private [MiB]": size / MIB for kind, size in private_bytes.items()}

    def _read_disk(self) -> None:
        size_bytes = 0
        for path in (Path(folder, name) for folder, _, names in os.walk(self._folder) for name in names):
            with contextlib.suppress(FileNotFoundError):
                size_bytes += path.stat().st_blocks * 512
        self._peak("disk", size_bytes)

    def _peak(self, what: str, size_bytes: int) -> None:
        name = f"peak {what} [MiB]"
        self._sizes[name] = max(self._sizes.get(name, 0.0), size_bytes / MIB)
