"""Clusters with a gateway for the HTTP tests."""

from collections.abc import Iterator

import httpx
import pytest

from pubsub_cluster import Cluster
from tests.support.gateways import ORIGIN, tenant_client


def _cluster() -> Cluster:
    return Cluster(http="127.0.0.1:0", pin=False, cors_allow=[ORIGIN], webhook_allow=["127.0.0.1"])


@pytest.fixture(scope="package")
def shared_gateway() -> Iterator[Cluster]:
    with _cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def served(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """The module's cluster. Modules of the xdist group "gateway" share one, and keep to new tenants."""
    if any(mark.args == ("gateway",) for mark in request.node.iter_markers("xdist_group")):
        yield request.getfixturevalue("shared_gateway")
    else:
        with _cluster() as cluster:
            yield cluster


@pytest.fixture
def http(served: Cluster) -> Iterator[httpx.Client]:
    """A client with all roles in a tenant of its own."""
    with tenant_client(served) as client:
        yield client
