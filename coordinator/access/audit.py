"""Logs operator actions and denials."""

import logging
import math
from collections import Counter
from collections.abc import Mapping
from typing import Any

from pubsub_cluster.system.log_setup import event

INTERVAL_S = 10.0
DENIALS_PER_INTERVAL_MAX = 100
VALUE_LENGTH_MAX = 200
_ARGUMENTS = ("action", "name", "value", "path", "shards", "replicas", "settings", "owner", "sequences")
log = logging.getLogger("pubsub_cluster.coordinator")


class AuditLog:
    """Logs every action and each distinct denial at once. Repeats are summed up every `INTERVAL_S`."""

    def __init__(self) -> None:
        self.denied_count = 0
        self._repeats: Counter[tuple[str, str, str]] = Counter()
        self._due_s = -math.inf

    def action(self, who: str, request: str, header: Mapping[str, Any]) -> None:
        """Log a permitted request, before it is carried out."""
        given = {name: header[name] for name in _ARGUMENTS if name in header}
        if isinstance(settings := given.get("settings"), dict):
            given["settings"] = {name: value for name, value in settings.items() if name != "token_hash"}
        arguments = " ".join(f"{name}={value!r:.{VALUE_LENGTH_MAX}}" for name, value in given.items())
        extra = event("operator_action", who=who, request=request, arguments=arguments)
        log.info("%s requested %s %s", who, request, arguments, extra=extra)

    def denied(self, who: str, request: str, reason: str) -> None:
        """Log or count a denial."""
        self.denied_count += 1
        denial = who, request, reason
        if denial in self._repeats:
            self._repeats[denial] += 1
        elif len(self._repeats) >= DENIALS_PER_INTERVAL_MAX:
            self._repeats["further clients", "requests", "too many to list"] += 1
        else:
            self._repeats[denial] = 0
            _write(*denial, 1)

    def tick(self, now_s: float) -> None:
        """Log the counted repeats, if that is due."""
        if now_s >= self._due_s:
            self._due_s = now_s + INTERVAL_S
            for denial, count in (+self._repeats).items():
                _write(*denial, count)
            self._repeats.clear()


def _write(who: str, request: str, reason: str, count: int) -> None:
    extra = event("denied", who=who, request=request, count=count)
    log.warning("denied %s to %s (%d x): %s", request, who, count, reason, extra=extra)
