"""Leaving unchanged alerts out of the decision changes no notification, figure or stored alert."""

import itertools
import random
from collections import Counter

import numpy as np
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.alerts import copying, packing
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.coordinator.events.batches import BatchService
from pubsub_cluster.coordinator.queues.deduplication import judging, planning, selection, table
from pubsub_cluster.coordinator.queues.recording import recorder
from pubsub_cluster.coordinator.queues.store.state import writing
from pubsub_cluster.coordinator.queues.store.state.schema import read_rows
from pubsub_cluster.workers.messages import Chaining
from tests.simulation.cluster import SimulatedCluster
from tests.support.crowding import treat_keys_as_crowded, treat_no_key_as_crowded
from tests.support.queue_items import drain
from tests.support.scale import SCALE, scaled

SETTINGS = [
    {"key": "k", "key_ttl_s": 2_000} | cooldown | cleared | digest | hold | order
    for cooldown, cleared, digest, hold, order in itertools.product(
        [{}, {"cooldown_s": 30}, {"cooldown_s": 30, "repeat": True}],
        [{}, {"notify_cleared": True}],
        [{}, {"digest_s": 1e-6}],
        [{}, {"hold_s": 0}, {"hold_s": 5}],
        [{}, {"order_by": "t"}],
    )
    if not (hold == {"hold_s": 0} and not cooldown)
]
SETTINGS += [one | {"notify_once": True} for one in SETTINGS if not one.keys() & {"repeat", "notify_cleared"}]
SETTINGS += [
    one | {"event_time": True}
    for one in SETTINGS
    if "order_by" in one and one.keys() & {"hold_s", "cooldown_s"}
]
SETTINGS += [
    one | {"silence_s": 5}
    for one in SETTINGS
    if not one.keys() & {"hold_s", "repeat", "notify_once", "event_time"}
]
FIGURES = ("suppressed", "withdrawn", "without_key", "late", "remembered")


def is_sampled(seed, more_queues):
    """Take every 17th combination of settings. Below the full scale, further queues come in every other."""
    return seed % 17 == 0 and (SCALE >= 1 or more_queues == 2 * (seed % 2))


def stored_alerts(cluster):
    """Return each alert without what differs between data directories: its key's hash, and its sequence."""
    alerts = unpack(read_rows(cluster.parts.durable.recorder.store._own_connection(), "1", ()).packs)
    columns = (
        alerts.queue,
        alerts.rule,
        alerts.seen,
        alerts.told,
        alerts.sequence > 0,
        alerts.alarm,
        alerts.since,
    )
    return sorted(zip(*[column.tolist() for column in columns], strict=True))


