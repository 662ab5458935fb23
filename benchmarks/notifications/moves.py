"""The longest turn after a move, pause or removal: ``python -m benchmarks.notifications.moves``.

The cluster remembers 50 million reports, of which a million are open alarms. Each change follows a restart,
so that its turns are the only ones that count, and is followed by events of old keys.
"""

import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pubsub_cluster import Client, Cluster

RULES, KEYS, ALARM_KEYS, BATCH = 1_000, 49_000, 1_000, 25
WATCHED_S = 15.0


@contextmanager
def started(folder: str) -> Iterator[Client]:
    """Yield the client of a cluster in a folder."""
    with Cluster(folder, start_timeout_s=600) as cluster, cluster.client(timeout_s=600) as client:
        yield client


def fill(client: Client, key_count: int) -> None:
    """Let every rule report every key. The queues drop their backlogs."""
    for name in "daily", "weekly":
        client.queue_put(name, key="listing", notify_once=True, on_full="drop_oldest", backlog_max=1_000)
    client.queue_put("alarms", key="door", notify_cleared=True, on_full="drop_oldest", backlog_max=1_000)
    for queue, key, count in ("daily", "listing", key_count), ("alarms", "door", ALARM_KEYS):
        rule = {"expr": f"{key} >= 0 AND on = true", "queue": queue}
        client.subscribe_many(rule | {"id": f"{key}{n}", "owner": f"u{n % 10}"} for n in range(RULES))
        for first in range(0, count, BATCH):
            client.publish([{key: n, "on": True} for n in range(first, first + BATCH)], answer="none")
    print("alerts:", sum(one["remembered"] for one in client.queue_list()))


def main(key_count: int) -> None:
    """Print the longest turn after each kind of change."""
    changes: dict[str, Callable[[Client], object]] = {
        "no change": lambda _: None,
        "move": lambda client: client.update("listing1", queue="weekly"),
        "pause": lambda client: client.update_many(
            {"id": f"{key}2", "enabled": False} for key in ("listing", "door")
        ),
        "removal": lambda client: client.unsubscribe_many(["listing3", "door3"]),
    }
    with tempfile.TemporaryDirectory() as folder:
        with started(folder) as client:
            fill(client, key_count)
        for name, change in changes.items():
            with started(folder) as client:
                change(client)
                end_s, n = time.monotonic() + WATCHED_S, 0
                while time.monotonic() < end_s:
                    n += 1
                    client.publish([{key: n, "on": True} for key in ("listing", "door")], answer="none")
                    time.sleep(0.05)
                print(f"{name}: {client.status()['longest_turn']}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else KEYS)
