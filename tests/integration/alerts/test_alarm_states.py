"""`clear_when`, `notify_cleared`, `repeat` and compound keys in a simulated cluster."""

import itertools
import random
from dataclasses import dataclass

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.coordinator.queues.deduplication import planning
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from pubsub_cluster.coordinator.subscriptions import change_queue
from pubsub_cluster.health.status import health
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.protocol.messages import Answer, Op, parse_message, request_frames
from pubsub_cluster.registry import held
from tests.simulation.cluster import SimulatedCluster
from tests.support.alarm_messages import told
from tests.support.clusters import next_generation
from tests.support.deduplication_model import DeduplicationModel, message_of
from tests.support.queue_items import drain, put_whole

QUEUES = {
    f"q{number}": key | cooldown | {"notify_cleared": notifies} | digest
    for number, (key, cooldown, notifies, digest) in enumerate(
        itertools.product(
            [{"key": "k", "key_ttl_s": 20}, {"key": ["k", "j"]}],
            [{}, {"cooldown_s": 7}, {"cooldown_s": 7, "repeat": True}],
            [False, True],
            [{}, {"digest_s": 1e-6}],
        )
    )
    if not (cooldown and notifies)  # these have timers, as with `hold_s=0`
}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, shards=2, replicas=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(tenant="shop") as client:
        client.queue_put("q", key="k", notify_cleared=True)
        yield client


@dataclass
class Rule:
    version: int
    above: int
    below: int | None
    enabled: bool = True

    def ends(self, event):
        return event.get("v", 9) <= self.above and (self.below is None or event["v"] < self.below)


def edit(client, rules, draw, step):
    name, choice = draw.choice([*rules, f"r{step}"][:5]), draw.random()
    if name not in rules or choice < 0.15:
        rule = rules[name] = Rule(step, draw.randrange(1, 8), draw.choice([None, 1, 3, 6]))
        text, clear_when = f"v > {rule.above} AND v < {100 + step}", rule.below and f"v < {rule.below}"
        client.subscribe(text, id=name, owner=name, clear_when=clear_when, replace=True)
    elif choice < 0.2:
        client.unsubscribe(name)
        del rules[name]
    elif choice < 0.3 or not rules[name].enabled:
        rules[name].enabled ^= True
        client.update(name, enabled=rules[name].enabled)
    elif choice < 0.4:
        rules[name].below = draw.randrange(1, 6)
        client.update(name, clear_when=f"v < {rules[name].below}")
    elif choice < 0.5:
        client.update(name, metadata={"step": step})


@pytest.mark.long
def test_all_settings_agree_with_the_model_across_kills_resends_and_edits():
    draw, numbers, rules, now_s = random.Random(27), itertools.count(), {}, 1_000
    models = {name: DeduplicationModel(**settings) for name, settings in QUEUES.items()}
    last_told, last_report_s = {name: {} for name in QUEUES}, {name: {} for name in QUEUES}

    def publish(events, kills=False):
        events = [one | {"n": next(numbers)} for one in events]
        for event, model in itertools.product(events, models.values()):
            matched = {
                id: one.version for id, one in rules.items() if one.enabled and event.get("v", 0) > one.above
            }
            missed = {id: one for id, one in rules.items() if event.get("v", 0) <= one.above}
            ended = {id for id, one in missed.items() if one.ends(event)}
            if model.replaces:  # a digest has no gaps
                ended |= {id for id, one in missed.items() if one.below is None}
            model.take(event, matched, now_s, ended.__contains__)
        pending = client.publish_soon(events, at=now_s * 10**6)
        if kills:  # the client resends it, whether or not it was stored
            for _ in range(draw.choice([0, 1, 20])):
                client.status()
            cluster.kill()
            cluster.start()
        pending.result()

    def receive():
        for name, model in models.items():
            items = drain(client, name)
            assert sorted(message_of(one, *one.ids) for one in items) == model.drain(), QUEUES[name]
            for one in items:
                alert = model.key_of(one.event), *one.ids
                assert one.state != "cleared" or last_told[name][alert] == "matched"
                last_told[name][alert], last_report_s[name][alert] = one.state, one.matched_at // 10**6

    with SimulatedCluster(injected_clock=True) as cluster, cluster.client() as client:
        for name, settings in QUEUES.items():
            put_whole(client, name, **settings)
        for step in range(60):
            edit(client, rules, draw, step)
            if kills := step % 20 == 9:
                client.queue_purge("q0")  # answered once all acknowledgements are stored
            for _ in range(2):
                now_s += draw.choice([0, 1, 1, 9])
                key_fields = [
                    {"k": draw.choice([None, 1, 2, "x"]), "j": draw.randrange(2)}
                    for _ in range(draw.randint(1, 6))
                ]
                publish(
                    [one | ({"v": draw.randrange(10)} if draw.random() < 0.8 else {}) for one in key_fields],
                    kills,
                )
                kills = False
            if step == 40:
                next_generation(client)
            receive()

        # The owner's view, without the model: flapping within a cooldown, and then a lasting state.
        final = [{"k": k, "j": 0, "v": v} for k, v in [(1, 9), (2, 0), ("x", 9)]]
        began_s = now_s = now_s + 8
        publish([one | {"v": v} for v in (0, 9, 0, 9) for one in final])
        receive()
        now_s += 8
        publish(final)
        receive()
    active = [id for id, rule in rules.items() if rule.enabled]
    assert active
    for (name, model), event, id in itertools.product(models.items(), final, active):
        alert = model.key_of(event), id
        if model.notifies:
            assert last_told[name][alert] == ("matched" if event["v"] else "cleared")
        if event["v"]:
            assert last_report_s[name][alert] >= (
                now_s if model.cooldown_s and not model.replaces else began_s
            )


