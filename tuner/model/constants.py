"""Constants of the cost model: nanoseconds per matching step on a given machine.

They extend K_r, C_h and K_h of RR-4089, section 3.1.1, by splitting its `checking` term according to the
section formats of `shm.index.blob`. `workers.calibration.measure` measures them in a subprocess, so that the
tuner need not load the matching kernels. The defaults were measured on a 2.3 GHz Xeon.
"""

import json
import logging
import os
import subprocess
import sys
from typing import NamedTuple

from pubsub_cluster.system.entry_points import MEASURE_MODULE


class CostConstants(NamedTuple):
    """Nanoseconds per step of matching an event.

    Attributes
    ----------
    table_ns : float
        K_r: visiting a table whose anchor attribute is present.
    probe_ns : float
        C_h: hashing a key, and reading and comparing its entry, with prefetch.
    probe_attribute_ns : float
        K_h: per attribute of the key.
    cell_ns : float
        Extra cost per key when an event has several keys for a table.
    cluster_ns : float
        Going to a cluster that was found.
    entry_ns : float
        Per entry of such a cluster, its first residual included where that is a flag (a point or a bit).
    residual_ns : float
        Per further residual that is evaluated.
    interval_ns : float
        What an interval or a set costs beyond a flag.
    section_ns : float
        What going through a section that has more than flags costs beyond `cluster_ns`.
    column_ns : float
        Per uniform column of such a section, whose memory is read anew, however few entries it has.
    uniform_ns : float
        Per entry and uniform column.
    halving_ns, node_ns, node_attribute_ns, node_doubling_ns, leaf_ns, leaf_attribute_ns : float
        Neither measured nor used; kept because they are keys of ``tune show --json``.
    """

    table_ns: float = 3.0
    probe_ns: float = 9.0
    probe_attribute_ns: float = 1.0
    cell_ns: float = 1.0
    cluster_ns: float = 22.0
    entry_ns: float = 1.5
    residual_ns: float = 1.5
    interval_ns: float = 2.0
    section_ns: float = 15.0
    column_ns: float = 35.0
    uniform_ns: float = 0.2
    halving_ns: float = 4.0
    node_ns: float = 35.0
    node_attribute_ns: float = 6.0
    node_doubling_ns: float = 5.0
    leaf_ns: float = 15.0
    leaf_attribute_ns: float = 12.0

    def probe_of(self, attribute_count: int, cell_count: int = 0) -> float:
        """Return the cost of one probe of a table with a schema of this size (C_h + K_h * |H.A|)."""
        cell_ns = self.cell_ns if cell_count else 0.0
        return self.probe_ns + self.probe_attribute_ns * attribute_count + cell_ns


DEFAULT_CONSTANTS = CostConstants()

log = logging.getLogger("pubsub_cluster.tuner")


class Measurement:
    """Measures cost constants in a subprocess that exits with this process."""

    def __init__(self) -> None:
        command = [sys.executable, "-m", MEASURE_MODULE, "--parent", str(os.getpid())]
        self._process: subprocess.Popen[bytes] | None = None
        try:
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        except OSError as error:
            log.warning("the constants of the cost model cannot be measured: %s", error)

    def is_done(self, wait_s: float = 0.0) -> bool:
        """Return whether the subprocess has exited, waiting up to `wait_s`."""
        try:
            return self._process is None or self._process.wait(wait_s) is not None
        except subprocess.TimeoutExpired:
            return False

    def result(self) -> CostConstants:
        """Return the constants of matching, once it is done; the defaults where that failed."""
        try:
            return CostConstants(**self.values())
        except TypeError as error:
            log.warning("invalid cost model measurement, using the defaults: %s", error)
            return DEFAULT_CONSTANTS

    def values(self) -> dict[str, float]:
        """Return the measured values by name; empty if the measurement failed."""
        if self._process is None:
            return {}
        output, _ = self._process.communicate()
        try:
            found: dict[str, float] = json.loads(output)
        except ValueError as error:
            log.warning("cost measurement failed, using the defaults: %s", error)
            return {}
        return found
