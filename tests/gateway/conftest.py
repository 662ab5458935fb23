"""One cluster with a gateway for the HTTP tests."""

from __future__ import annotations

from collections.abc import Iterator

import httpx
import pytest

from pubsub_cluster import Cluster
from tests.support.gateways import ORIGIN, tenant_client


@pytest.fixture(scope="module")
def served() -> Iterator[Cluster]:
    with Cluster(http="127.0.0.1:0", pin=False, cors_allow=[ORIGIN], webhook_allow=["127.0.0.1"]) as cluster:
        yield cluster


@pytest.fixture
def http(served: Cluster) -> Iterator[httpx.Client]:
    """A client with all roles in a tenant of its own."""
    with tenant_client(served) as client:
        yield client
