"""One `Client` in several threads and across a fork."""

import multiprocessing
import queue
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client import session
from pubsub_cluster.client.operations.calls import endpoint_of

pytestmark = pytest.mark.cluster
WAIT_S = 60


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(shards=1) as found, found.client() as client:
        client.subscribe_many([{"id": str(x), "expr": f"x = {x}", "owner": "all"} for x in range(4)])
        yield found


@pytest.fixture(autouse=True)
def no_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep timers from hiding a lost wake-up."""
    monkeypatch.setattr(session, "HEARTBEAT_S", 600.0)
    monkeypatch.setattr(session, "SILENCE_S", 600.0)


def matched(client: Client, x: int) -> list[str]:
    return client.publish([{"x": x}], ids=True).ids


def test_threads_publish_while_another_listens(cluster: Cluster) -> None:
    with ThreadPoolExecutor(5) as pool, cluster.client() as client:
        inbox = client.listen("all")
        received = pool.submit(lambda: sorted(next(inbox).event["x"] for _ in range(400)))
        values = list(range(4)) * 100
        assert list(pool.map(matched, [client] * 400, values, timeout=WAIT_S)) == [[str(x)] for x in values]
        assert received.result(WAIT_S) == sorted(values)
        rest = pool.submit(list, inbox)
        client.ping()
        client.close()
        assert rest.result(WAIT_S) == []


def test_a_blocked_iterator_or_callback_holds_up_no_thread(cluster: Cluster) -> None:
    source: queue.Queue[Any] = queue.Queue()
    blocked = threading.Event()

    def block(*_: object) -> Any:
        blocked.set()
        return source.get(timeout=WAIT_S)

    with ThreadPoolExecutor(1) as pool, cluster.client() as client:
        for call in (
            lambda: list(client.publish_stream(iter(block, None))),
            lambda: client.publish_soon([{}], on_answer=block).result(),
        ):
            running = pool.submit(call)
            assert blocked.wait(WAIT_S)
            assert matched(client, 1) == ["1"]
            blocked.clear()
            source.put(None)
            running.result(WAIT_S)


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_a_forked_child_gets_its_own_connection(cluster: Cluster) -> None:
    def child() -> None:
        assert matched(client, 2) == ["2"]
        assert client.publisher != publisher
        with pytest.raises(CallerError, match="fork"):
            next(inbox)
        client.close()

    with ThreadPoolExecutor(1) as pool, cluster.client() as client:
        inbox, publisher = client.listen("all"), client.publisher
        process = multiprocessing.get_context("fork").Process(target=child)
        pool.submit(client._session.__enter__).result()  # the child inherits a held lock
        process.start()
        pool.submit(client._session.__exit__).result()
        process.join(WAIT_S)
        process.kill()
        assert process.exitcode == 0
        assert matched(client, 3) == ["3"]
        assert [next(inbox).event["x"] for _ in range(2)] == [2, 3]


def test_the_first_argument_may_be_an_endpoint(cluster: Cluster) -> None:
    assert endpoint_of("tcp://127.0.0.1:5555", None) == "tcp://127.0.0.1:5555"
    with Client(cluster.started["endpoint"], timeout_s=WAIT_S) as client:
        assert matched(client, 0) == ["0"]
