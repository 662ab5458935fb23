"""One client's expensive input is refused or served without holding up the others."""

import os
import random
import resource
import signal
import socket
import string
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import ClusterError, LimitError, ProtocolError
from pubsub_cluster.base.limits import Limits
from tests.support.clusters import next_generation, wait_until

pytestmark = pytest.mark.cluster
SLOW_PATTERN = "[a-m][a-z]{1000}[a-z]{1000}[a-z]{1000}[0-9]"
LETTERS = "".join(random.Random(1).choices(string.ascii_lowercase, k=1_000_000))
LARGE = f"a IN {tuple(range(2_000))}"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    limits = Limits(matches_per_batch_max=400_000)
    with Cluster(shards=1, batch_deadline_s=1.0, limits=limits, self_check_rows=0) as found:
        yield found


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as found:
        yield found
        found.unsubscribe_many([one.id for one in found.subscriptions()])


def children(pid: int, module: str) -> list[int]:
    pids = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [int(one) for one in pids if module in Path(f"/proc/{one}/cmdline").read_text()]


@pytest.mark.parametrize("size", [1, 10_000])
def test_a_reused_batch_id_needs_the_same_events(client: Client, size: int) -> None:
    client.subscribe("x = 1")
    batch = [{"pad": "p" * size, "x": 1}]
    client.publish(batch, batch_id="1")
    for other in ([{**batch[0], "x": 2}], batch * 3):
        with pytest.raises(ProtocolError, match="already used"):
            client.publish(other, batch_id="1")
    assert client.publish(batch, batch_id="1").match_count == 1


def test_expensive_items_keep_their_place_in_a_request(client: Client) -> None:
    expressions = ["a = 1", LARGE, LARGE + " AND", r't MATCHES "^\\pL{3}$"', "a =", LARGE, "a = 2"]
    results = client.subscribe_many(
        [{"id": str(at), "expr": one} for at, one in enumerate(expressions)], strict=False
    )
    assert [at for at, one in enumerate(results) if isinstance(one, Exception)] == [2, 4]
    client.update("6", LARGE)
    assert client.publish([{"a": 1, "t": "äöü"}], ids=True).ids == ["0", "1", "3", "5", "6"]


def test_others_subscribe_while_the_compiler_is_stuck(cluster: Cluster, client: Client) -> None:
    client.subscribe(LARGE)
    (compiler,) = children(cluster.started["pid"], "compiler_process")
    os.kill(compiler, signal.SIGSTOP)
    with cluster.client() as waiting:
        waiting.ping()
        waiting._session.timeout_s = 0.2
        with pytest.raises(ClusterError, match="no answer"):
            waiting.subscribe(LARGE, id="lost")
    client.subscribe("a = 1")
    os.kill(compiler, signal.SIGKILL)
    client.subscribe(LARGE, id="lost")
    assert client.publish([{"a": 1}]).match_count == 3


@pytest.mark.parametrize("indexed", [False, True])
def test_slow_batch_is_refused_and_others_overtake_it(
    cluster: Cluster, client: Client, indexed: bool
) -> None:
    client.subscribe_many([{"expr": f't MATCHES "{SLOW_PATTERN}"'}, {"expr": "x = 1"}])
    if indexed:
        next_generation(client)
    (worker,) = children(cluster.started["pid"], "workers.process")
    slow = [client.publish_soon([{"t": LETTERS}]) for _ in range(2)]  # one for each result slot
    wait_until(lambda: len(children(worker, "")) == 2, "both batches are parked")
    forks = children(worker, "")
    with ExitStack() as stack:
        for pid in forks:
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        assert stack.enter_context(cluster.client()).publish([{"x": 1, "t": "a"}]).match_count == 1
    for pending in slow:
        with pytest.raises(LimitError, match="deadline") as caught:
            pending.result()
        assert caught.value.seen == SLOW_PATTERN
    assert children(cluster.started["pid"], "workers.process") == [worker]


def test_parked_batches_get_their_own_matches(cluster: Cluster, client: Client) -> None:
    client.subscribe_many([{"expr": f't MATCHES "{SLOW_PATTERN}"'}, {"expr": "x = 1"}])
    long = "-" * 20_000  # quick to search, but the worker cannot know that
    events: list[Any] = [{"t": long + "a" * 3_001 + "1", "x": 1}, {"t": long}, 5]
    with cluster.client() as other:
        pairs = [(client.publish_soon(events), other.publish_soon([{"x": 1}])) for _ in range(4)]
        for parked, quick in pairs:
            assert parked.result(strict=False).counts.tolist() == [2, 0, 0]
            assert list(parked.result(strict=False).refused) == [2]
            assert quick.result().match_count == 1


