"""A cluster delivers to loopback servers. `queue_resume` ends retry delays, so no test waits for one."""

import contextlib
import os
import random
import signal
import subprocess
import threading
from functools import partial

import psutil
import pytest
from standardwebhooks import Webhook

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.gateway.webhooks.retries import FAILURES_BEFORE_PAUSE
from pubsub_cluster.health.status import health
from pubsub_cluster.protocol.messages import Op
from tests.support.clusters import wait_until
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.cluster
IDLE = {"owners": ["nobody"], "webhook": {"url": "http://127.0.0.1/never-used"}}


@pytest.fixture(scope="module")
def log_file(tmp_path_factory):
    return tmp_path_factory.mktemp("webhooks") / "log"


@pytest.fixture(scope="module")
def cluster(log_file):
    found = Cluster(webhook_allow=["127.0.0.1"], durability="normal", worker_silence_s=3.0)
    with log_file.open("w") as log, pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", partial(subprocess.Popen, stderr=log))
        found.start()
    with contextlib.ExitStack() as stack:
        stack.callback(found.stop)
        client = stack.enter_context(found.client())
        assert client.status()["webhooks"] is None
        client.queue_put("idle", **IDLE)  # keeps the process between tests
        yield found


@pytest.fixture
def server():
    with WebhookServer() as found:
        yield found


@pytest.fixture
def client(cluster, server, request):
    """A client in a tenant of its own, where each of the owners a to d gets the events addressed to it."""
    with cluster.client(tenant=f"t{abs(hash(request.node.name))}") as found:
        found.subscribe_many({"id": owner, "expr": f'to = "{owner}"', "owner": owner} for owner in "abcd")
        yield found
        for queue in found.queue_list():
            found.queue_delete(queue["name"])


def publish(client, owners):
    client.publish([{"to": owner, "n": number} for number, owner in enumerate(owners)])


def wait_for(client, **figures):
    wait_until(lambda: figures.items() <= client.queue_get("q").items(), f"a queue with {figures}")


def test_notifications_are_signed_and_each_owners_arrive_in_order(client, server):
    webhook = {"url": server.url, "headers": {"Authorization": "Bearer x"}}
    secret = client.queue_put("q", webhook=webhook, include=["expr"])["secret"]
    publish(client, "abcd" * 25)
    requests = server.take(100)
    bodies = [Webhook(secret).verify(one.body, one.headers) for one in requests]
    for first, owner in enumerate("abcd"):
        assert [one["event"]["n"] for one in bodies if one["owner"] == owner] == list(range(first, 100, 4))
    assert len({one.headers["webhook-id"] for one in requests}) == 100
    assert not any(one.headers["webhook-id"].endswith(f"_{one.json['sequence']}") for one in requests)
    assert {"ids", "matched_at", "attempt", "expr"} <= bodies[0].keys() and "receipt" not in bodies[0]
    assert (requests[0].path, requests[0].headers["authorization"]) == ("/hook?key=SECRET", "Bearer x")
    assert requests[0].headers["content-type"] == "application/json"
    wait_for(client, backlog=0, acknowledged=100)

    rotated = client.queue_rotate_secret("q")
    publish(client, "a")
    [request] = server.take(1)
    assert all(Webhook(one).verify(request.body, request.headers) for one in (secret, rotated))


def test_batches_and_digests_are_arrays(client, server):
    client.queue_put("q", owners=["a", "b"], webhook={"url": server.url, "body": "event", "batch_max": 3})
    client.queue_put("digests", owners=["c", "d"], webhook={"url": server.url}, digest_s=0.05)
    publish(client, "aaaaa")
    assert [[event["n"] for event in one.json] for one in server.take(2)] == [[0, 1, 2], [3, 4]]
    publish(client, "cdcc")
    digests = sorted([item["event"]["n"] for item in one.json] for one in server.take(2))
    assert digests == [[0, 2, 3], [1]]


