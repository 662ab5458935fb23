"""A restart serves from the stored layout, and from the snapshot alone if that is of no use."""

from random import Random

import pytest

from pubsub_cluster import Cluster, SharedIndex, attr, search
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.registry.index_cache import CACHE_FILE, CACHED_FROM_ROWS
from tests.support.clusters import next_generation, wait_until

pytestmark = pytest.mark.cluster
TENANT, NUMBERS = "shop", 400
EVENTS = [{"n": n, "title": f"word{n}"} for n in range(NUMBERS)]


class Site:
    """Edits the rules of a tenant at random. `numbers` says which event each active one matches."""

    def __init__(self, cluster):
        self.cluster, self.random, self.numbers, self.count = cluster, Random(1), {}, 0

    def rule(self, name):
        n = self.numbers[name] = self.random.randrange(NUMBERS)
        expr = search(f"word{n}", ["title"]) & (attr("n") >= n) if n % 8 else f"n = {n}"
        return {"id": name, "expr": expr, "metadata": {"n": n}}

    def add(self, count):
        names, self.count = [f"r{at}" for at in range(self.count, self.count + count)], self.count + count
        with self.cluster.client(tenant=TENANT) as client:
            client.subscribe_many([self.rule(name) | {"owner": name} for name in names])

    def edit(self):
        names = self.random.sample(sorted(self.numbers), 90)
        with self.cluster.client(tenant=TENANT) as client:
            client.update_many([self.rule(name) for name in names[:30]])
            client.update_many([{"id": name, "enabled": False} for name in names[30:60]])
            client.unsubscribe_many(names[60:])
        for name in names[30:]:
            del self.numbers[name]
        self.add(30)

    def checked_state(self):
        expected = [[] for _ in EVENTS]
        for name, n in sorted(self.numbers.items()):
            expected[n].append(name)
        with self.cluster.client(tenant=TENANT) as client:
            matches = client.publish(EVENTS, ids=True)
            assert [sorted(matches.ids_of(n)) for n in range(NUMBERS)] == expected
            listed = [one.id for one in client.subscriptions()]
            return listed, client.describe_many(listed[::20])

    def restart(self):
        """Kill and start the cluster; return whether its first layout is the stored one."""
        before = self.checked_state()
        self.cluster.kill()
        self.cluster.start()
        with self.cluster.client() as owner:
            reasons = [one["reason"] for one in owner.tune_show()["history"]]
        assert self.checked_state() == before
        return reasons[:1] == ["restart"]


def test_a_restart_uses_the_stored_layout_unless_it_is_damaged_or_of_a_replaced_log(tmp_data_dir):
    data_dir = tmp_data_dir / "data"
    path = data_dir / CACHE_FILE
    with Cluster(data_dir, pin=False, snapshot_after=CACHED_FROM_ROWS) as cluster:
        site = Site(cluster)
        site.add(CACHED_FROM_ROWS - 500)
        site.edit()  # dead rows in the stored catalogue
        site.add(1_000)
        wait_until(path.exists, "the stored index")
        site.edit()  # changes after it
        assert site.restart()
        with SharedIndex(data_dir, tenant=TENANT) as index:
            assert set(index.match(EVENTS[7])) == {name for name, n in site.numbers.items() if n == 7}
        site.edit()
        with cluster.client() as owner:
            assert owner.verify()["differences"] == 0
            next_generation(owner)  # compacts the catalogue
        site.edit()
        assert site.restart()

        stored = path.read_bytes()
        path.write_bytes(stored[:100] + bytes([stored[100] ^ 1]) + stored[101:])
        assert not site.restart()

        with cluster.client() as owner:
            owner.backup(tmp_data_dir / "backup", full=False)
            owner.restore(tmp_data_dir / "backup")
        cluster.stop()
        path.write_bytes(stored)
        cluster.start()
        with cluster.client() as owner:
            assert "restart" not in [one["reason"] for one in owner.tune_show()["history"]]
        site.checked_state()


@pytest.mark.slow
def test_a_start_drops_the_stored_layout_if_its_dead_rows_leave_no_room_for_later_changes(tmp_data_dir):
    def lists(first):  # more than half of the room for constants
        members = (list(range(500 * at, 500 * at + 500)) for at in range(first, first + 1_100))
        return [{"id": f"list{one[0]}", "expr": f"zip IN {tuple(one)}"} for one in members]

    data_dir, limits = tmp_data_dir / "data", Limits(subscriptions_max=50_000)
    with Cluster(data_dir, pin=False, limits=limits, snapshot_after=CACHED_FROM_ROWS) as cluster:
        with cluster.client() as client:
            client.subscribe_many([{"id": f"r{n}", "expr": f"n = {n}"} for n in range(5_000)])
            client.subscribe_many(lists(0))
            client.unsubscribe_many([one["id"] for one in lists(0)])
            client.subscribe_many([{"id": f"r{n}", "expr": f"n = {n}"} for n in range(5_000, 11_000)])
            wait_until((data_dir / CACHE_FILE).exists, "the stored index")
            next_generation(client)
            client.subscribe_many(lists(2_000))
        cluster.stop()
        assert (data_dir / CACHE_FILE).exists()
        cluster.start()
        with cluster.client() as client:
            assert "restart" not in [one["reason"] for one in client.tune_show()["history"]]
            matches = client.publish([{"zip": 1_000_001, "n": 7}], ids=True)
            assert sorted(matches.ids_of(0)) == ["list1000000", "r7"]
