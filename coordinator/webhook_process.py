"""Keeps the webhook process running while some queue has a webhook."""

import logging
import time
from collections.abc import Callable
from typing import Any

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.transport.backend import WEBHOOKS, Backend
from pubsub_cluster.coordinator.watchdog import Watched
from pubsub_cluster.system.log_setup import event

START_INTERVAL_S_MIN = 2.0
STOP_GRACE_S = 3.0  # longer than the process waits for open requests
log = logging.getLogger("pubsub_cluster.coordinator")


class WebhookProcess:
    """Starts, restarts and stops the process, which is otherwise an ordinary client."""

    def __init__(self, config: ClusterConfig, backend: Backend, is_needed: Callable[[], bool]) -> None:
        self._backend, self._is_needed = backend, is_needed
        self._is_wanted = self._is_closing = False
        self._kill_at_s: float | None = None  # set once it has been asked to exit
        self._next_start_s = 0.0
        self._restart_count = 0
        arguments = [f"--data={config.data_dir}", *(f"--allow={entry}" for entry in config.webhook_allow)]
        backend.attach(WEBHOOKS, self, arguments)

    @property
    def pid(self) -> int | None:
        """None unless it is running."""
        return self._backend.pid(WEBHOOKS)

    def tick(self, now_s: float) -> None:
        """Start or stop the process as needed."""
        self._is_wanted = not self._is_closing and self._is_needed()
        if self.pid is None:
            if self._is_wanted and now_s >= self._next_start_s:
                self._next_start_s = now_s + START_INTERVAL_S_MIN
                self._backend.spawn(WEBHOOKS, now_s)
        elif self._kill_at_s is not None:
            if now_s >= self._kill_at_s:
                self._backend.kill(WEBHOOKS)
        elif not self._is_wanted:
            self._kill_at_s = now_s + STOP_GRACE_S
            self._backend.terminate(WEBHOOKS)

    def stop(self) -> None:
        """Let the process settle its open requests and exit, without waiting for that."""
        self._is_closing = True
        self.tick(time.monotonic())

    def heard(self, body: bytes) -> None:
        """Ignore a message: the process uses the client socket."""

    def died(self) -> None:
        """Count an exit that was not asked for; `tick` starts the next process."""
        if self._kill_at_s is None:
            self._restart_count += 1
            extra = event("restarting", child="webhooks")
            log.warning("the webhook process died; restarting it", extra=extra)
        else:
            self._kill_at_s, self._next_start_s = None, 0.0

    def watched(self) -> Watched:
        """Describe the process to the watchdog."""
        return Watched("webhooks", self.pid)

    def status(self) -> dict[str, Any] | None:
        """Return None while no queue has a webhook."""
        return {"pid": self.pid, "restarts": self._restart_count} if self._is_wanted else None
