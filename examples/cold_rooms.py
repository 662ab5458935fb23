"""Fifty cold rooms report a noisy temperature and their battery. One warms up and recovers: two messages."""

import random
from collections.abc import Iterator

from pubsub_cluster import Cluster


def readings() -> Iterator[dict[str, float]]:
    """Yield ten hours of messages."""
    noise = random.Random(1)
    for minute in range(600):
        warming = max(0, 6 - abs(minute - 300) / 40)
        for room in range(50):
            celsius = 4 + (warming if room == 0 else 0) + noise.gauss(0, 0.3)
            yield {"room": room, "minute": minute, "celsius": round(celsius, 1)}
            if minute % 10 == 0:
                yield {"room": room, "minute": minute, "battery": 80}


def main() -> None:
    """Print what the person on duty is told."""
    with Cluster(workers=1) as cluster, cluster.client() as client:
        client.queue_put("alarms", key="room", notify_cleared=True)
        client.subscribe("celsius > 8", clear_when="celsius < 6", owner="duty")
        client.publish(list(readings()))
        while items := client.queue_receive("alarms"):
            for item in items:
                text = "too warm" if item.state == "matched" else "back to normal"
                print(
                    "Minute {minute}: room {room} is {text} at {celsius} °C".format(**item.event, text=text)
                )
            client.queue_ack("alarms", items)


if __name__ == "__main__":
    main()
