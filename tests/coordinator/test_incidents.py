"""Losses count against the verdict for a minute, and are logged with a rate limit."""

from pubsub_cluster.coordinator.incidents import Incidents


def test_an_increase_is_recent_for_a_minute_and_logged_once(caplog):
    counts = {"durable_dropped": 40, "retained_lost": 0}
    incidents = Incidents(counts.copy, 0.0)
    incidents.tick(1.0)
    assert incidents.status() == {}
    for now_s in range(2, 7):
        counts["durable_dropped"] += 1
        incidents.tick(now_s)
    assert incidents.status() == {"durable_dropped": 5}
    for now_s in range(7, 66):
        incidents.tick(now_s)
    assert incidents.status() == {"durable_dropped": 1}
    incidents.tick(66.0)
    assert incidents.status() == {}
    assert caplog.messages == ["durable notifications dropped: 1", "durable notifications dropped: 4"]
