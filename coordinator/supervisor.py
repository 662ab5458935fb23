"""Restarts a crashed or frozen coordinator with exponential backoff (``start --supervise``).

Takes the same standard input and ``--ready-fd`` as `coordinator.main` and passes them on. The cluster exits
with its supervisor, and the supervisor exits when the cluster is stopped.

It is unnecessary under systemd or Docker: the coordinator exits with status 0 only after a requested stop.
"""

import argparse
import contextlib
import json
import logging
import os
import signal
import subprocess
import sys
import time

from pubsub_cluster.base.backoff import backoff_s
from pubsub_cluster.coordinator.main import CANNOT_START
from pubsub_cluster.system.child_process import child_environment
from pubsub_cluster.system.entry_points import COORDINATOR_MODULE
from pubsub_cluster.system.liveness import CHECK_INTERVAL_S, LivenessCheck
from pubsub_cluster.system.log_setup import configure_logging, event
from pubsub_cluster.system.process import hold_reload, on_reload, on_stop
from pubsub_cluster.system.shared_memory import anonymous_file

PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 5.0
STABLE_UPTIME_S = 30.0  # uptime that resets the restart backoff
POLL_S = 0.05
FROZEN_S_MAX = 30.0
log = logging.getLogger("pubsub_cluster.supervisor")


def pause_s(quick_ends: int) -> float:
    """Return the backoff after `quick_ends` consecutive early exits (at least one)."""
    return backoff_s(quick_ends, PAUSE_S_MIN, PAUSE_S_MAX)


class Supervisor:
    """Runs a coordinator and restarts it after a crash.

    Parameters
    ----------
    settings : bytes
        `ClusterConfig.to_json`, encoded.
    ready_fd : int
        Receives the first coordinator's ready message or error; closed here.
    """

    def __init__(self, settings: bytes, ready_fd: int) -> None:
        self._settings = settings
        self._ready_fd = ready_fd
        self._process: subprocess.Popen[bytes] | None = None
        self._stopping = False
        self._has_certificate = json.loads(settings).get("http_cert") is not None

    def run(self) -> int:
        """Run until the cluster is stopped, or cannot even start once; return the exit status."""
        on_stop(self.stop)
        if self._has_certificate:
            on_reload(self._reload)
        quick_ends = 0
        is_first = True
        while not self._stopping:
            started_s = time.monotonic()
            with anonymous_file("ready") as was_ready:
                status = self._run_once(was_ready.fileno())
                if os.fstat(was_ready.fileno()).st_size:  # a crash must not suspend the resumed queues again
                    self._settings = json.dumps(
                        json.loads(self._settings) | {"suspend_queues": False}
                    ).encode()
            if status == 0 or self._stopping or (is_first and status == CANNOT_START):
                return status
            is_first = False
            lived_s = time.monotonic() - started_s
            quick_ends = quick_ends + 1 if lived_s < STABLE_UPTIME_S else 1
            again_s = pause_s(quick_ends)
            log.warning(
                "the coordinator ended %s after %.1f s; restarting it in %.1f s",
                f"with status {status}" if status > 0 else f"by signal {-status}",
                lived_s,
                again_s,
                extra=event("process_exited", child="coordinator", status=status),
            )
            self._wait(again_s)
        return 0

    def stop(self) -> None:
        """Stop the cluster, then end."""
        self._stopping = True
        if self._process is not None:
            self._process.terminate()

    def _reload(self) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGHUP)

    def _run_once(self, was_ready_fd: int) -> int:
        arguments = ["--ready-fd", str(self._ready_fd), "--parent", str(os.getpid())]
        arguments += ["--was-ready-fd", str(was_ready_fd)]
        hold_reload(self._has_certificate)
        self._process = subprocess.Popen(
            [sys.executable, "-m", COORDINATOR_MODULE, *arguments],
            stdin=subprocess.PIPE,
            pass_fds=[self._ready_fd, was_ready_fd],
            env=child_environment(),
            process_group=0,  # a terminal's Ctrl-C comes to it through `stop`, once
        )
        hold_reload(False)
        os.close(self._ready_fd)
        self._ready_fd = os.open(os.devnull, os.O_WRONLY)  # only the first is waited for
        if self._stopping:
            self._process.terminate()
        return self._watch(self._process)

    def _watch(self, process: subprocess.Popen[bytes]) -> int:
        """Give a coordinator its settings and wait for its exit; kill it if it freezes."""
        check = LivenessCheck(process.pid)
        assert process.stdin is not None
        with contextlib.suppress(BrokenPipeError), process.stdin as pipe:
            pipe.write(self._settings)
        while process.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(CHECK_INTERVAL_S)
            if check.frozen_s(time.monotonic()) >= FROZEN_S_MAX:
                extra = event("unresponsive", child="coordinator", child_pid=process.pid)
                log.warning("the coordinator (pid %d) is unresponsive; killing it", process.pid, extra=extra)
                process.kill()
        return process.returncode

    def _wait(self, seconds: float) -> None:
        until_s = time.monotonic() + seconds
        while not self._stopping and time.monotonic() < until_s:
            time.sleep(POLL_S)


def main(argv: list[str] | None = None) -> int:
    """Run the supervisor; return the exit status."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.coordinator.supervisor")
    parser.add_argument("--ready-fd", type=int, required=True)
    options = parser.parse_args(argv)
    configure_logging("supervisor")
    return Supervisor(sys.stdin.buffer.read(), options.ready_fd).run()


if __name__ == "__main__":
    raise SystemExit(main())
