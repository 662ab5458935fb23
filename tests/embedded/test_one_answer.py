"""A rule and an event have one answer: in each form of batch, each state of the index and any company."""

import functools
from datetime import UTC, datetime, timedelta

import pytest

from pubsub_cluster import Cluster, Engine, SharedIndex
from tests.support.clusters import wait_until_indexed
from tests.support.crossing import Case
from tests.support.scale import scaled

pytestmark = [pytest.mark.filterwarnings("ignore"), pytest.mark.long]
RULE_COUNT, FEW = 240, 6
SEEDS = range(scaled(12, at_least=2))
case_of = functools.cache(lambda seed: Case(seed, RULE_COUNT))


def check_new_and_indexed(case, ids=None):
    engine = Engine()
    engine.subscribe_many(case.items(ids))
    case.check(engine.publish, ids)
    engine.rebuild()
    case.check(engine.publish, ids)
    return engine


@pytest.mark.parametrize("seed", SEEDS)
def test_many_rules_agree_with_the_naive_matcher(seed):
    case = case_of(seed)
    engine = check_new_and_indexed(case)
    for batch, expected in zip(case.batches, case.expected, strict=True):
        if isinstance(batch.given, list):
            assert [set(engine.match(event)) for event in batch.given] == expected
    share = sum(len(ids) for own in case.expected for ids in own) / sum(map(len, case.expected)) / RULE_COUNT
    assert 0.1 < share < 0.5


@pytest.mark.parametrize("seed", SEEDS)
def test_a_rule_matches_the_same_alone_and_among_a_few(seed):
    case = case_of(seed)
    ids = list(case.rules)
    for first in range(0, RULE_COUNT, FEW):
        check_new_and_indexed(case, ids[first : first + FEW])
        check_new_and_indexed(case, ids[first : first + 1])


@pytest.mark.parametrize("seed", SEEDS)
def test_the_python_matcher_agrees_with_the_naive_matcher(seed, interpreted):
    engine = Engine()
    engine.subscribe_many(case_of(seed).items())
    case_of(seed).check(engine.publish)


@pytest.mark.cluster
def test_a_cluster_agrees_beside_another_tenant_and_after_a_restart(tmp_data_dir):
    case, other = case_of(0), case_of(1)
    with Cluster(tmp_data_dir, pin=False, shards=2) as cluster, cluster.client() as client:
        with cluster.client(tenant="other") as neighbour:
            client.subscribe_many(case.items())
            case.check(client.publish)
            neighbour.subscribe_many(other.items())
            client.tune_now()
            wait_until_indexed(client, 2 * RULE_COUNT, "the index")
            other.check(neighbour.publish)
        case.check(client.publish)
        with SharedIndex(cluster.data_dir) as index:
            case.check(index.match_many)
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        case.check(functools.partial(client.publish, valid_until=datetime.now(UTC) + timedelta(minutes=5)))
        for id, rule in case.rules.items():
            count = sum(id in ids for own in case.expected for ids in own)
            assert client.subscribe(rule, retained=1).retained.count == count, rule
