"""`order_by` compares the times of a key whatever their forms, in a cluster and in a Spark task alike."""

import random
import time
from collections import Counter
from datetime import UTC, datetime

import numpy as np
import pytest

from pubsub_cluster.alerts.ordering import positions_of
from pubsub_cluster.coordinator.queues.backlog import queues
from pubsub_cluster.coordinator.queues.deduplication import lateness
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

FORMS = [
    lambda at_s: datetime.fromtimestamp(at_s, UTC).isoformat(),
    lambda at_s: at_s,
    lambda at_s: str(at_s * 10**3),
    lambda at_s: at_s * 10**6,
    lambda at_s: at_s * 10**9,
]


def history(seed, now_s, sorts_batches=True):
    """Return batches of readings, and those that are not older than an earlier one of their door."""
    draw, batches, counted, newest = random.Random(seed), [], [], {}
    times = {}
    for n in range(40):
        door, at_s = draw.randrange(3), now_s - 7_200 + 60 * n - draw.choice((0, 0, 200, 3_600))
        if not batches or draw.random() < 0.5:
            batches.append([])
        batches[-1].append({"n": n, "door": door, "time": draw.choice(FORMS[: 2 + seed])(at_s)})
        times[n] = at_s
    for batch in batches:
        for one in sorted(batch, key=lambda one: times[one["n"]]) if sorts_batches else batch:
            if times[one["n"]] >= newest.get(one["door"], 0):
                newest[one["door"]] = times[one["n"]]
                counted.append(one["n"])
    return batches, sorted(counted)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_a_cluster_ignores_an_older_time_in_another_form(seed):
    with SimulatedCluster(seed=seed, has_tuner=False, workers=1) as cluster:
        client, (batches, counted) = cluster.client(), history(seed, int(time.time()), sorts_batches=False)
        client.queue_put("q", key="door", order_by="time", cooldown_s=1e-6, repeat=True)
        client.subscribe("n >= 0")
        found = []
        for at, batch in enumerate(batches):
            for reading in batch:  # a cooldown would hold back the later readings of one batch
                client.publish(reading)
            found += [one.event["n"] for one in drain(client, "q")]
            if at % 7 == 6:
                cluster.stop()
                cluster.start()
        assert found == counted


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_a_batch_counts_the_same_events_as_late(seed):
    with SimulatedCluster(seed=seed, has_tuner=False, workers=1) as cluster:
        client, (batches, counted) = cluster.client(), history(seed, int(time.time()))
        client.queue_put("q", key="door", order_by="time")
        for batch in batches:
            client.publish(batch)
        assert client.queue_get("q")["late"] == 40 - len(counted)


@pytest.mark.parametrize("seed", range(4))
def test_a_spark_task_ignores_the_same_events_and_sorts_those_of_several_partitions(seed):
    pa = pytest.importorskip("pyarrow")
    from pubsub_cluster.pipeline.keyed.event_rows import HASH, LANE, RANK, SCALE
    from pubsub_cluster.pipeline.keyed.ordering import in_order
    from pubsub_cluster.pipeline.keyed.records import records_of

    def counting(batch, newest, lanes):
        scale, rank = positions_of([one["time"] for one in batch], now_s * 10**6)
        columns = {HASH: [1 + one["door"] for one in batch], LANE: lanes, SCALE: scale, RANK: rank}
        order, *_, kept, renewed = in_order(pa.record_batch(columns), newest, "time", now_s, Counter())
        return [batch[at]["n"] for at in order], np.concatenate([kept, renewed])

    now_s, found = 1_800_000_000, []
    nothing = newest = records_of(np.zeros(0, np.uint64))
    batches, counted = history(seed, now_s)
    for batch in batches:
        some, newest = counting(batch, newest, [0] * len(batch))
        found += some
    assert sorted(found) == counted
    everything = [one for batch in batches for one in batch]
    assert sorted(counting(everything, nothing, list(range(40)))[0]) == list(range(40))


@pytest.mark.parametrize("has_other_event", [False, True])
def test_a_time_that_0_4_0_stored_counts_for_other_forms(has_other_event):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        client, now_s = cluster.client(), int(time.time())
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(queues, "MARKED_ORDER", "")
            patch.setattr(lateness, "_forms_in", lambda *_: [])
            client.queue_put("q", key="door", order_by="time")
            client.publish({"door": 1, "time": now_s})
            cluster.stop()
        cluster.start()
        if has_other_event:
            client.publish({"door": 2, "time": FORMS[0](now_s)})
        client.publish({"door": 1, "time": FORMS[0](now_s - 60)})
        assert client.queue_get("q")["late"] == 1
