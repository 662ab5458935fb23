"""The examples of price alerts and sensor alarms send the messages of plain Python programs."""

import runpy
import time
from contextlib import closing
from random import Random
from types import SimpleNamespace

import pytest

from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import ROOT, drain

prices, rooms = (
    SimpleNamespace(**runpy.run_path(str(ROOT / f"examples/{name}.py")))
    for name in ("price_alerts", "cold_rooms")
)
HOURS, CRASH_HOUR, MOVE_HOUR = 24, 8, 16


class PlainPrices:
    def __init__(self):
        self.alerts, self.newest, self.waiting, self.told = {}, {}, [], []

    def save_alert(self, user, symbol, side, price):
        self.alerts[user] = SimpleNamespace(symbol=symbol, side=side, price=price, is_told=False, told_at=0)

    def publish(self, ticks):
        for tick in sorted(ticks, key=lambda one: one["time"]):
            symbol, at, price = tick["symbol"], tick["time"], tick["price"]
            if at < self.newest.get(symbol, 0):
                continue
            self.newest[symbol] = at
            for user, alert in self.alerts.items():
                if alert.symbol != symbol:
                    continue
                if not self.matches(user, price):
                    alert.is_told = False
                elif not alert.is_told and at >= alert.told_at + 3_600:
                    alert.is_told, alert.told_at = True, at
                    self.waiting.append((user, at, price))

    def matches(self, user, price):
        alert = self.alerts[user]
        return price > alert.price if alert.side == "above" else price < alert.price

    def hand_out(self):
        """A message is left out if its price does not satisfy the threshold of this moment."""
        self.told += [(user, at, price) for user, at, price in self.waiting if self.matches(user, price)]
        self.waiting = []


class PlainRooms:
    def __init__(self):
        self.limit, self.told, self.hours = 8, [], 0
        self.newest, self.warm_since, self.open, self.heard, self.silent = {}, {}, {}, {}, set()

    def set_limit(self, celsius):
        self.limit, self.warm_since = celsius, {}

    def upload(self, readings, hours=1):
        self.hours += hours
        for room, (hour, last) in self.heard.items():
            if self.hours >= hour + 3 and room not in self.silent:
                self.silent.add(room)
                self.tell(last, "was last heard")
        readings = [one for one in readings if "celsius" in one]
        for one in readings:
            self.hear(one)
        for one in sorted(readings, key=lambda one: one["time"]):
            self.judge(one)

    def hear(self, reading):
        self.heard[room := reading["room"]] = self.hours, reading
        if room in self.silent:
            self.silent.remove(room)
            self.told.append(f"Room {room} is heard again")

    def judge(self, reading):
        room, at = reading["room"], reading["time"]
        if at < self.newest.get(room, 0):
            return
        self.newest[room] = at
        if reading["celsius"] < self.limit - 2:
            self.warm_since.pop(room, None)
            if self.open.pop(room, None):
                self.tell(reading, "is back to normal")
        elif reading["celsius"] > self.limit and self.open.get(room) != self.limit:
            since = self.warm_since.setdefault(room, at)
            if room in self.open or at >= since + 1_800:
                self.open[room] = self.limit
                self.tell(reading, "is too warm")

    def tell(self, reading, text):
        at = time.strftime("%H:%M", time.gmtime(reading["time"]))
        self.told.append(f"Room {reading['room']} {text} at {at}")


def hourly_clients(backup):
    """Yield a client for each hour of a day with a crash, and a move to a full backup."""
    for data_dir, hours in (None, range(MOVE_HOUR)), (backup, range(MOVE_HOUR, HOURS)):
        with SimulatedCluster(data_dir, has_tuner=False, workers=1, injected_clock=True) as cluster:
            cluster.client().queue_resume_all()
            client = cluster.client()
            for hour in hours:
                yield client
                cluster.advance(10)  # a crash may repeat what was only just acknowledged
                if hour + 1 == CRASH_HOUR:
                    cluster.crash()
                    cluster.start()
            if data_dir is None:
                client.backup(backup, full=True)


def times_of(hour):
    return range(rooms.MIDNIGHT_S + 3_600 * hour, rooms.MIDNIGHT_S + 3_600 * (hour + 1), 300)


def publish_untidily(client, events, hour, draw):
    """Delay some events, and repeat others."""
    for _ in range(len(events) // 8):
        at = draw.randrange(len(events))
        events.insert(at + draw.randrange(20), events.pop(at) if draw.random() < 0.5 else events[at])
    client.publish(events, at=times_of(hour).stop * 1_000_000)
    return events


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_price_alerts_on_a_generated_history(seed, tmp_data_dir):
    draw, plain, told = Random(seed), PlainPrices(), []
    with closing(hourly_clients(tmp_data_dir / "full")) as clients:
        for hour, client in enumerate(clients):
            prices.create_queue(client)
            user = draw.randrange(8)
            alert = f"u{user}", "AB"[user % 2], "above" if user < 4 else "below", draw.uniform(97, 103)
            prices.save_alert(client, *alert)
            plain.save_alert(*alert)
            ticks = [
                {"symbol": one, "time": at, "price": draw.gauss(100, 2)}
                for at in times_of(hour)
                for one in "AB"
            ]
            plain.publish(publish_untidily(client, ticks, hour, draw))
            if hour % 3 == 2:
                plain.hand_out()
                told += [
                    (one.owner, one.event["time"], one.event["price"]) for one in drain(client, "prices")
                ]
    assert sorted(told) == sorted(plain.told) and len(told) > 30


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_sensor_alarms_on_a_generated_history(seed, tmp_data_dir):
    draw, plain, told = Random(seed), PlainRooms(), []
    with closing(hourly_clients(tmp_data_dir / "full")) as clients:
        for hour, client in enumerate(clients):
            rooms.create_queues(client)
            if hour % 5 == 0:
                plain.set_limit(draw.uniform(7, 9))
                rooms.set_limit(client, plain.limit)
            heard = draw.sample(range(8), 4)
            readings = [
                {"room": one, "time": at, "celsius": draw.gauss(8, 1.5)}
                for at in times_of(hour)
                for one in heard
            ]
            was_up = hour not in (CRASH_HOUR, MOVE_HOUR)
            plain.upload(publish_untidily(client, readings, hour, draw), hours=int(was_up))
            if hour % 3 == 2:
                rooms.send_messages(client, told.append)
    assert sorted(told) == sorted(plain.told)
    assert len({one.split()[3] for one in told}) == 4, "each kind of message"


@pytest.mark.cluster
def test_the_price_alert_example_calls_once_for_each_user(capsys):
    prices.main()
    assert sorted(capsys.readouterr().out.splitlines()) == [
        f"To {user}: ACME is at {next(one['price'] for one in prices.ticks() if one['price'] > limit)}"
        for user, limit in (("ann", 100), ("bob", 100.5))
    ]


@pytest.mark.cluster
def test_the_cold_room_example_gives_three_messages(capsys):
    rooms.main()
    plain = PlainRooms()
    for hour in range(10):
        plain.upload(rooms.upload(hour))
    assert sorted(capsys.readouterr().out.splitlines()) == sorted(plain.told) and len(plain.told) == 3
