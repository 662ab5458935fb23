"""The guides' recipes send the right messages on feeds with gaps, text, overlaps and outages."""

import pytest

from pubsub_cluster import attr
from pubsub_cluster.health.status import health
from tests.docs.alert_site import DAY, HOUR, MINUTE, ROWS, WINTER, code_under, example, new_site
from tests.support.queue_items import drain

ALARM, WARM_HOUR = ["matched", "cleared"], [4, *[12] * 10, 4]
save_alert = example("price_alerts").save_alert


@pytest.fixture
def site():
    with new_site() as site:
        yield site


def readings(site, values):
    """Return readings that are five minutes apart, and end now."""
    return [{"celsius": one, "time": site.now - 300 * (len(values) - n)} for n, one in enumerate(values, 1)]


def reported_prices(site, ticks, apart=DAY):
    site.create("prices")
    save_alert(site.client, "ann", "A", "above", 100)
    for tick in ticks:
        site.send(tick, after=apart)
    return [one.event["price"] for one in drain(site.client, "prices")]


def test_a_tick_without_a_price_is_no_crossing(site):
    ticks = {"price": 120}, {"price": None}, {"bid": 119}, {"price": "N/A"}, {"price": 121}
    assert reported_prices(site, ticks) == [120]


def test_text_zero_and_negative_numbers_are_prices(site):
    ticks = [{"price": one} for one in ("101.50", "90", 102, 0, 103, -37, 104)]
    assert reported_prices(site, ticks) == ["101.50", 102, 103, 104]


def test_a_rare_price_is_reported_once(site):
    assert reported_prices(site, [{"price": 120}, {"price": 121}], apart=29 * DAY) == [120]


def test_a_van_leaves_its_geofence_only_with_a_position(site):
    exec(code_under("alerts", "Geofences"), {"client": site.client, "attr": attr})
    site.send({"lat": "52.55", "lon": "13.4"})
    site.send(
        {"battery": 80}, {"lat": 0, "lon": 0}, {"lat": "N/A", "lon": 13.4}, {"lat": 52.55}, after=MINUTE
    )
    site.send({"lat": 91, "lon": 181}, {"lat": 52.55, "lon": 999}, after=MINUTE)
    assert site.states("geofences") == ["matched"]
    site.send({"lat": 52.4, "lon": 13.4}, after=WINTER)
    assert site.states("geofences") == ["cleared"]


@pytest.mark.parametrize("pause", [HOUR + 5, 7 * HOUR, 20 * DAY])
def test_an_overlapping_upload_repeats_no_alarm(site, pause):
    site.create("periodic sensors", "celsius > 8")
    site.send(*(first := readings(site, WARM_HOUR)))
    site.wait(pause)
    site.send(*first, *readings(site, [4] * 11))
    assert site.states("sensors") == ALARM


@pytest.mark.parametrize("source", ["heartbeats", "periodic sensors", "only changes"])
def test_an_alarm_stays_open_through_a_winter(site, source):
    queue = source.split()[-1]
    site.create(source, "EXISTS celsius" if source == "heartbeats" else "celsius > 8")
    site.send(*readings(site, [12] * 12))
    site.wait(HOUR)
    site.wait(WINTER)
    assert len(list(site.client.queue_active(queue))) == 1
    site.send({"celsius": 4})
    assert site.states(queue) == ALARM


def test_overlapping_uploads_are_healthy(site):
    site.create("periodic sensors", "celsius > 8")
    for _ in range(6):
        site.wait(HOUR)
        site.send(*readings(site, [4] * 72))
    assert site.client.queue_get("sensors")["late"] > 200
    assert health(site.client.status()).verdict == "healthy"


def test_no_row_takes_the_rules_of_another(site):
    for source in ROWS:
        site.create(source, "celsius > 8")
    site.send({"celsius": 9, "device": "dead"})
    for _ in range(8):
        site.send({"celsius": 9}, after=5 * MINUTE)
    site.wait(DAY)
    for source in ROWS:
        assert {one.ids for one in drain(site.client, source.split()[-1])} == {(source,)}


def test_a_battery_report_does_not_shut_a_door(site):
    site.create("only changes", "open = true")
    site.send({"open": True})
    site.send({"battery": 80}, after=MINUTE)
    site.wait(HOUR)
    assert site.states("changes") == ["matched"]


def test_a_removed_rule_ends_the_alarm_of_a_cold_room(site):
    rooms, told = example("cold_rooms"), []
    rooms.create_queues(site.client)
    rooms.set_limit(site.client, 8)
    site.send(*(one | {"room": 1} for one in readings(site, [12] * 8)))
    site.client.unsubscribe("warm")
    site.cluster.advance(10)
    rooms.send_messages(site.client, told.append)
    assert "too warm" in told[0] and told[1:] == ["No longer watched: {'room': 1}"]


def test_times_can_be_decimal_text(site):
    site.create("periodic sensors", "celsius > 8")
    site.send(*[one | {"time": f"{one['time']}.25"} for one in readings(site, WARM_HOUR)])
    assert site.states("sensors") == ALARM


def test_a_dead_feed_and_a_dead_pump_are_reported_at_the_guides_times(site):
    exec(code_under("timed-alarms", "When the whole feed stops"), {"client": site.client})
    told = []
    for minute in [*range(1, 20), *range(119, 140)]:
        site.wait(100 * MINUTE if minute == 119 else MINUTE)
        if minute % 5 == 0 and not 5 < minute < 120:
            site.send(*[{"feed": "north", "device": n, "kind": "ping"} for n in range(3)])
        told += [(minute, queue, state) for queue in ("feed", "pumps") for state in site.states(queue)]
    assert told == [(12, "feed", "matched"), (120, "feed", "cleared"), (135, "pumps", "matched")]


def test_an_error_code_neither_hides_nor_ends_nor_raises_an_alarm(site):
    rooms, told = example("cold_rooms"), []
    rooms.create_queues(site.client)
    rooms.set_limit(site.client, 8)
    values = [12, 12, 12, 12, -127] * 3 + [-127] * 4 + [4] + [85] * 9
    site.send(*(one | {"room": 1} for one in readings(site, values)))
    rooms.send_messages(site.client, told.append)
    assert ["too warm" in one for one in told] == [True, False]
