"""Drives an `Engine` or a cluster with the protocol described in `process`. Public API, default settings."""

import contextlib
import gc
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from pubsub_cluster import Cluster, Engine
from pubsub_cluster.system.memory import release_memory

BATCH = 1_000
BATCH_BYTES = 4_000_000  # the default limit of 4 MiB also covers the line offsets
TIMEOUT_S = 600.0


def _rules() -> Iterator[dict[str, str]]:
    with Path("rules").open(encoding="utf-8") as lines:
        for line in lines:
            rule_id, _, expression = line.rstrip().partition(" ")
            item = {"id": rule_id, "expr": expression}
            yield item | {"dialect": "eventbridge"} if expression[0] == "{" else item


def batches_of(events: list[bytes]) -> Iterator[bytes]:
    """Yield NDJSON batches of `BATCH` events, or fewer where the default size limit requires it."""
    first = size = 0
    for at, event in enumerate(events):
        if at - first == BATCH or size + len(event) > BATCH_BYTES:
            yield b"\n".join(events[first:at])
            first, size = at, 0
        size += len(event) + 1
    yield b"\n".join(events[first:])


class EngineDriver:
    """One method per command. Time budgets are ignored: this project always does all the work."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self._cleanup = cleanup
        self._events: list[bytes] = []
        self._batches: list[bytes] = []
        self._answers: list[list[str]] = []

    def new(self) -> None:
        self._matcher: Any = Engine()
        self._match: Callable[[bytes], list[str]] = self._matcher.match

    def read(self) -> None:
        self._events = Path("events").read_bytes().split(b"\n")
        self._batches = list(batches_of(self._events))

    def load(self) -> int:
        return len(self._matcher.subscribe_many(_rules()))

    def batch(self) -> int:
        for batch in self._batches:
            matches = self._matcher.publish(batch, ids=True)
            self._answers += map(matches.ids_of, range(len(matches.counts)))
        return len(self._answers)

    def single(self) -> int:
        self._answers += map(self._match, self._events)
        return len(self._answers)

    def change(self) -> int:
        for rule, event in zip(_rules(), self._events, strict=True):
            self._matcher.subscribe(rule["expr"], id=rule["id"], dialect=rule.get("dialect"))
            self._answers.append(self._match(event))
        return len(self._answers)

    def write(self) -> None:
        Path("answers").write_text("".join(" ".join(ids) + "\n" for ids in self._answers))
        self._events, self._batches, self._answers = [], [], []

    def collect(self) -> None:
        gc.collect()
        release_memory()


class ClusterDriver(EngineDriver):
    """The same commands through a client of a cluster with one worker."""

    def new(self) -> None:
        cluster = self._cleanup.enter_context(Cluster(shards=1, replicas=1, start_timeout_s=TIMEOUT_S))
        self._matcher = client = self._cleanup.enter_context(cluster.client(timeout_s=TIMEOUT_S))
        self._match = lambda event: client.publish(event, ids=True).ids_of(0)

    def fallbacks(self) -> int:
        return int(self._matcher.status()["fallback_events"])


def main() -> None:
    """Serve commands until standard input is closed."""
    with contextlib.ExitStack() as cleanup:
        driver = {"engine": EngineDriver, "cluster": ClusterDriver}[sys.argv[1]](cleanup)
        for line in sys.stdin:
            sys.stdout.write(f"{getattr(driver, line.split()[0])() or 0}\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main()
