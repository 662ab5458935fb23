"""Kills cluster processes, and restarts the coordinator as a supervisor would.

A kill happens at a random time or at a fault point. A point is armed by a file that `system.fault_points`
looks for, and the next process to reach it kills itself. Children are found in ``/proc``, so that even one
that has not reported yet can be killed. Some children are frozen instead, and the cluster must replace them.
A retainer's death counts once the coordinator has noticed it, because events sent to it until then are lost
too.
"""

import os
import random
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import PubSubError, StartError
from pubsub_cluster.shm.segments.owner import list_segments

WORKER, TUNER, COORDINATOR = "worker", "tuner", "coordinator"
RETAINER, MAINTENANCE, COMPILER, GATEWAY = "retainer", "maintenance", "compiler", "gateway"
_MODULES = {
    WORKER: b"workers.process",
    TUNER: b"tuner.process",
    RETAINER: b"workers.retained.process",
    MAINTENANCE: b"coordinator.maintenance.process",
    COMPILER: b"subscriptions.compiler_process",
    GATEWAY: b"gateway.process",
}
_MAINTENANCE_POINTS = (
    "maintenance.task maintenance.send packed.add packed.sync packed.finish packed.rename packed.names "
    "snapshot.write snapshot.prune compaction.write compaction.replace backup.write "
    "full.database full.checkpoint full.file full.replace full.discard"
)
POINTS = {
    WORKER: (
        "worker.message worker.send page.write layout.attach",
        "worker.configure worker.message worker.send layout.attach",
    ),
    TUNER: (
        "tuner.sample tuner.fold tuner.message tuner.send layout.write epoch.write epoch.numbers",
        "tuner.message tuner.send tuner.fold layout.write",
    ),
    RETAINER: (
        "retainer.message retainer.send retainer.retain retainer.work",
        "retainer.configure retainer.message retainer.send",
    ),
    MAINTENANCE: (_MAINTENANCE_POINTS, _MAINTENANCE_POINTS),
    COORDINATOR: (
        "accounts.write requests.write outbox.write outbox.report ring.create "
        "store.insert store.write store.report catalogue.apply catalogue.append catalogue.remove slab.write "
        "child.send child.message client.send client.message page.read segment.unlink "
        "epoch.built epoch.begin epoch.finish marks.write maintenance.spawn maintenance.message "
        "child.spawn seat.take seat.give",
        "lock.take segment.sweep segment.create seat.take facts.write child.spawn child.message "
        "snapshot.foreign snapshot.read snapshot.take_over store.replay catalogue.append",
    ),
}
"""By kind: the names of instants while it serves, and (second) those of a start."""
RESTORE_POINTS = {
    MAINTENANCE: "restore.prepare restore.copy packed.sync packed.rename snapshot.write maintenance.send",
    COORDINATOR: (
        "maintenance.message restore.write restore.exchange restore.service snapshot.foreign snapshot.read "
        "client.send"
    ),
}
SHAPES = ((1, 1), (2, 1), (1, 2))
POINT_WAIT_S = 2.0
NUDGE_AFTER_S = 0.1  # if nothing died by then, trigger the fault point's operation
DEATH_WAIT_S = 5.0
NOTICE_S_MAX = 30.0  # for the coordinator to notice a child's death on a busy machine
STARTS_MAX = 20
STARTS_KILLED = 0.3  # the share of starts
RESTORE_S_MAX = 10.0


