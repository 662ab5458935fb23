"""Sensor alarms: fifty cold rooms upload their readings hourly. One warms up, and one falls silent."""

import random
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial

from pubsub_cluster import Client, Cluster, QueueItem, attr

MIDNIGHT_S, HOUR_S = 1_750_032_000, 3_600
READING = attr("celsius")
IS_VALID = READING.between(-55, 84)  # a faulty probe sends -127 or 85
TEXTS = {
    "warm": {
        "matched": "Room {room} is too warm at {at}",
        "cleared": "Room {room} is back to normal at {at}",
    },
    "silent": {"matched": "Room {room} was last heard at {at}", "cleared": "Room {room} is heard again"},
    "feed": {"matched": "No room has been heard since {at}", "cleared": "The uploads are back"},
}


def create_queues(client: Client) -> None:
    """Report half an hour of warmth by the readings' clock, and three hours of silence by the cluster's."""
    client.queue_put("warm", key="room", order_by="time", event_time=True, hold_s=1_800, notify_cleared=True)

    # If all uploads stop, `outage_s` holds back the rooms' alarms, and "feed" sends one for the whole site.
    client.queue_put("silent", key="room", silence_s=3 * HOUR_S, outage_s=1.5 * HOUR_S, notify_cleared=True)
    client.queue_put("feed", key="site", silence_s=3 * HOUR_S, notify_cleared=True)
    client.subscribe(IS_VALID, clear_when="retired = true", id="live", queue=["silent", "feed"], replace=True)


def set_limit(client: Client, celsius: float) -> None:
    """Create or edit the rule. Its alarm ends two degrees below the limit, and not by an error code."""
    is_warm, is_cold = IS_VALID & (celsius < READING), IS_VALID & (celsius - 2 > READING)
    client.subscribe(is_warm, clear_when=is_cold, id="warm", queue="warm", replace=True)


def send_messages(client: Client, send: Callable[[str], None]) -> None:
    """Send what waits. If `send` raises, that message comes again later, before the following ones."""

    def tell(texts: dict[str, str], owner: str, items: list[QueueItem]) -> None:
        [item] = items
        if "celsius" not in item.event:  # the room is retired, or the rule is removed
            return send(f"No longer watched: {item.event}")
        at = datetime.fromtimestamp(item.event["time"], UTC)
        send(texts[str(item.state)].format(room=item.event["room"], at=f"{at:%H:%M}"))

    for queue, texts in TEXTS.items():  # one at a time, so that a failure repeats no earlier message
        client.queue_consume(queue, partial(tell, texts), wait_s=0, max=1)


def upload(hour: int) -> Iterator[dict[str, float]]:
    """Yield an hour's readings."""
    noise = random.Random(hour)
    for room in range(50 if hour < 5 else 49):
        yield {"site": 1, "room": room, "time": MIDNIGHT_S + hour * HOUR_S, "battery": 80}
        for minute in range(60 * hour, 60 * hour + 60):
            warming = max(0, 6 - abs(minute - 300) / 40) if room == 0 else 0
            celsius = round(4 + warming + noise.gauss(0, 0.3), 1)
            yield {"site": 1, "room": room, "time": MIDNIGHT_S + 60 * minute, "celsius": celsius}


def main() -> None:
    """Play ten hours at once. A real site leaves out `injected_clock` and `at`."""
    with Cluster(workers=1, injected_clock=True) as cluster, cluster.client() as client:
        create_queues(client)
        set_limit(client, 8)
        for hour in range(10):
            client.publish(list(upload(hour)), at=(MIDNIGHT_S + (hour + 1) * HOUR_S) * 1_000_000)
            send_messages(client, print)


if __name__ == "__main__":
    main()
