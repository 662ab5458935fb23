"""Each example sends the same messages for a clean history, and for that history as a real feed delivers it.

A history is a list of uploads, each with the seconds since the previous upload and its events.
"""

import sqlite3
from contextlib import closing
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest

from tests.docs.alert_site import DAY, HOUR, START_S, example, new_site
from tests.support.queue_items import drain

prices, rooms, market = map(example, ["price_alerts", "cold_rooms", "marketplace"])
HOURS = 24
seeds = pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 4))])


def spoiled(history, seed, key, value, pause_s=25 * DAY):
    """Yield the uploads with useless events, text and overlaps, an outage and a long pause.

    No reading is lost: the upload after the outage has the delayed ones.
    """
    draw = Random(seed)
    outage, pause = draw.randrange(1, HOURS // 2 - 3), draw.randrange(HOURS // 2, HOURS - 1)
    sent, waiting, waited_s = [], [], 0
    for n, (seconds, events) in enumerate(history):
        waited_s += seconds + draw.randrange(20) + (pause_s if n == pause else 0)
        waiting += [one for event in events for one in spoiled_event(event, value, draw)]
        if outage <= n < outage + 3:
            continue
        senders = {one[key] for one in waiting}
        overlap = [one for one in sent[draw.randrange(len(sent) // 2 + 1) :] if one[key] in senders]
        yield waited_s, overlap + waiting
        sent, waiting, waited_s = waiting, [], 0


def spoiled_event(event, value, draw):
    if draw.random() < 0.4:
        gap = {name: one for name, one in event.items() if name != value}
        yield gap | draw.choice([{}, {value: None}, {value: "N/A"}, {value: ""}, {"battery": 80}])
    yield event | {value: str(event[value])} if draw.random() < 0.5 else event


def hourly(events_at, step_s=900):
    """Return a clean history. `events_at` gets the seconds since its start."""
    return [
        (
            HOUR,
            [
                one | {"time": START_S + at}
                for at in range(start, start + HOUR, step_s)
                for one in events_at(at)
            ],
        )
        for start in range(0, HOURS * HOUR, HOUR)
    ]


def price_messages(history):
    with new_site() as site:
        prices.create_queue(site.client)
        for limit in -9, -1, 0, 1:
            for side in "above", "below":
                prices.save_alert(site.client, f"{side}{limit}", "A", side, limit)
        for seconds, ticks in history:
            site.send(*ticks, after=seconds)
        return sorted((one.owner, one.event["time"]) for one in drain(site.client, "prices"))


def room_messages(history):
    told = []
    with new_site() as site:
        rooms.create_queues(site.client)
        rooms.set_limit(site.client, 8)
        for seconds, readings in history:
            site.send(*readings, after=seconds)
        rooms.send_messages(site.client, told.append)
    return sorted(told)


def mails(history):
    def send(rate, user, listings):
        told.extend((rate, one["listing"], float(one["price"])) for one in listings)

    told = []
    with new_site() as site, closing(sqlite3.connect(":memory:")) as db:
        db.executescript(market.TABLES)
        market.launch(db, site.client)
        site.client.queue_put("daily", digest_at=None, digest_s=DAY)
        for rate in market.RATES:
            market.save_search(db, "ann", rate, {"price_max": "50", "rate": rate})
        for seconds, listings in history:
            site.wait(seconds)
            for one in listings:
                publish = partial(site.client.publish, at=site.now * 10**6)
                market.save_listing(db, one["id"], one | {"status": "live"})
                market.relay(db, SimpleNamespace(publish=publish, subscribe=site.client.subscribe))
                site.wait(1)
                market.send_mails(site.client, "instant", send)
        site.wait(DAY)
        market.send_mails(site.client, "daily", send)
    return sorted(told)


@seeds
def test_price_alerts(seed):
    draw = Random(seed)
    clean = hourly(lambda _: [{"symbol": "A", "price": round(draw.gauss(0, 1), 1)}])
    told = price_messages(clean)
    assert price_messages(spoiled(clean, seed, "symbol", "price")) == told and len(told) > 30


@seeds
def test_cold_rooms_add_only_the_messages_about_the_feed(seed):
    def readings_at(at):
        heard = range(3 if 3 * HOUR <= at < 20 * HOUR else 4)
        return [{"site": 1, "room": room, "celsius": round(draw.gauss(8, 2), 1)} for room in heard]

    draw = Random(seed)
    told = room_messages(clean := hourly(readings_at))
    found = room_messages(spoiled(clean, seed, "room", "celsius"))
    assert [one for one in found if one.startswith("Room")] == told
    assert found.count("The uploads are back") == 2 and len(found) == len(told) + 4
    assert len({one.split()[3] for one in told}) == 4, "each kind of message"


@seeds
def test_saved_searches(seed):
    draw = Random(seed)
    clean = hourly(lambda _: [{"id": draw.randrange(10), "price": draw.randrange(100)}], step_s=1_800)
    told = mails(clean)
    assert mails(spoiled(clean, seed, "id", "price")) == told
    assert {rate for rate, _, _ in told} == set(market.RATES)


def test_the_special_cases_that_the_saved_search_guide_names():
    bike, mail = {"id": 1, "price": 40}, ("instant", 1, 40)
    assert mails([(0, [bike]), (45 * DAY, [bike]), (400 * DAY, [bike])]).count(mail) == 1
    assert mails([(0, [bike]), (HOUR, [{"id": 1}])]) == [mail]
