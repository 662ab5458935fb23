"""The status, `Engine` and a deadline error name the subscriptions that took the time."""

import random
import string
import time
from collections.abc import Iterator
from typing import Any

import pytest

from pubsub_cluster import CallerError, Client, Cluster, Engine, LimitError
from pubsub_cluster.base.deadline import CHECK_STEP
from pubsub_cluster.cli.cluster.status_summary import summary
from tests.support.clusters import next_generation, wait_until

pytestmark = pytest.mark.cluster
SLOW = "[a-m][a-z]{300}[0-9é]"  # the letter leaves it to RE2
RULES = [
    {"id": "plain", "expr": "s = 1"},
    {"id": "cheap", "expr": "s = 1 AND short MATCHES '[0-9][a-z]'"},
    {"id": "slow", "owner": "ann", "expr": f"s = 1 AND t MATCHES '{SLOW}'"},
]


def events(count: int, length: int) -> list[dict[str, Any]]:
    rng = random.Random(count)
    texts = ("".join(rng.choices(string.ascii_lowercase, k=length)) for _ in range(count))
    return [{"s": 1, "short": text[:8], "t": text} for text in texts]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(shards=2, batch_deadline_s=1.0, self_check_rows=0) as found:
        yield found


@pytest.fixture
def clients(cluster: Cluster) -> Iterator[tuple[Client, Client]]:
    with cluster.client(timeout_s=60) as first, cluster.client(tenant="other", timeout_s=60) as second:
        yield first, second
        for client in (first, second):
            client.unsubscribe_many([one.id for one in client.subscriptions()])


def listed(client: Client) -> list[tuple[str, str]]:
    return [(one["tenant"], one["id"]) for one in client.status()["costliest_subscriptions"]]


def test_an_engine_ranks_its_live_subscriptions(monkeypatch) -> None:
    for module in "strings.search", "checks.answers", "checks.checker":  # a pause must cost no rule anything
        monkeypatch.setattr(f"pubsub_cluster.workers.{module}.perf_counter_ns", time.thread_time_ns)
    engine = Engine()
    engine.subscribe_many(RULES)
    assert engine.costliest() == []
    engine.rebuild()
    engine.publish(events(20, 2_000))
    assert [(one["id"], one["owner"]) for one in engine.costliest(1)] == [("slow", "ann")]
    engine.unsubscribe("slow")
    assert [one["id"] for one in engine.costliest()] == ["cheap"]
    with pytest.raises(CallerError, match="top"):
        engine.costliest(-1)


def test_a_tenant_sees_only_its_own_live_subscriptions(clients: tuple[Client, Client]) -> None:
    owner, other = clients
    owner.subscribe_many(RULES)
    other.subscribe("s = 1 AND short MATCHES '[a-z][0-9]'", id="theirs")
    next_generation(owner)

    def are_listed() -> bool:  # a rebuild starts the measurement again
        if {("default", "slow"), ("other", "theirs")} <= set(listed(owner)):
            return True
        owner.publish(events(random.randrange(3, 9), 400))
        other.publish(events(random.randrange(3, 9), 10))
        return False

    wait_until(are_listed, "both tenants are measured")
    assert listed(other) == [("other", "theirs")]
    assert "µs per event: " in summary(owner.status())
    owner.update("slow", "s = 2")
    assert ("default", "slow") not in listed(owner)


def test_a_deadline_error_names_the_pattern_that_took_the_time(clients: tuple[Client, Client]) -> None:
    _, other = clients
    harmless = [{"expr": f"s = 1 AND t MATCHES '^[0-9]{{{count}}}'"} for count in range(1, 40)]
    other.subscribe_many([*harmless[:20], RULES[2], *harmless[20:]])
    with pytest.raises(LimitError, match=r"deadline.*Subscription 'slow'") as caught:
        other.publish(events(1_000, 3_500))
    assert (caught.value.seen, caught.value.fields["subscription_id"]) == (SLOW, "slow")


@pytest.mark.parametrize("condition", ["", "s = 1 AND "])
def test_patterns_in_the_kernel_meet_the_deadline_and_spare_other_tenants(
    clients: tuple[Client, Client], condition: str
) -> None:
    """No test is slow enough to be left to RE2."""
    owner, other = clients
    patterns = [f"[a-m][a-z]{{900}}[0-9]{{{count}}}" for count in range(1, 1_000)]
    other.subscribe_many({"expr": f"{condition}t MATCHES '{pattern}'"} for pattern in patterns)
    owner.subscribe("t MATCHES '[a-z]$'")
    next_generation(owner)
    batch = events(1_000, 3_500)
    with pytest.raises(LimitError, match="deadline") as caught:
        other.publish(batch)
    assert caught.value.seen in patterns
    assert owner.publish(batch).match_count == len(batch)
    other.unsubscribe_many([one.id for one in other.subscriptions()])
    assert other.publish(batch).match_count == 0


def test_a_deadline_error_names_the_check_that_took_the_time(clients: tuple[Client, Client]) -> None:
    owner, other = clients
    wide = " OR ".join(f"@ * {factor} = -1" for factor in range(2, 900))
    other.subscribe_many([{"id": "wide", "expr": f"s = 1 AND ANY v ({wide})"}, {"expr": "ALL v (@ > 5)"}])
    owner.subscribe(f"ANY v ({wide} OR @ * 2 = -3)", id="secret")
    with pytest.raises(LimitError, match="deadline") as caught:
        other.publish([{"s": 1, "v": [1] * 300}] * 1_000)
    assert (caught.value.seen, caught.value.fields["subscription_id"]) == (CHECK_STEP, "wide")


def test_a_deadline_error_names_a_subscription_that_needed_the_test_and_hides_it_from_other_owners(
    cluster: Cluster, clients: tuple[Client, Client]
) -> None:
    owner, _ = clients
    pattern = f"MATCHES '{SLOW}'"
    unreached = [f"absent {pattern}", *(f"s = {number} AND t {pattern}" for number in range(2, 40))]
    owner.subscribe_many([*({"expr": expr, "owner": "bob"} for expr in unreached), RULES[2]])
    seen = {}
    for name in ("ann", "bob"):
        token = owner.account_add(name, roles=["publisher"], owner=name)["token"]
        with cluster.client(token=token, timeout_s=60) as confined, pytest.raises(LimitError) as caught:
            confined.publish(events(1_000, 3_500))
        seen[name] = caught.value
    assert (seen["ann"].seen, seen["ann"].fields["subscription_id"]) == (SLOW, "slow")
    assert (seen["bob"].seen, seen["bob"].fields) == (None, {"limit_name": "batch_deadline_s"})
    assert "'slow'" not in str(seen["bob"])