def test_one_event_clears_one_rule_and_matches_another(client):
    client.queue_put("q", key="k", notify_cleared=True, include=["metadata"])
    client.queue_put("plain")
    client.subscribe("v > 8", id="warm", metadata={"to": "ann"})
    client.subscribe("v < 0", id="cold")
    assert client.publish([{"k": 1, "v": 9}, {"k": 1, "v": -1}]).match_count == 2
    assert client.queue_waiting("q")[1].metadata == [{"to": "ann"}]
    put_whole(client, "q", key="k")
    assert told(client) == [("matched", "warm", 9), ("cleared", "warm", -1), ("matched", "cold", -1)]
    assert told(client, "plain") == [(None, "warm", 9), (None, "cold", -1)]


@pytest.mark.parametrize("how", ["expiry", "pause", "owners"])
def test_a_rule_that_cannot_match_is_cleared_only_by_a_recovery(client, how):
    client.subscribe("v > 8", id="a")
    client.publish({"k": 1, "v": 9})
    client.update("a", enabled=how != "pause", valid_until="2020-01-01" if how == "expiry" else None)
    client.queue_put("q", key="k", notify_cleared=True, owners=["bob" if how == "owners" else "default"])
    client.publish([{"k": 1, "v": 25}, {"k": 1, "v": 1}])
    client.update("a", enabled=True, valid_until=None)
    client.queue_put("q", key="k", notify_cleared=True, owners=["default"])
    client.publish({"k": 1, "v": 2})
    assert told(client) == [("matched", "a", 9), ("cleared", "a", 1)]


@pytest.mark.long
@pytest.mark.parametrize("clear_when", [None, "v < 6", "v < 99"])
@pytest.mark.parametrize("how", ["expiry", "pause", "owners"])
def test_a_recovery_while_a_rule_is_off_does_not_hide_the_next_failure(client, cluster, how, clear_when):
    client.subscribe("v > 8", id="a", clear_when=clear_when)
    client.publish([{"k": k, "v": 9} for k in (1, 7, 25)])
    client.update("a", enabled=how != "pause", valid_until="2020-01-01" if how == "expiry" else None)
    client.queue_put("q", key="k", notify_cleared=True, owners=["bob" if how == "owners" else "default"])
    client.publish([{"k": k, "v": k} for k in (1, 7, 25)])
    cluster.crash()
    cluster.start()
    client.update("a", enabled=True, valid_until=None)
    put_whole(client, "q", key="k", notify_cleared=True)
    client.publish([{"k": k, "v": 100 + k} for k in (1, 7, 25)] * 2)
    assert [v for *_, v in told(client)] == (
        [9, 9, 9, 1, 101] if clear_when == "v < 6" else [9, 9, 9, 1, 7, 101, 107]
    )
    assert len(list(client.queue_active("q"))) == 3


