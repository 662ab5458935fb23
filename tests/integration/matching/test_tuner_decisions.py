"""What an operator sees of the tuner's decisions, and what thresholds and `tune now` do to the tables."""

import json
import random
import re
import time

import psutil
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.cli.cluster.tune import await_generation
from pubsub_cluster.coordinator.tuning.tuner_state import SAMPLE_INTERVAL_S
from pubsub_cluster.tuner.statistics.selectivity import BATCHES_HELD_MAX
from tests.support.clusters import next_generation, wait_until
from tests.support.commands import run

pytestmark = pytest.mark.cluster


class Site:
    """Fewer than 2,000 rules, so that the tuner keeps the default cost constants."""

    def __init__(self, cluster, client):
        self.cluster, self.client, self.ids, self.random = cluster, client, [], random.Random(1)

    def add(self, count, attributes, test="= {}", feed=None):
        draw = self.random
        rules = [
            " AND ".join(f"a{one} {test.format(draw.randrange(5))}" for one in draw.sample(attributes, 4))
            for _ in range(count)
        ]
        rules = rules if feed is None else [f"feed = {feed} AND {one}" for one in rules]
        self.ids += [one.id for one in self.client.subscribe_many(rules)]

    def remove(self, count):
        self.client.unsubscribe_many(self.ids[:count])
        del self.ids[:count]

    def events(self, feed):
        return [
            {"feed": feed} | {f"a{one}": self.random.randrange(5) for one in range(24)} for _ in range(1_000)
        ]

    def sample(self):
        events = self.events(0)

        def is_sampled():
            self.client.publish(events, answer="none")
            return self.client.tune_show()["sampled_events"] >= 1_500

        wait_until(is_sampled, "a sample")

    def run(self, *words):
        result = run("tune", *words, "--data", self.cluster.data_dir)
        assert result.exit_code == 0, result.output
        return result.stdout

    def tables(self):
        found = self.client.tune_show()["layout"]["tables"]
        return {frozenset(one["attributes"]): one["clauses"] for one in found}

    def check_log(self):
        """Replay the log: it must lead to the present tables, and the text must have each of its entries."""
        tables, decisions = set(), json.loads(self.run("log", "--json"))
        for one, line in zip(decisions, self.run("log").splitlines()[2:], strict=True):
            assert one["reason"] in line or re.search(r"and (b_min|rp_min|bm_max) is \d", line)
            assert ", ".join(one["attributes"]) in line
            if one["kind"] != "redistributed":
                (tables.add if one["kind"] == "table created" else tables.discard)(
                    frozenset(one["attributes"])
                )
        assert tables == set(self.tables())
        return {(one["kind"], one["reason"]) for one in decisions}


@pytest.fixture
def site():
    with Cluster(pin=False, retune_interval_s=1e6) as cluster, cluster.client() as client:
        site = Site(cluster, client)
        site.sample()
        yield site


def test_the_log_names_each_table_that_either_algorithm_adds_or_drops(site):
    for count, attributes in (250, range(4)), (1_000, range(10, 18)), (700, range(20, 24)):
        site.add(count, attributes)
        site.run("now")
        site.check_log()
    site.remove(250)
    site.run("now")
    seen = site.check_log()
    assert ("table created", "all tables were chosen anew: most clauses are new") in seen
    assert ("table created", "enough subscriptions gain from it") in seen
    assert ("table removed", "it holds too few subscriptions") in seen


def test_tables_follow_the_rules_although_each_build_compacts_the_catalogue(site):
    site.add(1_600, range(8))
    site.run("now")
    for _ in range(8):
        site.remove(200)
        site.add(200, range(10, 18))
        site.run("now")
    assert sum(site.tables().values()) > 800
    site.check_log()


def test_a_threshold_starts_a_build_and_holds_after_an_edit_and_a_restart(site):
    site.add(1_900, range(8))
    site.run("now")
    assert site.tables()
    site.remove(1)
    assert "not in use" not in site.run("set", "b_min", "1e6")
    wait_until(lambda: not site.tables(), "a build without tables")
    site.cluster.kill()
    site.cluster.start()
    site.sample()
    next_generation(site.client)
    assert not site.tables() and "table removed" not in site.run("log"), "this run has had no table"
    site.run("set", "b_min", "default")
    wait_until(site.tables, "a build with tables")


def test_set_and_show_say_why_a_threshold_is_not_in_use(site):
    site.add(1_900, range(4), "BETWEEN {0} AND {0}.5")
    site.run("now")
    for text in site.run("set", "b_min", "1e6"), site.run("show"):
        assert "1e+06 (set), not in use: tables index ranges" in text
    assert "not in use: the tables are frozen" in site.run("freeze")


def test_two_feeds_that_take_turns_get_an_index_for_both(site):
    def feeds_with_tables():
        site.run("now")
        return [any(f"a{one}" in table for table in site.tables() for one in own) for own in feeds]

    def take_turn(feed):
        for _ in range(BATCHES_HELD_MAX + 1):
            time.sleep(SAMPLE_INTERVAL_S + 0.05)
            site.client.publish(site.events(feed), answer="none")

    feeds = range(8), range(10, 18)
    site.add(950, feeds[0], feed=0)
    site.add(950, feeds[1], feed=1)
    assert feeds_with_tables() == [True, False]
    take_turn(1)
    assert feeds_with_tables() == [False, True], "the first feed may be gone for good"
    take_turn(0)
    assert feeds_with_tables() == feeds_with_tables() == [True, True]


def test_tune_now_does_not_take_a_build_that_had_begun_for_its_own(site):
    site.add(10, range(8))
    tuner = psutil.Process(site.client.status()["tuner"]["pid"])
    tuner.suspend()
    try:
        site.client.tune_now()
        wait_until(lambda: site.client.status()["tuner"]["building"], "a build")
        site.add(10, range(8))
        before = site.client.tune_now()["generation"]
    finally:
        tuner.resume()
    assert await_generation(site.client, before)["subscriptions"] == 20


def test_tenants_are_not_called_computed_attributes(site):
    with site.cluster.client(tenant="acme") as other:
        for client in site.client, other:
            client.subscribe_many(f"a0 = {n % 5}" for n in range(900))
    site.run("now")
    assert "not in use: the index separates the default tenant" in site.run("show")
