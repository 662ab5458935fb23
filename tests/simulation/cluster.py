"""A cluster in one thread: the real coordinator, handlers and SQLite files, and the real blocking client.

Nothing runs unless the test waits: in a client call, `time.sleep`, `advance` or `run_until`. An exception
of the coordinator is raised there. The same seed and calls give the same run.

Not simulated: TCP, multicast, HTTP, the sending of webhooks, `AsyncClient`, and the kernels.
"""

import contextlib
import gc
import itertools
import math
import os
import signal
import sys
import tempfile
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from pubsub_cluster import Client
from pubsub_cluster.client import session, shared_session
from pubsub_cluster.client.operations import consuming
from pubsub_cluster.coordinator import garbage, server, watchdog
from pubsub_cluster.coordinator.components import Transports
from pubsub_cluster.coordinator.config import ClusterConfig, shards_and_replicas
from pubsub_cluster.coordinator.maintenance import jobs
from pubsub_cluster.coordinator.transport.backend import COMPILER, RETAINER, TUNER, WEBHOOKS
from pubsub_cluster.coordinator.tuning import catalogue_compaction
from pubsub_cluster.system.shared_memory import SHM_DIRECTORY
from tests.simulation import children
from tests.simulation.backend import MemoryBackend
from tests.simulation.clock import VirtualClock, seeded_randomness
from tests.simulation.disk import Disk
from tests.simulation.maintenance import InlineJob
from tests.simulation.network import MemoryFrontend, MemoryTransport, Network

FIRST_PID = 1 << 23  # above those that Linux gives out
CLIENT_TIMEOUT_S = 120.0
TICK_S = server.TICK_MS / 1_000


class _WaitIsOver(BaseException):
    """Returns to the test from the coordinator's poll, before a turn has begun."""


