"""The keyed queue of `queue_faults`. It must report exactly the alarms and clearings of its readings.

A notification may be delivered again, but only under its first sequence: a second one means lost alert state.
"""

import itertools
import random
import threading
import time
from collections import defaultdict, deque

from outcome import Outcome
from queue_actors import PATIENCE_S

from pubsub_cluster import Client

QUEUE, ROOMS = "alarms", 50
LIMITS = {"ann": (3, 7), "bob": (2, 5)}  # by owner: cleared below the first, and raised above the second


def prepare(client: Client) -> None:
    """Create the rules and the queue."""
    for owner, (low, high) in LIMITS.items():
        client.subscribe(f"celsius > {high}", clear_when=f"celsius < {low}", owner=owner)
    client.queue_put(QUEUE, key="room", notify_cleared=True)


class Alarms:
    """What each owner has still to hear of each room."""

    def __init__(self) -> None:
        self._open: set[tuple[str, int]] = set()
        self._received: dict[int, tuple] = {}  # by sequence
        self.owed: dict[tuple[str, int], deque] = defaultdict(deque)

    def published(self, event: dict) -> None:
        for owner, (low, high) in LIMITS.items():
            is_open = (pair := (owner, event["room"])) in self._open
            if event["celsius"] < low if is_open else event["celsius"] > high:
                self._open ^= {pair}
                self.owed[pair].append((owner, "cleared" if is_open else "matched", event["n"]))

    def receive(self, client: Client, outcome: Outcome) -> None:
        items = client.queue_receive(QUEUE, lease_s=2.0)
        for item in items:
            if item.sequence not in self._received:
                owed = self.owed[item.owner, item.event["room"]]
                assert owed, f"no news: {item}"
                self._received[item.sequence] = owed.popleft()
                outcome.counts[f"alarms {item.state}"] += 1
            expected = self._received[item.sequence]
            assert (item.owner, item.state, item.event["n"]) == expected, f"{item} in place of {expected}"
        client.queue_ack(QUEUE, items)


def watch(client: Client, stopping: threading.Event, outcome: Outcome) -> None:
    """Publish and receive until `stopping`, and empty the queue. It must begin without alert state."""
    alarms, draw, numbers = Alarms(), random.Random(outcome.seed), itertools.count()
    while not stopping.wait(0.02):
        events = [
            {"n": number, "room": draw.randrange(ROOMS), "celsius": draw.randrange(10)}
            for number in itertools.islice(numbers, draw.choice((1, 2, 20)))
        ]
        client.publish(events, answer="none")
        for event in events:
            alarms.published(event)
        if draw.random() < 0.3:  # so that most kills find a backlog
            alarms.receive(client, outcome)
    deadline_s = time.monotonic() + PATIENCE_S
    while client.queue_get(QUEUE)["backlog"] and time.monotonic() < deadline_s:
        alarms.receive(client, outcome)
        time.sleep(0.02)
    missing = list(itertools.chain(*alarms.owed.values()))
    assert not missing, f"never got {missing[:5]}"
