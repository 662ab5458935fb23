"""Expired subscriptions are listed and removed in bulk, and no others."""

import json
import time
from random import Random

import pytest
from click.testing import CliRunner

from pubsub_cluster import Client, Cluster, Engine
from pubsub_cluster.base.errors import QuotaError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.client.catalogue import CatalogueCalls
from pubsub_cluster.registry.clock import Clock

pytestmark = [pytest.mark.cluster, pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")]
PAST, FUTURE = 1_600_000_000_000_000, 7_000_000_000_000_000


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as cluster:
        yield cluster


def fill(target, count):
    """Subscribe and edit rules of two owners; return the ids that have expired, and the others."""
    rng, ends = Random(count), (None, PAST, FUTURE)
    items = [{"id": f"r{n}", "expr": "n = 1", "valid_until": rng.choice(ends)} for n in range(count)]
    target.subscribe_many([one | {"owner": f"u{n % 2}", "enabled": n % 7 > 0} for n, one in enumerate(items)])
    for one in items[::3]:
        one["valid_until"] = rng.choice(ends)
    target.update_many(items[::3])
    return [[one["id"] for one in items if (one["valid_until"] == PAST) is want] for want in (True, False)]


def ids(target, **options):
    return [one.id for one in target.subscriptions(**options)]


@pytest.mark.parametrize("count", [0, 1, 4_000])
def test_exactly_the_expired_ones_go(cluster, count):
    with cluster.client(tenant=f"size{count}") as client:
        for target in (client, Engine()):
            expired, others = fill(target, count)
            assert ids(target, expired=True) == expired
            assert target.unsubscribe_expired() == len(expired)
            assert ids(target) == others


def test_other_tenants_and_owners_keep_theirs(cluster):
    with cluster.client() as admin, cluster.client(tenant="shop") as shop:
        fill(admin, 30)
        expired, _ = fill(shop, 30)
        token = admin.account_add("u0", roles=["subscriber"], tenant="shop", owner="u0")["token"]
        with Client(cluster.data_dir, token=token) as bound:
            assert bound.unsubscribe_expired()
        assert admin.unsubscribe_expired() == len(expired)
        assert ids(shop, expired=True) == [id for id in expired if int(id[1:]) % 2]


def test_one_that_is_renewed_after_it_was_listed_stays(cluster, monkeypatch):
    remove = CatalogueCalls.remove
    with cluster.client(tenant="renewed") as client, cluster.client(tenant="renewed") as owner:
        client.subscribe("n = 1", id="a", valid_until=PAST)

        def renew_first(self, named):
            owner.update("a", valid_until=FUTURE)
            return remove(self, named)

        monkeypatch.setattr(CatalogueCalls, "remove", renew_first)
        assert (client.unsubscribe_expired(), ids(client)) == (0, ["a"])


def test_a_clock_that_once_jumped_ahead_deletes_nothing_valid():
    clock = Clock(False)
    clock.last_us = FUTURE
    assert clock.certain_us() <= time.time_ns() // 1_000 < clock.peek_us()


def test_the_command_in_the_quota_error_makes_room(cluster):
    def run(*arguments):
        return CliRunner().invoke(cli, [*arguments, "--data", str(cluster.data_dir), "--tenant", "full"])

    with cluster.client() as admin, cluster.client(tenant="full") as client:
        admin.quota("full", subscriptions=20)
        expired, _ = fill(client, 20)
        with pytest.raises(QuotaError, match="unsubscribe --expired"):
            client.subscribe("n = 2")
        assert [json.loads(line)["id"] for line in run("list", "--expired").stdout.splitlines()] == expired
        assert run("unsubscribe", "--expired", "r0").exit_code == 2
        assert run("unsubscribe", "--expired").stdout == f"Removed {len(expired)} expired subscriptions.\n"
        client.subscribe("n = 2")