def test_a_slow_paused_rule_gets_no_batch_refused(client, cluster):
    def slow_recoveries(tests, *others):
        result = (yield from run(tests, *others)).copy()
        result[-2] = (2**31 - 1) * (b"\0" in tests.conditions[0])
        return result

    run = cluster.parts.clear_when.run
    cluster.patch.setattr(cluster.parts.clear_when, "run", slow_recoveries)
    cluster.patch.setattr(planning, "AT_ONCE_MODELS_MAX", 1)
    cluster.patch.setattr(buckets, "STEP_MATCHES", 8)
    client.subscribe_many({"id": id, "expr": "v > 8", "clear_when": "v < 6"} for id in "ab")
    client.publish([{"k": k, "v": 9} for k in range(20)])
    client.update("a", enabled=False)
    client.publish([{"k": k, "v": 1} for k in range(20)])
    assert [one.id for one in client.queue_active("q")] == ["a"] * 20


def test_any_event_is_a_recovery_for_a_key_with_too_many_paused_rules(client, cluster):
    cluster.patch.setattr("pubsub_cluster.alerts.history.TESTED_PER_KEY_MAX", 1)
    for enabled in (True, False, True):
        client.apply("s", [{"id": f"r{n}", "expr": f"v > {n}", "enabled": enabled} for n in (1, 5)])
        client.publish([{"k": 1, "v": 3}, {"k": 2, "v": 9}])
    assert [one.event["k"] for one in drain(client, "q")] == [1, 2, 2]


def test_a_digest_lists_every_change_even_of_removed_rules(client, cluster):
    client.queue_put("q", key="k", notify_cleared=True, digest_s=1e-6)
    client.subscribe_many({"id": id, "expr": "v > 8"} for id in "ab")
    for v in (9, 1, 10):
        client.publish({"k": 1, "v": v})
    client.unsubscribe("b")
    cluster.advance(1)
    client.update("a", "v > 20")
    client.publish({"k": 1, "v": 11})
    assert [(one.state, *one.ids, one.event.get("v")) for one in drain(client, "q")] == [
        ("matched", "a", "b", 9),
        ("cleared", "a", "b", 1),
        ("matched", "a", "b", 10),
        ("cleared", "b", None),
        ("cleared", "a", 11),
    ]


