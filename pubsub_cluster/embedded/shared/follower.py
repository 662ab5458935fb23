"""Follows the coordinator of a data directory through changes, swaps and restarts."""

import time
from datetime import datetime
from pathlib import Path

from pubsub_cluster.base.errors import CallerError, SegmentError
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.embedded.inputs import timestamp_of
from pubsub_cluster.embedded.shared.coordinator_run import CoordinatorRun, unavailable
from pubsub_cluster.embedded.shared.view import View
from pubsub_cluster.shm.index.state import LEASE_TRUSTED_NS, IndexState

ATTEMPTS_MAX = 8  # each failure means that the cluster has replaced a segment in the meantime


class Follower:
    """Keeps a `View` of the current state. Not thread-safe."""

    def __init__(self, data_dir: Path, tenant: str) -> None:
        self._data_dir = data_dir
        self._tenant = tenant
        self._run: CoordinatorRun | None = None
        self._view: View | None = None
        self._seen = b""
        self._trusted_until_ns = 0
        self._clock_us, self._clock_of = INT64_MIN, ""

    def current(self, now_ns: int) -> View:
        """Return a view with every change acknowledged before the monotonic time `now_ns`.

        Raises
        ------
        ClusterError
            The cluster is not serving.
        """
        run, view = self._run, self._view
        if run is not None and view is not None and run.record.tobytes() == self._seen:
            if now_ns < self._trusted_until_ns:
                return view
            if run.lease.is_held():
                self._trusted_until_ns = now_ns + LEASE_TRUSTED_NS
                return view
        del run, view  # so that the old maps go before new ones are made
        return self._follow()

    def time_us(self, view: View, at: datetime | int | None) -> int:
        """Return the time of a call: never before an earlier call's, nor before the cluster's.

        A compaction drops the expressions that have expired by the cluster's time.
        """
        if at is None:
            now_us = INT64_MIN if view.injected_clock else time.time_ns() // 1_000
        else:
            now_us = timestamp_of(at)
            if not view.injected_clock:
                raise CallerError(
                    "this cluster judges validity by the system's clock",
                    seen=now_us,
                    remedy="Leave out `at`, or start the cluster with an injected clock.",
                )
        if now_us > self._clock_us:
            self._clock_us = now_us
        return self._clock_us

    def release(self) -> None:
        """Unmap everything; the next call starts afresh."""
        self._run = self._view = None

    def release_outdated(self) -> bool:
        """Unmap segments that the cluster no longer uses; return whether any are still mapped."""
        found = self._run and self._run.read()
        if not found or self._view is None or found[1].segments != self._view.state.segments:
            self.release()
        return self._view is not None

    def _follow(self) -> View:
        self._seen, attempts = b"", 0
        while True:
            probed_ns = time.monotonic_ns()
            run, seen, state = self._read()
            if self._view is None or self._view.state.segments != state.segments:
                self._view, attempts = None, attempts + 1
                try:
                    self._view = View(run.owner, state, self._tenant)
                except SegmentError:
                    if attempts >= ATTEMPTS_MAX:
                        raise
                    continue
                if not run.lease.is_held():
                    continue
            self._view.advance(state)
            if self._clock_of != run.run_id:  # an injected clock starts again with the coordinator
                self._clock_us, self._clock_of = INT64_MIN, run.run_id
            self._clock_us = max(self._clock_us, state.clock_us)
            self._seen, self._trusted_until_ns = seen, probed_ns + LEASE_TRUSTED_NS
            return self._view

    def _read(self) -> tuple[CoordinatorRun, bytes, IndexState]:
        if self._run is not None and (found := self._run.read()) is not None:
            return self._run, *found
        self.release()
        run = CoordinatorRun(self._data_dir)
        if (found := run.read()) is None:
            raise unavailable(self._data_dir, "it is starting, stopping or short of shared memory")
        self._run = run
        return run, *found
