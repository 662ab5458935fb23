"""Collects the sampled events, matching times and counted work that `SharedIndex` readers send as datagrams.

The socket is read only when the tuner wants a sample. Meanwhile it fills up, and readers drop their reports.
"""

import contextlib
import logging
from typing import TypeAlias

import msgspec
import numpy as np

from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.transport.backend import Backend
from pubsub_cluster.coordinator.tuning.layout_reports import cost_ratio_of
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.tuner import messages as wire
from pubsub_cluster.workers.messages import ReaderWork

Datagram: TypeAlias = tuple[wire.ReaderReport, ReaderWork | None]

REPORTS_MAX = 32  # read at one time
_decode = msgspec.msgpack.Decoder(Datagram).decode
log = logging.getLogger("pubsub_cluster.coordinator")


class ReaderReports:
    """Passes readers' times and work to the rebuild policy, and their events to the tuner."""

    def __init__(self, resources: Resources, backend: Backend, tuner: TunerState, clock: Clock) -> None:
        self._socket = resources.report_socket
        self._backend = backend
        self._tuner = tuner
        self._clock = clock
        self._read_at_s = 0.0

    def tick(self, now_s: float) -> None:
        """Read the waiting reports, if the tuner is ready for more."""
        tuner = self._tuner
        if not tuner.ready or tuner.has_reports or now_s - self._read_at_s < tuner.sample_interval_s(True):
            return
        self._read_at_s = now_s
        received = self._receive()
        generation = tuner.summary.get("generation")
        if work := [seen.work for _, seen in received if seen and seen.generation == generation]:
            tuner.observed(cost_ratio_of(np.mean(work, axis=0), tuner.summary), now_s)
        reports = [report for report, _ in received]
        for report in reports:
            tuner.policy.measured(report.base_us, report.delta_us)
        if reports:
            self._clock.at(None)  # as a batch does, so that builds leave out what has expired
            tuner.has_reports = True
            self._backend.send_tuner(wire.SampleReports(reports))

    def _receive(self) -> list[Datagram]:
        reports = []
        with contextlib.suppress(BlockingIOError):
            for _ in range(REPORTS_MAX):
                try:
                    reports.append(_decode(self._socket.recv(wire.REPORT_BYTES_MAX)))
                except msgspec.DecodeError as error:
                    log.debug("ignored a reader's report: %s", error)
        return reports