@pytest.mark.long
def test_many_alarms_with_their_own_conditions_clear_in_one_batch(client, cluster):
    cluster.patch.setattr(
        planning, "AT_ONCE_MODELS_MAX", 1_024
    )  # so that it is a large batch, of several steps
    cluster.patch.setattr(buckets, "STEP_MATCHES", 1_024)
    thresholds = range(1, 600, 7)
    client.subscribe_many({"id": n, "expr": "v > 9000", "clear_when": f"v < {n}"} for n in thresholds)
    client.publish([{"k": k, "v": 9999} for k in range(16)])
    drain(client, "q")
    client.publish([{"k": k, "v": v} for v in range(600, -1, -12) for k in range(16)])
    found = sorted((one.event["k"], int(id), one.event["v"]) for one in drain(client, "q") for id in one.ids)
    assert found == [(k, n, (n - 1) // 12 * 12) for k in range(16) for n in thresholds]


def keep_publishing(cluster, events):
    """Publish again after each reply, while the test waits in a call; return the connection."""
    link, numbers = cluster.network.connect(), itertools.count()

    def publish():
        assert not link.inbox or parse_message(link.inbox.popleft()).header["ok"]
        origin = {"publisher": "steady", "batch_id": str(next(numbers))}
        batch = publication_of(payload_from_dicts(events), Answer.NONE, False, origin, 1 << 20, len(events))
        link.request(request_frames(Op.PUBLISH, origin["batch_id"], batch.fields, batch.buffers))

    link.on_change = publish
    publish()
    return link


@pytest.mark.long
@pytest.mark.parametrize(("count", "rounds"), [(1, 30), (100, 2)])
def test_a_batch_sees_the_condition_of_the_rule_that_it_was_matched_against(cluster, count, rounds):
    def apply(above, clear_when):
        rules = [
            {"id": k, "expr": f"k = {k} AND v > {above}", "clear_when": clear_when} for k in range(count)
        ]
        client.apply("s", rules)

    for module in change_queue, held:  # so that batches meet a partly applied set
        cluster.patch.setattr(module, "STEP_CHANGES_MAX", 2)
    client = cluster.client()
    client.queue_put("q", key="k", notify_cleared=True)
    apply(8, "v < 6")
    client.publish([{"k": k, "v": 9} for k in range(0, count, 10)])
    publisher = keep_publishing(cluster, [{"k": k, "v": 7} for k in range(0, count, 10)])
    for one in [(6, None), (8, "v < 6")] * rounds:  # 7 ends the match under neither
        apply(*one)
    publisher.close()
    assert client.status()["counters"]["batches_answered"] > rounds
    assert {one.state for one in drain(client, "q", wait_s=0.1)} == {"matched"}


def test_a_rule_that_is_edited_to_match_nothing_is_cleared(client):
    for expression in "v > 8", "FALSE":
        client.subscribe(expression, id="a", replace=True)
        client.publish({"k": 1, "v": 9})
    assert told(client) == [("matched", "a", 9), ("cleared", "a", 9)]


def test_alarms_outlast_their_own_backup_but_clear_no_rule_of_another(tmp_path):
    engine = Engine()
    engine.subscribe("public = 1", id="b", owner="bob")
    engine.save(tmp_path / "other")
    with SimulatedCluster(workers=1) as cluster, cluster.client() as client:
        client.queue_put("q", key="k", notify_cleared=True)
        client.queue_put("later", key="k")
        client.subscribe("v > 8", id="a", clear_when="v < 6")
        client.publish([{"k": 1, "v": 9}, {"k": 2, "v": 10}])
        client.backup(tmp_path / "own", full=False)
        client.restore(tmp_path / "own")
        client.publish([{"k": 1, "v": 7}, {"k": 1, "v": 5}])
        client.restore(tmp_path / "other")
        client.queue_put("later", key="k", notify_cleared=True)
        client.publish({"k": 2, "v": 4})
        assert told(client) == [*told(client, "later"), ("cleared", "a", 5)]


def test_a_costly_key_is_read_in_steps_around_refused_events(client):
    client.queue_put("q", key=["d[0].id", "k"], notify_cleared=True)
    client.subscribe("v > 8", id="a")
    values = {0: 9, 4_000: b"bytes", 4_500: 1}
    events = [{"d": [{"id": at in values}], "k": 1, "v": values.get(at, 0)} for at in range(5_000)]
    assert list(client.publish(events, strict=False).refused) == [4_000]
    assert told(client) == [("matched", "a", 9), ("cleared", "a", 1)]


@pytest.mark.parametrize("form", [list, iter])
def test_a_stream_yields_what_counted_before_a_batch_that_the_client_refuses(client, form):
    client.subscribe("v > 8", id="a")
    rise, results = [{"k": 1, "v": 9}], []
    with pytest.raises(LimitError):
        results.extend(client.publish_stream(form([rise, [{"k": 1, "v": 0}], b"{}\n" * 70_000, rise])))
    assert len(results) == len(told(client)) == 2


@pytest.mark.long
def test_the_verdict_says_while_most_matches_lack_the_key(client, cluster):
    def is_said():
        with cluster.client() as operator:
            return any("lack the key" in one for one in health(operator.status()).problems)

    client.queue_put("q", key="k,j", cooldown_s=3_600)
    client.subscribe("v > 8")
    client.publish([{"k": k, "j": 0, "v": 9} for k in range(4)])
    assert len(drain(client, "q")) == 4 and is_said()
    put_whole(client, "q", key=["k", "j"])
    assert not is_said()
    client.publish([{"k": 1, "j": 0, "v": 9}] * 9_000 + [{"v": 9}])
    assert not is_said()
    client.publish([{"k": 1, "v": 9}] * 1_100)
    assert is_said()
