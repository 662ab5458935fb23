"""Faults other than kills, injected from a thread so that they overlap with the kills."""

import contextlib
import math
import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
from killer import COMPILER, COORDINATOR, GATEWAY, MAINTENANCE, RETAINER, TUNER, WORKER, Killer

from tests.support.proxy import Proxy

RESET, STALL, BLACK_HOLE = "TCP resets", "TCP stalls", "TCP black holes"
PAUSE, FULL, CONTENTION = "processes paused", "volumes filled", "CPU contentions"
CHANCES = {RESET: 8, STALL: 2, BLACK_HOLE: 2, PAUSE: 8, FULL: 2, CONTENTION: 1}
PAUSED = (COORDINATOR, WORKER, TUNER, RETAINER, MAINTENANCE, COMPILER, GATEWAY)
DURATION_S_MAX = 1.2
REST_S_MAX = 0.6
VOLUME_MB = 1_024
FULL_EFFECT_S = 5.0  # writes that were queued meanwhile may still fail
SPIN = "import time\nend = time.monotonic() + {}\nwhile time.monotonic() < end: pass"


@contextlib.contextmanager
def small_volume(folder: Path) -> Iterator[bool]:
    """Mount a tmpfs on a new folder; yield False where this user may not."""
    folder.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"size={VOLUME_MB}m,mode=0700", "tmpfs", folder]
    try:
        is_mounted = subprocess.run(command, capture_output=True).returncode == 0
    except OSError:
        is_mounted = False
    try:
        yield is_mounted
    finally:
        if is_mounted:
            subprocess.run(["umount", "--lazy", folder], check=True)


class Disturber:
    """Injects one fault after another, each kind once before any repeats; `volume` is the folder to fill."""

    def __init__(
        self, killer: Killer, proxy: Proxy, volume: Path | None, seed: int, violation: Callable[[str], None]
    ) -> None:
        self._killer, self._proxy, self._volume, self._violation = killer, proxy, volume, violation
        self._draw = random.Random(f"disturber-{seed}")
        self._chances = {kind: chance for kind, chance in CHANCES.items() if kind != FULL or volume}
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._full_until_s = -math.inf
        self.counts: Counter[str] = Counter()

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    @property
    def has_done_each(self) -> bool:
        return self.counts.keys() >= self._chances.keys()

    def was_full_since(self, since_s: float) -> bool:
        """Return whether a write may have failed since a monotonic time."""
        return self._full_until_s + FULL_EFFECT_S >= since_s

    def _run(self) -> None:
        try:
            while not self._stopping.wait(self._draw.random() * REST_S_MAX):
                new = [kind for kind in self._chances if kind not in self.counts]
                (kind,) = new[:1] or self._draw.choices(list(self._chances), list(self._chances.values()))
                if self._inject(kind, self._draw.random() * DURATION_S_MAX):
                    self.counts[kind] += 1
        except Exception as error:
            self._violation(f"a fault could not be injected: {error!r}")

    def _inject(self, kind: str, duration_s: float) -> bool:
        if kind == RESET:
            with self._proxy.down():
                time.sleep(duration_s / 5)
        elif kind == STALL:
            with self._proxy.stalled():
                time.sleep(duration_s)
        elif kind == BLACK_HOLE:
            self._proxy.black_hole()
        elif kind == PAUSE:
            return self._pause(duration_s)
        elif kind == FULL:
            self._fill(duration_s)
        else:
            command = [sys.executable, "-S", "-c", SPIN.format(2 * duration_s)]
            for spinner in [subprocess.Popen(command) for _ in range(4 * len(os.sched_getaffinity(0)))]:
                spinner.wait()
        return True

    def _pause(self, duration_s: float) -> bool:
        if not (pids := self._killer.pids(self._draw.choice(PAUSED))):
            return False
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(self._draw.choice(pids))
            process.suspend()
            time.sleep(duration_s)
            process.resume()
            return True
        return False

    def _fill(self, duration_s: float) -> None:
        assert self._volume is not None
        filler = self._volume / "filler"
        with self._killer.starting, filler.open("wb", buffering=0) as file:
            self._full_until_s = math.inf
            with contextlib.suppress(OSError):
                space = os.statvfs(self._volume)
                os.posix_fallocate(file.fileno(), 0, max(space.f_bavail * space.f_frsize - (4 << 20), 1))
            file.seek(0, os.SEEK_END)
            with contextlib.suppress(OSError):
                while True:
                    file.write(bytes(4_096))
            time.sleep(2 * duration_s)
            file.truncate(0)
            self._full_until_s = time.monotonic()