def history(seed, more, is_crowded, has_gaps=False):
    draw, seen, now_s, prices = random.Random(seed), [], 1_000, {"a": 5, "b": 5}
    ways, clock_s = random.Random(seed), 1_700_000_000
    queues = {f"q{at}": dict(one) for at, one in enumerate([SETTINGS[seed], *draw.sample(SETTINGS, more)])}
    if more and seed % 3:
        for settings, owners in zip(
            queues.values(), [{"owner_prefix": "o1"}, {"owners": ["o0", "o2"]}], strict=False
        ):
            settings |= owners | {"key": draw.choice("kj")}
    if more and seed % 4 == 0:
        queues = {name: settings | {"order_by": "t"} for name, settings in queues.items()}
    with (
        SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster,
        cluster.client() as client,
    ):
        if is_crowded:
            treat_keys_as_crowded(cluster.patch, lambda: ways.random() < 0.85)
            cluster.patch.setattr(writing, "KEPT_SIZE_BYTES", [1, 60, 80][seed % 3])
            cluster.patch.setattr(table, "CACHE_SIZE_BYTES", [0, 10**6][seed % 5 == 1])
        else:
            treat_no_key_as_crowded(cluster.patch)
        for module, name, value in [
            (selection, "MERGED_ALERTS_MAX", 2),
            (selection, "LARGE_BATCH_MATCHES_MIN", 0 if is_crowded else 10**9),
            (selection, "SPARSE_RATIO", ways.choice([1, 4])),
            (copying, "COPIED_MIN", 1 if is_crowded else 10**9),
            (packing, "PACK_ALERTS_MAX", 5),
            (packing, "SORTED_ALERTS_MIN", 3),
        ]:
            cluster.patch.setattr(module, name, value)
        for name, settings in queues.items():
            client.queue_put(name, **settings)
        for n in range(16):
            clear_when = f"v < {n // 2 - 1}" if n % 3 == 0 else None
            if has_gaps and n % 5:
                clear_when = "v > -1"
            client.subscribe(f"v > {n // 2}", id=f"r{n}", owner=f"o{n % 5}", clear_when=clear_when)
        for step in range(30):
            now_s += draw.choice([0, 0, 1, 1, 6, 25])
            cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", draw.choice([-1, 99, 99]))
            events = []
            for key in draw.choices(["a", "a", "a", "b", None], k=draw.choice([1, 2, 6, 14])):
                clock_s += draw.choice([0, 1, 1, 1, 12])
                prices[key] = min(max(prices.get(key, 1) + draw.choice([-1, 0, 0, 0, 1]), 0), 9)
                events.append(
                    {"k": key, "j": key == "a", "v": prices[key], "t": clock_s - draw.choice([0] * 12 + [9])}
                )
                if has_gaps and draw.random() < 0.4:
                    events[-1]["v"] = draw.choice([None, None, None, 0, [-5, -9], "-5"])
            client.publish(events, at=now_s * 10**6, answer=draw.choice(["none", "none", "handles"]))
            if (choice := draw.random()) < 0.1:
                client.update(f"r{draw.randrange(16)}", f"v > {draw.randrange(8)}")
            elif choice < 0.2:
                client.update(f"r{draw.randrange(16)}", enabled=draw.random() < 0.5)
            elif choice < 0.25:
                queues[name := draw.choice([*queues])].update(
                    owners=None, owner_prefix=f"o{draw.randrange(2)}"
                )
                client.queue_put(name, **queues[name])
            elif choice < 0.28:
                change = {"clear_when": None} if has_gaps else {"metadata": {"step": step}}
                client.update(f"r{draw.randrange(16)}", **change)
            elif choice < 0.32:
                cluster.stop()  # after a kill, acknowledged notifications may come again
                cluster.start()
            cluster.advance(0.3)
            for name in queues:
                if draw.random() < 0.7:
                    items = drain(client, name)
                    seen.append(
                        sorted((one.owner, one.ids, one.state or "", str(one.event)) for one in items)
                    )
        seen.append([[client.queue_get(name)[one] for one in FIGURES] for name in queues])
        seen.append(client.stats("subscription", [f"r{n}" for n in range(16)]))
        return seen, stored_alerts(cluster)


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "more_queues"),
    [
        pytest.param(seed, more_queues, marks=[] if is_sampled(seed, more_queues) else [pytest.mark.slow])
        for seed in range(len(SETTINGS))
        for more_queues in (0, 2)
    ],
)
def test_generated_histories_give_the_same_with_and_without_the_comparison(seed, more_queues):
    assert history(seed, more_queues, True) == history(seed, more_queues, False)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(0, len(SETTINGS), len(SETTINGS) // scaled(32, at_least=8)))
def test_ticks_without_a_price_give_the_same_with_and_without_the_comparison(seed):
    assert history(seed, seed % 3, True, has_gaps=True) == history(seed, seed % 3, False, has_gaps=True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("settings", "clear_when"),
    [
        ({}, None),
        ({"cooldown_s": 60}, None),
        ({"notify_cleared": True}, "v < 0"),
        ({"hold_s": 0, "cooldown_s": 9}, None),
    ],
)
def test_a_tick_decides_and_writes_only_what_it_changes(settings, clear_when):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster, cluster.client() as client:
        cluster.patch.setattr(packing, "PACK_ALERTS_MAX", 200)
        client.queue_put("q", key="k", **settings)
        client.subscribe_many(
            {"id": n, "owner": n, "expr": f"v > {n}", "clear_when": clear_when} for n in range(610)
        )
        client.publish({"k": 1, "v": 600})
        assert len(drain(client, "q")) == 600
        sizes, rows, batch, insert = [], [], judging.Batch, writing.Writer._insert
        cluster.patch.setattr(
            judging,
            "Batch",
            lambda *all: (sizes.append(all[2].size + len(all[1].rule)), batch(*all))[1],
        )
        cluster.patch.setattr(
            writing.Writer, "_insert", lambda *all: (rows.extend(all[2].values), insert(*all))
        )
        cluster.patch.setattr(recorder.Recorder, "keep_large_batch", None)
        client.publish([{"k": 1, "v": v} for v in [600] * 60 + [None] * bool(clear_when) + [602, 603]])
        assert [one.owner for one in drain(client, "q")] == ["600", "601", "602"]
        assert np.sum(sizes) <= 5 and sum(packing.alert_counts(rows).values()) == 3
        assert client.queue_get("q")["suppressed"] == 62 * 600 + 2


@pytest.mark.slow
def test_a_crash_through_100_000_thresholds_tells_each_owner_once_while_another_tenant_is_served(tmp_path):
    passed, count = 20_000, 120_000
    with (
        Cluster(tmp_path) as cluster,
        cluster.client(timeout_s=300) as client,
        cluster.client(tenant="shop") as shop,
    ):
        client.subscribe_many({"id": n, "owner": n, "expr": f"price <= {count - n}"} for n in range(count))
        for one in (client, shop):
            one.queue_put("q", key="id")
        shop.subscribe("id >= 0")
        client.publish({"id": "X", "price": count - passed + 1}, answer="none")
        told, served = Counter(one.owner for one in drain(client, "q")), 0
        assert len(told) == passed
        crash = client.publish_soon([{"id": "X", "price": 1}], answer="none")
        while client.queue_get("q")["remembered"] < count:
            shop.publish({"id": served})
            assert [one.event["id"] for one in drain(shop, "q")] == [served]
            served += 1
        crash.result()
        client.publish([{"id": "X", "price": price} for price in (0, 1, 1)], answer="none")
        told.update(one.owner for one in drain(client, "q"))
        assert served > 1 and told == dict.fromkeys(map(str, range(count)), 1)


def test_a_key_that_becomes_crowded_keeps_its_alerts_when_other_keys_change_with_it():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster, cluster.client() as client:
        cluster.patch.setattr(table, "CACHE_SIZE_BYTES", 0)
        client.queue_put("q", key="k")
        client.subscribe_many({"id": n, "owner": n, "expr": f"v > {n}"} for n in range(210))
        for big, small in (200, 1), (201, 2), (201, 2):
            client.publish([{"k": 1, "v": big}, {"k": 2, "v": small}, {"k": 3, "v": small}])
        assert (
            len(drain(client, "q"))
            == client.queue_get("q")["remembered"]
            == len(stored_alerts(cluster))
            == 205
        )


@pytest.mark.parametrize(
    ("value", "cleared_count"), [(None, 0), ("n/a", 0), ("-1.5", 100), ([-1, -2], 100), ([], 0)]
)
def test_a_threshold_in_clear_when_reads_each_kind_of_value_of_a_crowded_key(value, cleared_count):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster, cluster.client() as client:
        client.queue_put("q", key="k", notify_cleared=True)
        client.subscribe_many(
            {"id": n, "owner": n, "expr": f"v > {n}", "clear_when": "v < 0"} for n in range(100)
        )
        for batch in [100], [100], [100, 50, value, 50]:
            client.publish([{"k": 1, "v": v} for v in batch], answer="none")
        assert [one.state for one in drain(client, "q")].count("cleared") == cleared_count


def test_runs_by_another_key_than_the_queue_has_now_give_its_notifications():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster, cluster.client() as client:
        treat_keys_as_crowded(cluster.patch)
        cluster.patch.setattr(BatchService, "chaining_of", lambda *_: Chaining(["venue"], is_brief=True))
        client.queue_put("q", key="k")
        client.subscribe_many({"owner": n, "expr": f"v > {n}"} for n in range(50))
        for ticks in [("a", 99)] * 2, [("a", 99), ("b", 99), ("a", 0)], [("a", 99)] * 2:
            client.publish([{"venue": 1, "k": key, "v": v} for key, v in ticks], answer="none")
        assert [one.event["k"] for one in drain(client, "q")] == [key for key in "aba" for _ in range(50)]


def test_the_ticks_of_tenants_that_share_a_batch_have_runs_of_their_own():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        treat_keys_as_crowded(cluster.patch)
        clients = [cluster.client(tenant=name) for name in ("a", "b", "c")]
        mixed, chaining_of = [], BatchService.chaining_of

        def spy(service, group):
            found = chaining_of(service, group)
            mixed.append(found is not None and len({one.tenant for one in group}) > 1)
            return found

        cluster.patch.setattr(BatchService, "chaining_of", spy)
        for client in clients:
            client.queue_put("q", key="k")
            client.subscribe_many({"id": n, "owner": n, "expr": f"v > {n}"} for n in range(9))
        for step in range(3):
            ticks = [[{"k": 1, "v": at + step + rise} for rise in (1, 2)] for at in range(3)]
            for sent in [
                one.publish_soon(own, answer="none") for one, own in zip(clients, ticks, strict=True)
            ]:
                sent.result()
        assert any(mixed)
        assert [[one.owner for one in drain(client, "q")] for client in clients] == [
            list("0123456"[: 4 + at]) for at in range(3)
        ]