class Killer:
    """Kills the processes of one cluster and restarts its coordinator.

    Parameters
    ----------
    cluster : Cluster
        Started with the environment variable of the fault points set to `points_dir`.
    points_dir : Path
    draw : random.Random
    violation : callable
        Called for every violated guarantee.
    """

    def __init__(
        self, cluster: Cluster, points_dir: Path, draw: random.Random, violation: Callable[[str], None]
    ) -> None:
        self.cluster = cluster
        self.kills: Counter[str] = Counter()
        self.named: Counter[str] = Counter()
        self.point_wait_s = POINT_WAIT_S
        self.frozen_share = 0.0
        self.frozen: Counter[str] = Counter()
        self.starting = threading.Lock()  # held while the coordinator is restarted
        self._points_dir = points_dir
        self._misses: Counter[str] = Counter()  # consecutive, by point; each shortens the next wait
        self._draw = draw
        self._violation = violation

    def kill(self, kind: str) -> bool:
        """Kill a process of this kind, at a fault point or now; return whether one was killed."""
        chance = self._draw.random()
        if kind != COORDINATOR and self._draw.random() < self.frozen_share:
            return self.freeze(kind)
        if chance < 0.5 and kind in POINTS:
            done = self._at_point(self._point(POINTS[kind][0]), kind) or self._now(kind)
        else:
            done = self._now(kind)
            if (
                done and chance < 0.6 and kind in (WORKER, TUNER, RETAINER)
            ):  # and its successor while it starts
                self._at_point(self._point(POINTS[kind][1]), kind)
        if done and kind == COORDINATOR:
            with self.starting:
                self._restart()
        return done

    def pids(self, kind: str) -> list[int]:
        """Return the running processes of a kind."""
        process = self.cluster._process
        if process is None:
            return []
        return [process.pid] if kind == COORDINATOR else children_of(process.pid, _MODULES[kind])

    def freeze(self, kind: str) -> bool:
        """Stop a child until the cluster has replaced it; return whether there was one."""
        if not (pids := self.pids(kind)):
            return False
        pid = self._draw.choice(pids)
        deadline_s = time.monotonic() + NOTICE_S_MAX
        with suppress(psutil.NoSuchProcess):
            process = psutil.Process(pid)
            while time.monotonic() < deadline_s:
                process.suspend()  # again, because the end of a pause may have resumed it
                time.sleep(0.05)
            self._violation(f"a frozen {kind} was not replaced in {NOTICE_S_MAX:g} s")
            process.resume()
        self._count(kind, pid)
        self.frozen[kind] += 1
        return True

    def _point(self, names: str) -> str:
        return f"{self._draw.choice(('before', 'after'))}.{self._draw.choice(names.split())}"

    def _now(self, kind: str) -> bool:
        if not (pids := self.pids(kind)):
            return False
        pid = self._draw.choice(pids)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
            self._count(kind, pid)
            return True
        return False

    def _at_point(self, point: str, kind: str) -> bool:
        """Arm a fault point; return False if no process reached it in time."""
        path, coordinator_pid = self._points_dir / point, self._coordinator_pid()
        path.touch()
        start_s = time.monotonic()
        nudged = False
        name = point.partition(".")[2]
        wait_s = max(self.point_wait_s / 4 ** self._misses[name], 2 * NUDGE_AFTER_S)
        while path.exists() and time.monotonic() < start_s + wait_s:
            time.sleep(0.002)
            if not nudged and time.monotonic() > start_s + NUDGE_AFTER_S:
                nudged = True
                self._trigger(name)
        pid = _taken_by(path)
        self._misses[name] = self._misses[name] + 1 if pid is None else 0
        if pid is None:
            return False
        if pid == coordinator_pid and kind != COORDINATOR:  # it writes packed files too, such as the accounts
            self._count(COORDINATOR, pid, point)
            with self.starting:
                self._restart()
            return False
        self._count(kind, pid, point)
        return True

    def _count(self, kind: str, pid: int, point: str | None = None) -> None:
        """Count a kill of this process, at a fault point or not; it may still be dying."""
        if kind == RETAINER and not _reaped(pid):
            self._violation(f"for {NOTICE_S_MAX:g} s the coordinator did not notice its retainer's death")
        self.kills[kind] += 1
        if point is not None:
            self.named[point] += 1

    def _trigger(self, name: str) -> None:
        """Trigger an operation that reaches a fault point."""
        with suppress(PubSubError), self.cluster.client(timeout_s=1.0) as client:
            if name in ("child.spawn", "seat.take", "seat.give"):
                client.resize(*self._draw.choice(SHAPES), wait=False)
            elif name in ("accounts.write", "requests.write"):
                client.temporary_token(1.0)
            elif name.partition(".")[0] in ("maintenance", "packed", "backup"):
                client.backup(self.cluster.data_dir.parent / "nudged.backup", full=False, timeout_s=0.0)
            elif name.startswith("full."):
                client.backup(self.cluster.data_dir.parent / "nudged.full", full=True, timeout_s=0.0)
            else:
                client.tune_now()

    def restore(self, path: Path) -> bool:
        """Restore a backup with a kill during it, and restart the cluster; return whether a process died."""
        kind = self._draw.choice((MAINTENANCE, COORDINATOR))
        name = self._point(RESTORE_POINTS[kind])
        point = self._points_dir / name
        point.touch()
        deadline_s = time.monotonic() + RESTORE_S_MAX
        try:
            with self.cluster.client(timeout_s=1.0) as client:
                client.restore(path, timeout_s=0.0)
        except PubSubError:
            pass  # the restore continues
        process = self.cluster._process
        assert process is not None
        while point.exists() and time.monotonic() < deadline_s:
            time.sleep(0.002)
        pid = _taken_by(point)
        if pid is None:
            return False
        self._count(COORDINATOR if pid == process.pid else MAINTENANCE, pid, name)
        if pid == process.pid:
            self._restart()
        return True

    def _coordinator_pid(self) -> int:
        process = self.cluster._process
        assert process is not None
        return process.pid

    def _restart(self) -> None:
        """Restart the coordinator until it serves; some of these starts are killed too."""
        orphans = children_of(self._coordinator_pid(), b"pubsub_cluster")
        left = set(list_segments(self.cluster.started["cluster_id"]))
        for _ in range(STARTS_MAX):
            if self._start():
                break
        else:
            raise AssertionError("the coordinator was never ready")
        alive = [pid for pid in orphans if not _gone(pid)]
        if alive:
            self._violation(f"processes outlive their coordinator: {alive}")
        still = left & set(list_segments(self.cluster.started["cluster_id"]))
        if still:
            self._violation(f"segments outlive their coordinator: {sorted(still)}")

    def _start(self) -> bool:
        """Start the coordinator once, perhaps kill it meanwhile; return whether it serves."""
        self.cluster.kill()
        point = self._points_dir / self._point(POINTS[COORDINATOR][1])
        if self._draw.random() < STARTS_KILLED:
            point.touch()
        ready = True
        try:
            self.cluster.start()
        except StartError as error:
            if "ended before it was ready" not in str(error):
                self._violation(f"the coordinator does not start again: {error}")
                raise
            ready = False
        pid = _taken_by(point)
        if pid is not None:  # before or just as it became ready
            self._count(COORDINATOR, pid, point.name)
            return False
        if not ready:
            self._violation("the coordinator ended by itself while it started")
        return ready


def children_of(pid: int, command: bytes) -> list[int]:
    """Return the children of a process whose command line contains `command`."""
    found: list[int] = []
    for listing in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            found += [int(child) for child in listing.read_text().split()]
    return [child for child in found if command in _command(child)]


def _command(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return b""


def _taken_by(point: Path) -> int | None:
    """Disarm a fault point; return the pid of the process that had reached it, or None."""
    point.unlink(missing_ok=True)
    for taken in point.parent.glob(f"{point.name}.*"):
        taken.unlink()
        return int(taken.suffix[1:])
    return None


def _reaped(pid: int) -> bool:
    """Wait until a dead process has been reaped, so that its parent knows of the death."""
    deadline_s = time.monotonic() + NOTICE_S_MAX
    while time.monotonic() < deadline_s:
        if not Path(f"/proc/{pid}").exists():
            return True
        time.sleep(0.002)
    return False


def _gone(pid: int) -> bool:
    deadline_s = time.monotonic() + DEATH_WAIT_S
    while time.monotonic() < deadline_s:
        try:
            state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
        except OSError:
            return True
        if state in "ZX":
            return True
        time.sleep(0.01)
    return False
