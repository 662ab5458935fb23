"""Publishing and consuming cost no look at the other components, and do not wait for one."""

import time

from tests.simulation.cluster import TICK_S, SimulatedCluster


def test_only_timers_look_at_the_other_components():
    with SimulatedCluster(has_tuner=False) as cluster:
        client = cluster.client()
        client.subscribe("price < 5", owner="ann")
        client.queue_put("alerts", key="id")
        cluster.advance(1.0)
        looks, look = [], cluster.coordinator._work_in_background

        def counted(ready, is_timer_due, now_s):
            looks.append(is_timer_due)
            look(ready, is_timer_due, now_s)

        cluster.patch.setattr(cluster.coordinator, "_work_in_background", counted)
        for number in range(20):
            client.publish({"id": number, "price": 1}, answer="none")
            items = client.queue_receive("alerts")
            assert [item.event["id"] for item in items] == [number]
            assert client.queue_ack("alerts", items) == {"settled": 1, "late": 0}
            assert not client.queue_receive("alerts")
        assert looks.count(False) <= 2  # a checkpoint or a heartbeat may cause one


def test_a_waiting_consumer_is_served_without_a_timer():
    with SimulatedCluster(has_tuner=False) as cluster:
        client = cluster.client()
        client.subscribe("price < 5", owner="ann")
        client.queue_put("alerts")
        cluster.advance(1.0)
        cluster.coordinator._timers_due_s = due_s = time.monotonic() + 10 * TICK_S
        client.publish_soon({"price": 1})
        assert len(client.queue_receive("alerts", wait_s=5)) == 1
        assert cluster.coordinator._timers_due_s == due_s
