"""Starts the HTTP gateway, follows its heartbeat, and restarts it when it exits.

The port is bound here, so that a bad address fails the start, and connections wait during a restart.
"""

import importlib.util
import ipaddress
import logging
import os
import signal
import socket
import subprocess
import threading
import time
from typing import Any

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.coordinator.config import ClusterConfig, http_address
from pubsub_cluster.coordinator.watchdog import Watched
from pubsub_cluster.system.child_process import child_command, child_environment
from pubsub_cluster.system.entry_points import GATEWAY_MODULE
from pubsub_cluster.system.log_setup import event

BACKLOG = 2_048
POLL_S = 0.1
LOAD_S_MAX = 90.0
START_INTERVAL_S_MIN = 2.0
SILENCE_S_MAX = 90.0  # of an event loop that still uses the CPU
STOP_GRACE_S = 6.0  # longer than the gateway waits for open requests
log = logging.getLogger("pubsub_cluster.coordinator")


class GatewayProcess:
    """A running gateway. Raises `StartError` if its packages, certificate or port are unavailable."""

    def __init__(self, config: ClusterConfig, address: str) -> None:
        if not all(map(importlib.util.find_spec, ("fastapi", "httptools", "uvloop"))):
            raise StartError("--http needs FastAPI, httptools and uvloop", remedy=install_advice("http"))
        self._arguments = [f"--data={config.data_dir}", *_tls_arguments(config)]
        self._arguments += [f"--cors-allow={origin}" for origin in config.cors_allow]
        host, port = http_address(address)
        self._socket = _listen(host, port)
        bound, port = self._socket.getsockname()[:2]
        if not ipaddress.ip_address(bound).is_loopback and config.http_cert is None:
            log.warning(
                "HTTP on %s is not encrypted, so tokens can be read in transit. Use --http-cert.", address
            )
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host)
        scheme = "http" if config.http_cert is None else "https"
        url = f"{scheme}://[{host}]:{port}" if ":" in host else f"{scheme}://{host}:{port}"
        self.status: dict[str, Any] = {"url": url, "pid": None, "restarts": 0}
        self._stopping = threading.Event()
        self._has_loaded = self._must_reload = False
        self._silent_s = 0.0
        self._first_attempt = threading.Event()
        self._thread = threading.Thread(target=self._supervise, name="gateway", daemon=True)
        self._thread.start()
        self._first_attempt.wait(LOAD_S_MAX)
        if not self._has_loaded:
            self.close()
            raise StartError(
                "the HTTP gateway did not start",
                remedy=f"The log has the reason; a package may be too old. {install_advice('http')}",
            )

    @property
    def is_running(self) -> bool:
        """False once `stop` has taken effect."""
        return self._thread.is_alive()

    def watched(self) -> Watched:
        """Describe the process to the watchdog."""
        return Watched("gateway", self.status["pid"], is_overdue=self._silent_s > SILENCE_S_MAX)

    def reload_certificate(self) -> None:
        """Have the gateway read its certificate and key again, at its next heartbeat."""
        self._must_reload = True

    def stop(self) -> None:
        """Let the gateway finish its open requests and exit, without waiting for that."""
        self._stopping.set()

    def close(self) -> None:
        """Stop the gateway and free the port."""
        self.stop()
        self._thread.join()
        self._socket.close()

    def _supervise(self) -> None:
        while not self._stopping.is_set():
            next_start_s = time.monotonic() + START_INTERVAL_S_MIN
            try:
                outcome = f"ended with status {self._run_once()}"
            except OSError as error:
                outcome = f"could not be started ({error})"
            self.status["pid"] = None
            self._first_attempt.set()
            if not self._stopping.wait(max(POLL_S, next_start_s - time.monotonic())):
                log.warning(
                    "the gateway %s; restarting it", outcome, extra=event("restarting", child="gateway")
                )
                self.status["restarts"] += 1

    def _run_once(self) -> int:
        descriptor = self._socket.fileno()
        process = subprocess.Popen(
            child_command(
                GATEWAY_MODULE, [*self._arguments, f"--socket-fd={descriptor}"], low_priority=False
            ),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            pass_fds=[descriptor],
            env=child_environment(),
            process_group=0,
        )
        self._silent_s, self.status["pid"] = 0.0, process.pid
        assert process.stdout is not None
        with process.stdout as pipe:
            os.set_blocking(pipe.fileno(), False)
            while process.poll() is None and not self._stopping.wait(POLL_S):
                self._silent_s += POLL_S  # not by the clock: this process may have been paused too
                if pipe.read():
                    self._silent_s, self._has_loaded = 0.0, True
                    self._first_attempt.set()
                    if self._must_reload:  # before its first heartbeat, the signal would end it
                        self._must_reload = False
                        process.send_signal(signal.SIGHUP)
            process.terminate()
            try:
                return process.wait(STOP_GRACE_S)
            except subprocess.TimeoutExpired:
                process.kill()
                return process.wait()


def _listen(host: str, port: int) -> socket.socket:
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        return socket.create_server((host, port), family=family, backlog=BACKLOG)
    except OSError as error:
        raise StartError(
            f"the HTTP port cannot be opened: {error.strerror}", remedy="Choose another address with --http."
        ) from None


def _tls_arguments(config: ClusterConfig) -> list[str]:
    if config.http_cert is None:
        return []
    import ssl

    files = {"cert": config.http_cert, "key": config.http_key or config.http_cert}
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(files["cert"], files["key"], password="")
    except OSError as error:
        raise StartError(
            f"the TLS certificate or key cannot be loaded: {error.strerror}",
            seen=files,
            remedy="Give PEM files to --http-cert and --http-key; the key must have no passphrase.",
        ) from None
    return [f"--{name}={path}" for name, path in files.items()]