class SimulatedCluster:
    """A context manager like `Cluster`. While it is open, the whole process has its virtual time.

    Parameters
    ----------
    has_tuner : bool
        If not, the tuner never becomes ready, which saves the time of building indexes.

    Attributes
    ----------
    clock : VirtualClock
    network : Network
    disk : Disk
    workers : WorkerFaults
    coordinator : Coordinator or None
    patch : pytest.MonkeyPatch
        Undone at the end.
    on_job_done : callable
        Gets the task of each maintenance job that has succeeded, before the coordinator knows.
    """

    def __init__(self, data_dir=None, seed=0, *, has_tuner=True, workers=None, **settings):
        if workers is not None:
            given = settings.get("shards"), settings.get("replicas")
            settings["shards"], settings["replicas"] = shards_and_replicas(workers, *given)
        self.data_dir = None if data_dir is None else Path(data_dir)
        self._seed, self.has_tuner, self._settings = seed, has_tuner, settings
        self.clock = VirtualClock(seed)
        self.network, self.disk = Network(self.clock), Disk(self.clock)
        self.workers = children.WorkerFaults(self.clock)
        self.coordinator = self.patch = None
        self.on_job_done = lambda task: None
        self._pids = itertools.count(FIRST_PID)
        self._is_running = False  # the simulation, and not the test
        self._goal = None  # the condition and the deadline that the test waits for
        self._poll_ends_s = math.inf  # of an interrupted poll
        self._idle_s = 0.0
        self._turn_calls = self._profile = None

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            # A directory that an earlier simulation has used must not see the same client ids again.
            marks = self.data_dir and self.data_dir / "marks"
            history = marks.read_bytes().hex() if marks and marks.is_file() else ""
            if self.data_dir is None:
                self.data_dir = Path(
                    stack.enter_context(tempfile.TemporaryDirectory(prefix="psc-", dir=SHM_DIRECTORY))
                )
            self.config = ClusterConfig(self.data_dir, **{"pin": False, **self._settings})
            stack.enter_context(_collected_afterwards())
            self.patch = stack.enter_context(pytest.MonkeyPatch.context())
            stack.enter_context(seeded_randomness(self.patch, f"{self._seed} {history}"))
            self._install(self.patch)
            self._clients = stack.enter_context(contextlib.ExitStack())
            stack.callback(self.clock.cancel_all)
            stack.callback(self.crash)
            self.start()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, kind, error, traceback):
        with self._stack:
            if error is None:
                self.stop()

    def _install(self, patch):
        self.clock.install(patch, self._sleep)
        self.disk.install(patch)
        children.install(patch)
        patch.setattr(session, "Transport", partial(MemoryTransport, self.network, self.run_until))
        patch.setattr(shared_session.SharedSession, "keep_reading", lambda _: None)
        patch.setattr(consuming._Keeper, "start", lambda _: None)
        patch.setattr(jobs, "_spawned", lambda task, kind: InlineJob(self.clock, task, self._job_done))
        patch.setattr(catalogue_compaction, "_release_later", lambda move: None)
        patch.setattr(garbage.Collector, "__init__", lambda *_: None)
        patch.setattr(garbage.Collector, "collect", lambda *_: None)
        patch.setattr(watchdog, "os", SimpleNamespace(kill=self._kill_child))
        patch.setattr(watchdog, "children_of", lambda pid: [])
        patch.setattr(watchdog.LivenessCheck, "frozen_s", lambda *_: 0.0)
        if hasattr(os, "posix_fallocate"):
            patch.setattr(os, "posix_fallocate", partial(_allocate_if_small, os.posix_fallocate))

    # ---- the coordinator's runs ----------------------------------------------------------------

    def start(self):
        """Start a coordinator, and wait until its workers are ready."""
        assert self.patch is not None and self.coordinator is None, "only within `with`, after a stop"
        self._jobs = {}
        with self._running():
            self._begin_run(self.config)
        assert self.run_until(lambda: self.coordinator.was_ready), "the cluster did not become ready"
        return self

    def stop(self):
        """Stop as after SIGTERM. The data directory stays until the end of the ``with`` block."""
        if self.coordinator is not None:
            self.coordinator.stop()
            with self._running():
                self._end_run()

    def crash(self):
        """Stop as after SIGKILL: nothing more is written or answered."""
        if self.coordinator is not None:
            self.network.disconnect_all()
            with self._running(), self.disk.crashing(self.data_dir):
                self._close()

    kill = crash

    def _begin_run(self, config):
        backend = partial(MemoryBackend, self.network, self._new_child, self._poll)
        transports = Transports(partial(MemoryFrontend, self.network), backend)
        self.coordinator = server.Coordinator(config, jobs=self._jobs, transports=transports)
        try:
            self.coordinator.start()
        except BaseException:
            self._close()
            raise
        self._end_turn()

    def _end_run(self):
        pool = self.parts.scheduler.pool_manager.pool
        try:
            status = self.coordinator.drain()
        finally:
            self._close()
        if status == server.AGAIN:
            self._begin_run(replace(self.config, shards=pool.shards, replicas=pool.replica_count))

    def _close(self):
        self._end_turn()
        parts, self.coordinator = self.parts, None
        parts.close()

    def _new_child(self, key, send):
        arguments = self.clock, next(self._pids), send
        kinds = {
            TUNER: children.Tuner if self.has_tuner else children.Child,
            COMPILER: children.Compiler,
            RETAINER: children.Retainer,
            WEBHOOKS: children.Child,
        }
        return kinds[key](*arguments) if key in kinds else children.Worker(*arguments, key, self.workers)

    def _job_done(self, task):
        self.on_job_done(task)

    def _kill_child(self, pid, number):
        assert number == signal.SIGKILL
        for child in self.children.values():
            if child.pid == pid:
                child.kill()

    # ---- for tests -----------------------------------------------------------------------------

    @property
    def parts(self):
        return self.coordinator.parts

    @property
    def children(self):
        """By worker index, `TUNER` and so on. Each has `kill()` and `is_paused`."""
        return self.parts.backend.children

    def client(self, **options):
        """Return a real client. Events of its `send` go out only during its calls, as it has no thread."""
        client = Client(self.data_dir, **{"timeout_s": CLIENT_TIMEOUT_S, "notified_by": "unicast", **options})
        self._clients.callback(_abandon, client._session)
        return client

    def run_until(self, done, timeout_s=CLIENT_TIMEOUT_S):
        """Run until `done()`, which must not wait itself; return whether that happened in time."""
        clock = self.clock
        end_s = clock.now_s + timeout_s
        with self._running():
            while not done() and clock.now_s < end_s:
                if self.coordinator is None:
                    clock.jump(end_s)
                    clock.run_due()
                elif self.coordinator.is_stopping:
                    self._end_run()
                else:
                    self._serve_once(done, end_s)
            return bool(done())

    def advance(self, seconds, idle_turns=100):
        """Let time pass. An idle coordinator gets about so many turns, and all of the last three ticks."""
        end_s = self.clock.now_s + seconds
        self._idle_s = seconds / idle_turns
        try:
            self.run_until(lambda: False, seconds - 3 * TICK_S)
        finally:
            self._idle_s = 0.0
        self.run_until(lambda: False, end_s - self.clock.now_s)

    @contextlib.contextmanager
    def counting_calls(self, call_s=0.5e-6):
        """Yield a list that gets the number of calls, of Python and C functions, in each turn.

        Each call also costs `call_s` of virtual time, so that a time slice holds a realistic amount of work.
        """
        counts, spend = [], self.clock.spend

        def profile(frame, event, argument):
            if event in ("call", "c_call"):
                counts[-1] += 1
                spend(call_s)

        self._turn_calls, self._profile = counts, profile
        try:
            yield counts
        finally:
            self._turn_calls = self._profile = None

    # ---- the scheduler -------------------------------------------------------------------------

    @contextlib.contextmanager
    def _running(self):
        assert not self._is_running, "a hook or condition must not wait"
        self._is_running = True
        try:
            yield
        finally:
            self._is_running = False

    def _sleep(self, seconds):
        if self._is_running:
            self.clock.now_s += seconds
        else:
            self.advance(seconds)

    def _serve_once(self, done, end_s):
        self._goal = done, end_s
        try:
            self.coordinator.serve_once()
        except _WaitIsOver:
            pass
        finally:
            self._end_turn()
            self._goal = None

    def _poll(self, find_ready, timeout_s):
        """Run everything but the coordinator, until that has something to do."""
        self._end_turn()
        clock = self.clock
        done, end_s = self._goal or (lambda: False, math.inf)
        until_s = self._poll_ends_s = min(self._poll_ends_s, clock.now_s + timeout_s)
        if timeout_s >= TICK_S and self._idle_s > TICK_S:
            until_s = clock.now_s + self._idle_s
        while True:
            clock.run_due()
            self.disk.wake()
            if done():
                raise _WaitIsOver
            if (ready := find_ready()) or clock.now_s >= until_s:
                break
            if clock.now_s >= end_s:
                raise _WaitIsOver
            clock.jump(min(until_s, end_s))
        self._poll_ends_s, clock.is_in_turn, clock.turn_began_s = math.inf, True, clock.now_s
        if self._profile is not None:
            self._turn_calls.append(0)
            sys.setprofile(self._profile)
        return ready

    def _end_turn(self):
        if self._profile is not None:
            sys.setprofile(None)
        self.clock.is_in_turn = False


def _abandon(client_session):
    with client_session:
        client_session.close()


def _allocate_if_small(allocate, descriptor, offset, size_bytes):
    """Leave large segments sparse: reserving their pages would be most of the time of a start."""
    if size_bytes <= 1 << 20 or os.fstat(descriptor).st_size < offset + size_bytes:
        allocate(descriptor, offset, size_bytes)


@contextlib.contextmanager
def _collected_afterwards():
    """Free the coordinators, whose cycles keep segments mapped, without the time of a full collection.

    Until then, nothing is moved to the oldest generation.
    """
    thresholds = gc.get_threshold()
    gc.set_threshold(max(thresholds[0], 20_000), 1 << 30, 1 << 30)
    try:
        yield
    finally:
        gc.collect(1)
        gc.set_threshold(*thresholds)
