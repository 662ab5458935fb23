"""Sends the cluster a few of a reader's events, and its matching times, without ever waiting."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

from pubsub_cluster.language.errors import StartError
from pubsub_cluster.language.tenants import tenant_key
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.protocol.batch.recent import subset
from pubsub_cluster.protocol.paths import REPORT_SOCKET_NAME, socket_path
from pubsub_cluster.tuner import messages as wire

INTERVAL_NS = 50_000_000
EVENTS_MAX = 64  # of one batch


class Reporter:
    """Not thread-safe.

    Attributes
    ----------
    due_ns : int
        The monotonic time from which `report` should be called.
    spent_ns : int
        Matching time that is not reported yet; the caller adds to it.
    """

    def __init__(self, data_dir: Path, tenant: str, sampling: bool) -> None:
        self.due_ns = self.spent_ns = 0
        self._delta_ns = 0
        self._data_dir = data_dir
        self._path: str | None = None
        self._key = tenant_key(tenant)
        self._sampling = sampling

    def report(self, payload: Payload, delta_ns: int, now_ns: int) -> None:
        """Offer events of a checked payload. If the cluster has no room, the times are sent later."""
        self.due_ns = now_ns + INTERVAL_NS
        self._delta_ns += delta_ns
        times_us = max(self.spent_ns - self._delta_ns, 0) // 1_000, self._delta_ns // 1_000
        report = wire.encode(wire.ReaderReport(*times_us, self._key, self._sample_of(payload)))
        if len(report) > wire.REPORT_BYTES_MAX:
            report = wire.encode(wire.ReaderReport(*times_us, self._key, None))
        # A socket for each report: none is left to close, or to share with a forked child.
        with (
            contextlib.suppress(OSError, StartError),
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as out,
        ):
            self._path = self._path or str(socket_path(self._data_dir, REPORT_SOCKET_NAME))
            out.setblocking(False)
            out.sendto(report, self._path)
            self.spent_ns = self._delta_ns = 0

    def _sample_of(self, payload: Payload) -> wire.SampledEvents | None:
        total = payload.header["event_count"]
        if not self._sampling or not total:
            return None
        fitting = total * (wire.REPORT_BYTES_MAX // 2) // max(payload.size_bytes, 1)
        count = min(total, EVENTS_MAX, max(fitting, 1))
        header, buffers, _ = payload if count == total else subset(payload, count)
        return header, [bytes(buffer) for buffer in buffers]