def test_a_keyed_digest_is_not_leased_before_its_request_can_begin(client, server):
    turns = threading.Semaphore(0)
    server.respond = lambda request: 200 if turns.acquire(timeout=60) else 500
    client.queue_put("q", webhook={"url": server.url, "concurrency": 2}, key="n", digest_s=0.05)
    publish(client, "abcd")
    posted = {one.json[0]["owner"] for one in server.take(2)}
    turns.release()
    posted.add(server.take(1)[0].json[0]["owner"])
    [last] = set("abcd") - posted
    client.publish({"to": "sold", "n": "abcd".index(last)})
    turns.release(3)
    wait_for(client, backlog=0, leased=0)
    assert server.requests.empty() and client.queue_get("q")["delivered"] == 3


def test_a_failure_holds_up_only_its_owner_and_ends_as_a_dead_letter(client, server):
    server.respond = lambda request: 500 if request.json["event"]["n"] == 0 else 200
    client.queue_put("q", webhook={"url": server.url}, attempts_max=2)
    publish(client, "aab")
    first = {one.json["event"]["n"]: one for one in server.take(2)}
    assert first.keys() == {0, 2}
    wait_for(client, backlog=2, leased=0)
    assert client.queue_get("q")["last_error"]["message"] == "HTTP 500"
    client.queue_resume("q")
    retry, following = server.take(2)
    assert (retry.headers["webhook-id"], retry.json["attempt"]) == (first[0].headers["webhook-id"], 2)
    assert (following.json["event"]["n"], following.json["attempt"]) == (1, 1)
    wait_for(client, backlog=0, dead_letters=1)
    assert client.queue_dead_letters("q")[0].error == "HTTP 500"
    server.respond = lambda request: 200
    client.queue_replay("q")
    assert server.take(1)[0].json["event"]["n"] == 0


@pytest.mark.parametrize(
    ("seed", "batch_max", "rejection"), [(0, 50, 422), (1, 7, 500), (2, 1_000, 400), (3, 20, [])]
)
def test_only_rejected_notifications_use_up_attempts(client, server, seed, batch_max, rejection):
    draw, accepted = random.Random(seed), []
    client.subscribe_many({"expr": f"to = {number}", "owner": f"u{number}"} for number in range(60))
    owners = draw.choices([*range(60), *"a" * 30], k=200)
    bad = set(draw.sample(range(200), 4))

    def respond(request):
        if any(item["event"]["n"] in bad for item in request.json):
            return rejection
        accepted.extend((item["owner"], item["event"]["n"]) for item in request.json)
        return 200

    server.respond = respond
    client.queue_put("q", webhook={"url": server.url, "batch_max": batch_max}, attempts_max=1)
    publish(client, owners)
    wait_for(client, backlog=0, failed=4)
    assert {letter.event["n"] for letter in client.queue_dead_letters("q")} == bad
    assert sorted(number for _, number in accepted) == sorted(set(range(200)) - bad)
    assert sorted(accepted, key=lambda one: one[0]) == sorted(accepted)


@pytest.mark.parametrize(("status", "batch_max"), [(400, 2), (410, 50), (503, 50)])
def test_a_listed_status_makes_a_dead_letter_at_once(client, server, status, batch_max):
    answers = {0: status, 6: 404}
    server.respond = lambda request: max(answers.get(event["n"], 200) for event in request.json)
    webhook = {"url": server.url, "body": "event", "batch_max": batch_max, "dead_letter_statuses": [status]}
    assert client.queue_put("q", webhook=webhook)["webhook"]["dead_letter_statuses"] == [status]
    publish(client, "aaaaabc")
    wait_for(client, acknowledged=5, backlog=1, dead_letters=1, leased=0, suspended=None)
    [letter] = client.queue_dead_letters("q")
    assert (letter.event["n"], letter.attempt, letter.error) == (0, 1, f"HTTP {status}")
    with pytest.raises(CallerError, match="dead_letter_statuses"):
        client.queue_put("q", webhook=webhook | {"dead_letter_statuses": [200]})


def test_a_listing_that_is_sold_between_two_attempts_leaves_the_retry(client, server):
    server.respond = lambda request: server.released.wait(60) and 500
    client.queue_put("q", key="n", digest_s=0.05, webhook={"url": server.url, "body": "event"})
    publish(client, "aa")
    server.take(1)
    client.publish([{"to": "nobody", "n": 0}, {"to": "a", "n": 0}])  # reported anew during the attempt
    server.released.set()
    wait_for(client, leased=0)
    client.publish({"to": "nobody", "n": 0})
    server.respond = lambda request: 200
    client.queue_resume("q")
    assert server.take(1)[0].json == [{"to": "a", "n": 1}]
    wait_for(client, backlog=0)


