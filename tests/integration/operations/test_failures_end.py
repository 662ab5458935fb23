"""A short failure has a short effect, and requests that overlap keep their order."""

import time

import pytest

from pubsub_cluster.base.errors import BusyError, ClusterError, PoisonBatchError
from pubsub_cluster.coordinator.activity import ledger
from pubsub_cluster.coordinator.handlers import publish
from pubsub_cluster.coordinator.queues.routing import intake
from pubsub_cluster.coordinator.transport import reply_cache
from pubsub_cluster.health.status import health
from pubsub_cluster.protocol.messages import Op, parse_message, request_frames
from pubsub_cluster.workers.clear_when import ClearTester
from pubsub_cluster.workers.messages import ClearTests, slow_condition
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_backlog import drain

HOUR_S, YEAR_S = 3_600, 365 * 86_400
WARM, COLD = {"room": 1, "celsius": 20}, {"room": 1, "celsius": 4}


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(reply_cache, "REPLIES_MAX", 16)
    monkeypatch.setattr(intake, "AT_ONCE_MATCHES_MAX", 50)
    with SimulatedCluster(has_tuner=False) as running:
        yield running


@pytest.fixture(params=["default", "shop"])
def tenant(request):
    return request.param


@pytest.fixture
def client(cluster, tenant):
    client = cluster.client(tenant=tenant)
    client.subscribe("celsius > 8", id="warm", owner="ann")
    return client


def states(client):
    return [item.state for item in drain(client)]


def test_a_killed_fork_is_run_again_as_a_killed_worker_is(cluster, client):
    client.queue_put("q")
    cluster.workers.next_fates += ["fail"]
    client.publish([WARM] * 100)
    assert len(drain(client)) == 100
    cluster.workers.next_fates += ["fail", "fail"]
    with pytest.raises(PoisonBatchError):
        client.publish([WARM] * 100)


def test_a_failed_batch_shows_in_the_verdict_and_may_be_sent_again(cluster, client):
    client.queue_put("q")
    cluster.workers.next_fates += [ClusterError("the worker failed")]
    with pytest.raises(ClusterError):
        client.publish(WARM, batch_id="same")
    assert any("failed inside the cluster" in one for one in health(cluster.client().status()).problems)
    client.publish(WARM, batch_id="same")
    assert len(drain(client)) == 1


@pytest.mark.long
@pytest.mark.parametrize("step_s", [2 * HOUR_S, YEAR_S])
@pytest.mark.parametrize("restarts", [False, True])
def test_cooldowns_and_lifetimes_keep_their_length_after_a_wrong_clock(cluster, client, step_s, restarts):
    client.queue_put("q", key="room", cooldown_s=60)
    client.queue_put("short", key="room", key_ttl_s=30)
    cluster.clock.step_wall(step_s)
    client.publish(WARM)
    cluster.clock.step_wall(-step_s)
    if restarts:
        cluster.crash()
        cluster.start()
    for _ in range(2):
        client.publish(WARM)
        cluster.advance(40)
    assert len(drain(client, "short")) == 2 and len(drain(client)) == 1
    for pause_s, count in [(0, 1), (50, 0), (20, 1)]:
        cluster.advance(pause_s)
        client.publish([COLD, WARM])
        assert len(drain(client)) == count


@pytest.mark.long
@pytest.mark.parametrize("was_polled", [False, True])
@pytest.mark.parametrize(
    ("before_s", "after_s", "due_in_s"),
    [
        (0, 3 * HOUR_S, 0),
        (0, -HOUR_S, 5_400),
        (YEAR_S + HOUR_S, -YEAR_S - HOUR_S, 1_800),
        (HOUR_S, 0, 84_600),
    ],
)
def test_a_daily_digest_follows_the_time_of_day(cluster, client, was_polled, before_s, after_s, due_in_s):
    client.queue_put("q", digest_at=time.strftime("%H:%M", time.gmtime(time.time() + 1_800)))
    cluster.clock.step_wall(before_s)
    client.publish(WARM)
    assert not (was_polled and drain(client))
    cluster.clock.step_wall(after_s)
    if due_in_s:
        cluster.advance(due_in_s - 90)
        assert not drain(client)
        cluster.advance(90)
    assert len(drain(client, wait_s=1)) == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("fate", "kept"),
    [("answer", []), ("fail", []), (slow_condition(8, 0), ["ann"]), (ClusterError("failed"), ["ann", "bob"])],
)
def test_a_worker_retests_a_digest_and_what_it_cannot_test_stays(cluster, client, fate, kept):
    client.queue_put("q", key="room", digest_s=1)
    for owner in ("bob", "eva"):
        client.subscribe("celsius > 8", id=owner, owner=owner)
    client.publish(WARM)
    for name, celsius in [("warm", 30), ("bob", 31), ("eva", 10)]:
        client.update(name, f"celsius > {celsius}")
    sources = []
    cluster.workers.on_task = lambda task, _: sources.append(type(task.source))
    cluster.workers.next_fates += [fate]
    cluster.advance(2)
    assert sorted(item.owner for item in drain(client)) == [*kept, "eva"]
    assert set(sources) == {ClearTests}


