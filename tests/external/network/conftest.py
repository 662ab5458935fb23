"""Runs the selected tests of this folder side by side on one cluster, since they mostly wait.

The first test's set-up runs them all and removes the network; each then reports its own outcome. So a test
here takes `site` and its parameters, but no other fixture.
"""

import contextlib
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.external.network.hosts import Network, what_is_missing
from tests.external.network.sites import Site, start_cluster

TESTS_AT_ONCE = 8  # more would keep two cores so busy that calls time out
FOLDER = Path(__file__).parent


def _is_skipped(item):
    return any(mark.args[0] for mark in item.iter_markers("skipif"))


@pytest.fixture(scope="session")
def outcomes(request):
    if reason := what_is_missing():
        pytest.skip(reason)
    items = [item for item in request.session.items if item.path.parent == FOLDER and not _is_skipped(item)]
    with (
        tempfile.TemporaryDirectory(prefix="psc-", dir="/tmp") as folder,  # short enough for socket files
        contextlib.closing(Network(Path(folder) / "network")) as network,
        network.host() as server,
    ):
        data_dir = Path(folder) / "data"
        start_cluster(server, data_dir)

        def run(item):
            parameters = item.callspec.params if hasattr(item, "callspec") else {}
            with Site(network, server.address, data_dir) as site:
                item.function(site, **parameters)

        pool = ThreadPoolExecutor(TESTS_AT_ONCE)
        try:
            futures = {item: pool.submit(run, item) for item in items}
            pool.shutdown()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)  # after an interrupt or the timeout
    return futures


@pytest.fixture
def site(request, outcomes):
    """Stand in for the `Site` that the test has already run with."""
    return outcomes[request.node]


def pytest_pyfunc_call(pyfuncitem):
    pyfuncitem.funcargs["site"].result()
    return True
