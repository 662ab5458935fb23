"""Several shards share one scan and merge in a worker, and give the results of the naive matcher."""

import random

import orjson
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.json_form import expression_from_any
from tests.support.clusters import next_generation

pytestmark = pytest.mark.cluster
TEMPLATES = (
    "n = {0} AND a.b = 'q\"{1}'",
    "n > {0} OR m = {1}",
    "a.b LIKE 'q*{1}' AND m != {1}",
    "n + m = {0}",
    "NOT (n = {0}) AND m = {1}",
)


def test_shared_scans_and_paged_results_equal_the_naive_matcher():
    rng = random.Random(1)
    events = [
        {
            f"other{rng.randrange(9)}": "x" * 200,
            "n": rng.randrange(30),
            "m": idx % 5,
            "a": {"b": f'q"{idx % 4}'},
        }
        for idx in range(300)
    ]
    lines = [orjson.dumps(event) for event in events]
    lines[7] = b'{"n": '
    values, tests = [flatten_event(event) for event in events], {}

    def subscribe(client, count):
        texts = [rng.choice(TEMPLATES).format(rng.randrange(30), rng.randrange(5)) for _ in range(count)]
        items = [{"id": f"s{len(tests) + idx}", "expr": text} for idx, text in enumerate(texts)]
        client.subscribe_many(items)
        tests.update({item["id"]: compile_expression(expression_from_any(item["expr"])) for item in items})

    def check(client):
        expected = [[name for name, test in tests.items() if test(event)] for event in values]
        expected[7] = []
        for _ in range(3):  # each shard leads once
            matches = client.publish(b"\n".join(lines), ids=True, strict=False)
            assert list(matches.refused) == [7]
            assert [matches.ids_of(idx) for idx in range(len(lines))] == expected
        pending = [client.publish_soon(line, ids=True) for line in lines[8:60]]
        assert [one.result().ids_of(0) for one in pending] == expected[8:60]
        assert [client.publish(line, ids=True).ids_of(0) for line in lines[:5]] == expected[:5]

    with Cluster(shards=3, replicas=1, result_slot_bytes=4_096) as cluster:
        for tenant in (None, "acme"):
            tests.clear()
            with cluster.client(tenant=tenant) as client, cluster.client() as owner:
                subscribe(client, 100)
                check(client)
                next_generation(owner)
                check(client)
                subscribe(client, 30)
                check(client)
