"""A live cluster of two shards passes the vectors and agrees with the naive matcher."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pubsub_cluster import Client, Cluster
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from tests.support import strategies
from tests.support.clusters import ClusterAdapter
from tests.support.naive_answers import DECLARED, SERIAL, check_against_naive
from tests.support.scale import scaled
from tests.support.vectors import load_vectors, run_vector

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with Cluster(shards=2, injected_clock=True) as cluster, cluster.client() as found:
        yield found


@pytest.fixture(scope="module")
def declared_client() -> Iterator[Client]:
    with Cluster(shards=2, replicas=1, schema=DECLARED) as cluster, cluster.client() as found:
        yield found


@pytest.mark.parametrize("vector", load_vectors(), ids=lambda vector: vector["id"])
def test_cluster_passes_the_vectors(client: Client, vector: dict[str, Any]) -> None:
    adapter = ClusterAdapter(client, f"{next(SERIAL)}:", swap_every=3)
    try:
        run_vector(vector, adapter)
    finally:
        adapter.clean()


SETTINGS = settings(
    max_examples=scaled(25),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)


@pytest.mark.quick
@SETTINGS
@given(data=st.data())
def test_cluster_agrees_with_the_naive_matcher(client: Client, data: st.DataObject) -> None:
    expressions = data.draw(st.lists(strategies.expressions(), min_size=1, max_size=6))
    events = data.draw(st.lists(strategies.events(refusable=True), min_size=1, max_size=5))
    check_against_naive(
        client,
        EMPTY_SCHEMA,
        expressions,
        events,
        data.draw(st.integers(0, len(expressions))),
        data.draw(st.sets(st.integers(0, 1))),
    )


@SETTINGS
@given(data=st.data())
def test_cluster_agrees_with_the_naive_matcher_with_declared_domains(
    declared_client: Client, data: st.DataObject
) -> None:
    expressions = data.draw(st.lists(strategies.expressions(DECLARED), min_size=1, max_size=6))
    events = data.draw(st.lists(strategies.events(DECLARED, refusable=True), min_size=1, max_size=5))
    check_against_naive(
        declared_client,
        DECLARED,
        expressions,
        events,
        data.draw(st.integers(0, len(expressions))),
        data.draw(st.sets(st.integers(0, 1))),
    )