def test_expired_subscriptions_do_not_count_as_matches(client: Client) -> None:
    client.subscribe_many([{"expr": "m >= 1", "valid_until": 1_000}] * 500 + [{"expr": "m = 2"}])
    for batch in ([{"m": 1}, {"m": 2}] * 1_500, {"m": np.array([1, 2] * 1_500)}):
        assert client.publish(batch).counts.tolist() == [0, 1] * 1_500
        next_generation(client)


def test_oversized_results_are_refused_before_anyone_is_notified(client: Client) -> None:
    client.subscribe_many([{"expr": "m = 1", "id": f"{at:01000}", "owner": "many"} for at in range(100)])
    client.subscribe("first = 1", owner="one")
    batch = [{"first": 1}] + [{"m": 1}] * 3_000
    with client.listen("one", timeout_s=60) as inbox:
        with pytest.raises(LimitError, match="bytes in the reply"):
            client.publish(batch, ids=True)
        client.listen("many", durable="absent").close()
        with pytest.raises(LimitError, match="durable") as caught:
            client.publish(batch, answer="counts")
        assert caught.value.seen == pytest.approx(300_000 * 1_002, rel=0.01)  # of the whole batch
        client.forget("many", "absent")
        for _ in range(2):  # this reply is too large for the cache
            assert client.publish(batch[:51], ids=True, batch_id="large").match_count == 5_001
        client.publish(batch[:1], batch_id="last")
        assert [next(inbox).batch_id for _ in range(2)] == ["large", "last"]


def test_event_depth_counts_levels_inside_the_event(client: Client) -> None:
    lines = [b'{"a":' * (1 + depth) + b"1" + b"}" * (1 + depth) for depth in (128, 129)]
    assert list(client.publish(b"\n".join(lines), strict=False).refused) == [1]


def test_a_burst_of_connections_is_refused(cluster: Cluster, client: Client) -> None:
    pid, path = cluster.started["pid"], client.status()["endpoint"].removeprefix("ipc://")
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (128, before[1]))
        stack.callback(resource.prlimit, pid, resource.RLIMIT_NOFILE, before)
        for _ in range(300):
            last = stack.enter_context(socket.socket(socket.AF_UNIX))
            last.connect(path)
        last.settimeout(60)
        assert last.recv(1) == b""
        client.subscribe("x = 1")
    with cluster.client() as later:
        assert later.publish([{"x": 1}]).match_count == 1


def test_a_slow_pattern_affects_only_its_tenant_while_it_is_live(cluster: Cluster, client: Client) -> None:
    batch = [{"t": LETTERS + "!"}]
    client.subscribe('t MATCHES "[!?]$"')
    with Client(cluster.started["endpoint"], timeout_s=60, tenant="other") as other:
        other.subscribe(f't MATCHES "{SLOW_PATTERN}"', id="slow")
        assert client.publish(batch).match_count == 1
        next_generation(client)
        assert client.publish(batch).match_count == 1
        with pytest.raises(LimitError) as caught:
            other.publish(batch)
        assert caught.value.seen == SLOW_PATTERN
        other.unsubscribe("slow")
        assert other.publish(batch).match_count == 0
        other.subscribe_many([{"expr": "m >= 1", "valid_until": 1_000}] * 500 + [{"expr": "m = 2"}])
        assert other.publish({"m": np.array([1, 2] * 1_500)}).counts.tolist() == [0, 1] * 1_500


@pytest.mark.parametrize("expression", ['t MATCHES "{}"', 'ALL t (@ MATCHES "{}")'])
def test_invisible_subscriptions_cannot_fail_a_batch(
    cluster: Cluster, client: Client, expression: str
) -> None:
    slow, batch = expression.format(SLOW_PATTERN), [{"t": [LETTERS], "u": 1}]
    client.subscribe(slow, id="slow")
    with cluster.client(tenant="bystander", timeout_s=60) as other:
        other.subscribe_many([{"expr": slow, "valid_until": 1_000}, {"expr": slow, "valid_from": 1 << 52}])
        assert other.publish(batch).match_count == 0
        client.subscribe("u = 1")
        next_generation(client)
        assert other.publish(batch).match_count == 0
    with pytest.raises(LimitError, match="deadline"):
        client.publish(batch)
    client.unsubscribe("slow")
    assert client.publish(batch).match_count == 1


def test_a_retry_with_an_uncached_reply_retains_nothing_twice(client: Client) -> None:
    client.subscribe_many([{"expr": "kept = 1", "id": f"{at:01000}"} for at in range(100)])
    for _ in range(2):
        client.publish([{"kept": 1}] * 50, ids=True, batch_id="kept", valid_until=1 << 52)
    assert client.subscribe("kept = 1").retained.count == 50