def test_a_digest_is_split_only_if_it_could_not_arrive_whole(client, server):
    accepted = []

    def respond(request):
        numbers = [event["n"] for event in request.json]
        status = 413 if len(numbers) > 10 else 422 if 3 in numbers else 200
        accepted.extend(numbers if status == 200 else ())
        return status

    server.respond = respond
    client.queue_put("q", webhook={"url": server.url, "body": "event"}, digest_s=0.01, attempts_max=2)
    publish(client, "a" * 8 + "b" * 30)
    wait_for(client, acknowledged=30, failed=8, leased=0)
    assert accepted == list(range(8, 38))
    client.queue_resume("q")
    wait_for(client, backlog=0, acknowledged=37)
    assert accepted[30:] == [0, 1, 2, 4, 5, 6, 7]
    assert [letter.event["n"] for letter in client.queue_dead_letters("q")] == [3]


@pytest.mark.parametrize("settings", [{}, {"digest_s": 0.01}, {"owners": ["a", "b"]}])
def test_no_request_begins_for_an_erased_owner(client, server, settings):
    erased = threading.Event()
    server.respond = lambda request: erased.wait(60) and 200
    client.queue_put("q", webhook={"url": server.url, "digest_max": 1}, **settings)
    publish(client, "a" * 20)
    server.take(1)
    assert client.queue_get("q")["leased"] > 1 and client.erase_owner("a")["notifications"] == 20
    erased.set()
    publish(client, "b")
    wait_for(client, leased=0, backlog=0)
    assert b'"owner":"b"' in server.take(1)[0].body and server.requests.empty()


def test_skipping_or_discarding_ends_the_owners_retry_delay(client, server):
    refusal = [b"HTTP/1.1 400 No\r\nRetry-After: 3000\r\nConnection: close\r\n\r\n"]
    server.respond = lambda request: refusal if request.json["event"]["n"] < 3 else 200
    client.queue_put("q", webhook={"url": server.url})
    publish(client, "abcabc")
    wait_for(client, failed=3, leased=0)
    stuck, behind = client.queue_waiting("q", owner="a")
    assert (stuck.attempt, behind.attempt, client.queue_skip("q", [stuck])) == (1, 0, 1)
    wait_for(client, acknowledged=1, dead_letters=1)
    assert client.queue_discard("q", owner="b") == 2
    publish(client, "xxxb")
    wait_for(client, acknowledged=2, backlog=2)
    assert client.queue_discard("q", all_owners=True) == 2
    publish(client, "xxxc")
    wait_for(client, acknowledged=3, backlog=0, failed=3)


def test_rejected_owners_do_not_pause_the_others(client, server):
    client.subscribe_many({"expr": 'to = "z"', "owner": f"z{number}"} for number in range(300))
    server.respond = lambda request: 200 if request.json["owner"] == "a" else 404
    client.queue_put("q", webhook={"url": server.url})
    publish(client, "za")
    wait_for(client, acknowledged=1, backlog=300)


@pytest.mark.parametrize(("batch_max", "is_hanging"), [(1, True), (20, False)])
def test_owners_for_whom_the_target_seems_down_do_not_stop_the_others(client, server, batch_max, is_hanging):
    def respond(request):
        if b'"to":"z"' not in request.body:
            return 200
        return server.hang(request) if is_hanging else 503

    client.subscribe_many({"expr": 'to = "z"', "owner": f"z{number}"} for number in range(30))
    server.respond = respond
    client.queue_put("q", webhook={"url": server.url, "batch_max": batch_max, "timeout_s": 0.2})
    publish(client, "za")
    wait_for(client, acknowledged=1, backlog=30)