def test_a_slow_retest_outlasts_the_timeout_and_the_lease(cluster, client, tenant):
    client.queue_put("q", key="room", digest_s=1)
    client.publish(WARM)
    client.update("warm", "celsius > 9")
    cluster.workers.next_fates += ["park"]
    cluster.workers.slow_s = 12
    cluster.advance(2)
    items = cluster.client(tenant=tenant, timeout_s=5).queue_receive("q", lease_s=1)
    assert client.queue_ack("q", items) == {"settled": 1, "late": 0}


@pytest.mark.long
@pytest.mark.parametrize("timeout_s", [5, 5.3, 5.6])
def test_a_slow_refusal_names_the_full_queue(cluster, client, tenant, timeout_s):
    client.queue_put("q", key="room", backlog_max=10)
    client.publish(WARM)
    cluster.workers.on_task = lambda *_: cluster.clock.spend(0.6)
    with pytest.raises(BusyError, match="`q` is full"):
        cluster.client(tenant=tenant, timeout_s=timeout_s).publish([WARM | {"room": n} for n in range(100)])


@pytest.mark.parametrize("fates", [[], ["answer", ClusterError("a coalesced batch is slow")]])
def test_a_later_batch_never_sees_older_rules(cluster, client, fates):
    client.queue_put("q", key="room", notify_cleared=True, cooldown_s=HOUR_S)
    client.update("warm", "celsius > 30")
    cluster.workers.is_paused, sent = True, []
    cluster.workers.next_fates += fates
    for size in (1, 1, 1, 100):
        sent.append(client.publish_soon([WARM] * size))
        client.ping()
        cluster.advance(0.1)
    client.update("warm", "celsius > 8")
    cluster.workers.is_paused = False
    versions = [one.result().version for one in sent]
    client.publish(WARM)
    assert versions == sorted(versions) and states(client) == ["matched"]


def test_a_resend_whose_reply_was_evicted_undoes_nothing(client):
    client.queue_put("q", key="room", notify_cleared=True)
    client.publish(COLD, batch_id="first")
    client.publish(WARM)
    for _ in range(2 * reply_cache.REPLIES_MAX):
        client.publish({"room": 2})
    client.publish(COLD, batch_id="first")
    assert states(client) == ["matched"]


def test_nothing_waits_for_a_user_who_leaves_while_batches_are_in_flight(cluster, client, tenant):
    client.queue_put("q", key="room")
    client.publish(WARM)
    drain(client)
    client.queue_put("daily", digest_s=86_400)
    cluster.workers.next_fates += ["park"]
    cluster.workers.slow_s = 5
    sent = client.publish_soon([WARM] * 100)
    client.ping()
    cluster.client(tenant=tenant).unsubscribe_owner("ann", discard=True)
    assert sent.result().counts.sum() == 100
    assert not (client.queue_waiting("daily") or drain(client))


def test_a_sweep_keeps_the_state_of_a_removed_rule_that_a_batch_still_matches(cluster, client):
    client.queue_put("q", key="room")
    client.publish(WARM)
    drain(client)
    cluster.workers.is_paused = True
    sent = client.publish_soon([WARM] * 100)
    client.unsubscribe("warm")
    cluster.parts.durable.expiry.request()
    cluster.advance(3)
    cluster.workers.is_paused = False
    assert sent.result().counts.sum() == 100 and not drain(client)
    cluster.advance(3)
    assert client.queue_get("q")["remembered"] == 0