def test_status_410_suspends_without_using_an_attempt(client, server):
    server.respond = lambda request: 410
    client.queue_put("q", webhook={"url": server.url}, attempts_max=1)
    publish(client, "aa")
    wait_for(client, suspended="HTTP 410", backlog=2, leased=0)
    server.respond = lambda request: 200
    client.queue_resume("q")
    assert [one.json["event"]["n"] for one in server.take(3)] == [0, 0, 1]


def test_status_410_from_before_a_change_suspends_nothing(client, server):
    client.queue_put("q", webhook={"url": server.url})
    with pytest.raises(CallerError, match="has changed"):
        run(client._session.ask(Op.QUEUE, {"action": "suspend", "name": "q", "version": 0}))
    assert client.queue_get("q")["suspended"] is None


@pytest.mark.parametrize("batch_max", [1, 3])
def test_retry_after_pauses_all_owners_until_resumed(client, server, batch_max):
    server.respond = lambda request: [b"HTTP/1.1 429 Busy\r\nRetry-After: 600\r\nConnection: close\r\n\r\n"]
    client.queue_put("q", webhook={"url": server.url, "concurrency": 1, "batch_max": batch_max})
    publish(client, "abcd")
    wait_for(client, failed=1, leased=0)
    assert server.requests.qsize() == 1
    server.respond = lambda request: 200
    client.queue_resume("q")
    wait_for(client, backlog=0)


@pytest.mark.parametrize("batch_max", [1, 50])
def test_a_failing_target_with_many_owners_is_paused(client, server, batch_max):
    client.subscribe_many({"expr": 'to = "z"', "owner": f"z{number}"} for number in range(2_000))
    server.respond = lambda request: 503
    client.queue_put("q", webhook={"url": server.url, "batch_max": batch_max})
    publish(client, "z")
    server.take(FAILURES_BEFORE_PAUSE)
    wait_for(client, leased=0)
    assert client.queue_get("q")["failed"] < 200 and server.requests.qsize() < 200


def test_a_hanging_target_is_bounded_and_holds_up_no_other(client, server):
    with WebhookServer() as hanging:
        hanging.respond = hanging.hang
        client.queue_put("hanging", webhook={"url": hanging.url, "concurrency": 2, "timeout_s": 120})
        client.queue_put("q", webhook={"url": server.url})
        publish(client, "abcd")
        hanging.take(2)
        wait_for(client, acknowledged=4)
        assert hanging.requests.empty()
        client.queue_put("hanging", webhook={"url": server.url})
        assert len(server.take(6)) == 6  # what was not in flight goes to the new URL
        assert client.queue_get("hanging")["failed"] == 0  # before any lease has expired


def test_a_forbidden_address_is_refused_at_once(client):
    with pytest.raises(CallerError, match="webhook_allow"):
        client.queue_put("q", webhook={"url": "http://127.0.0.2/"})
    assert client.queue_list() == []


def test_the_process_is_supervised_and_runs_only_while_needed(cluster, client, server, log_file):
    server.respond = lambda request: 500
    secret = client.queue_put("q", webhook={"url": server.url, "headers": {"Key": "SECRET"}})["secret"]
    publish(client, "a")
    wait_for(client, failed=1)
    with cluster.client() as owner:
        frozen = owner.status()["webhooks"]
        os.kill(frozen["pid"], signal.SIGSTOP)
        wait_until(lambda: not psutil.pid_exists(frozen["pid"]), "the watchdog")
        server.respond = lambda request: 200
        client.queue_resume("q")
        wait_for(client, backlog=0)
        assert len({one.headers["webhook-id"] for one in server.take(2)}) == 1
        status = owner.status()
        assert status["webhooks"]["restarts"] == frozen["restarts"] + 1
        assert "the webhook process is restarting" in health(status | {"webhooks": {"pid": None}}).problems

        client.queue_delete("q")
        owner.queue_delete("idle")
        wait_until(lambda: not psutil.pid_exists(status["webhooks"]["pid"]), "the end of the process")
        assert owner.status()["webhooks"] is None
        owner.queue_put("idle", **IDLE)
        wait_until(lambda: bool(owner.status()["webhooks"]), "a new process")
        assert owner.status()["webhooks"]["restarts"] == status["webhooks"]["restarts"]
    log = log_file.read_text()
    assert "HTTP 500" in log and "SECRET" not in log and secret not in log