def test_very_many_matches_are_counted_in_steps_even_if_nobody_is_notified(cluster, client, monkeypatch):
    for module, name in [
        (publish, "COUNTED_MATCHES_MAX"),
        (publish, "STEP_MATCHES"),
        (ledger, "STEP_MATCHES"),
    ]:
        monkeypatch.setattr(module, name, 1)
    sent = client.publish_soon([WARM] * 500)
    client.ping()
    assert cluster.run_until(cluster.parts.runner.tenants, 1)
    assert sent.result().counts.sum() == 500


def resendable(cluster, op, **fields):
    """Return a function that sends the same request each time, and returns its result or that of its job."""

    def ask(op, fields):
        link = cluster.network.connect()
        link.request(request_frames(op, "same", fields))
        assert cluster.run_until(lambda: link.inbox)
        return parse_message(link.inbox.popleft()).header

    def send():
        if "job" in (reply := ask(op, fields)):
            cluster.advance(5)
            reply = ask(Op.JOB, {"job": reply["job"]})
            assert reply["state"] == "done", reply
            return reply["answer"]
        assert reply["ok"], reply
        return reply

    return send


def test_resent_administration_undoes_nothing_after_a_crash(cluster, tmp_path):
    client, path = cluster.client(), str(tmp_path / "backup")
    client.subscribe("n = 1")
    client.account_add("app", roles=["publisher"])
    requests = [
        resendable(cluster, Op.BACKUP, path=path, full=False),
        resendable(cluster, Op.RESTORE, path=path),
        resendable(cluster, Op.ACCOUNT, action="revoke", name="app"),
        resendable(cluster, Op.TUNE, action="set", name="self_check_rows", value=5),
    ]
    first = [send() for send in requests]
    client.subscribe("n = 2")
    client.account_add("app", roles=["publisher"])
    client.tune_set("self_check_rows", 7)
    cluster.crash()
    cluster.start()
    assert [send() for send in requests] == first
    assert client.status()["subscriptions"] == 2 and len(client.account_list()) == 1
    assert client.tune_show()["settings"]["self_check_rows"] == 7


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "sequences"),
    [
        (lambda client: client.update("warm", "celsius > 8"), [1, 2]),
        (lambda client: client.update("warm", "room = 1"), [1]),
        (lambda client: client.update("warm", metadata={"a": 1}), [2]),
        (lambda client: client.unsubscribe("warm"), []),
    ],
)
def test_a_change_during_the_retest_counts(cluster, client, tenant, monkeypatch, change, sequences):
    monkeypatch.setattr("pubsub_cluster.coordinator.subscriptions.rule_facts.TASK_EVENTS", 1)
    client.queue_put("q", key="room", digest_s=1)
    client.publish([WARM, WARM | {"room": 2}])
    client.update("warm", "room = 2")
    cluster.advance(2)
    cluster.workers.next_fates += ["answer", "park"]
    link = cluster.network.connect()
    link.request(request_frames(Op.RECEIVE, "r", {"name": "q", "tenant": tenant}))
    assert cluster.run_until(lambda: not cluster.workers.next_fates)
    change(client)
    assert cluster.run_until(lambda: link.inbox)
    assert parse_message(link.inbox.popleft()).header["sequences"] == sequences


def test_a_slow_rule_leaves_time_for_the_retest_of_others(cluster, client, monkeypatch, caplog):
    answer = ClearTester.answer

    def with_time(tester, tests, schema):
        offsets, answers = answer(tester, tests, schema)
        for number, condition in enumerate(tests.conditions):
            if b"slow" in condition:
                answers[-2:] = 5_000_000, number
        return offsets, answers

    monkeypatch.setattr(ClearTester, "answer", with_time)
    monkeypatch.setattr("pubsub_cluster.coordinator.subscriptions.rule_facts.TASK_EVENTS", 2)
    client.queue_put("q", key="room", digest_s=1)
    client.subscribe("celsius > 8", id="other", owner="bob")
    client.publish([WARM | {"room": n} for n in range(20)])
    client.update("warm", "slow = 1")
    client.update("other", "celsius > 30")
    cluster.advance(2)
    assert {item.owner for item in drain(client)} == {"ann"} and "took too long" in caplog.text
