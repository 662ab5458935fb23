"""A request is carried out or refused. It does not time out for its size."""

import pytest

from pubsub_cluster import CallerError, Cluster, LimitError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.protocol.messages import Op

pytestmark = pytest.mark.cluster
LONG = "x" * 5_000_000


def owners(count):
    return [f"alerts/daily/customer-{n:08}@mail.example.com" for n in range(count)]


@pytest.fixture(scope="module")
def client():
    with Cluster(pin=False) as cluster, cluster.client(timeout_s=20) as client:
        yield client


CALLS = {
    "describe": lambda client: client.describe(LONG),
    "unsubscribe": lambda client: client.unsubscribe(LONG),
    "erase_owner": lambda client: client.erase_owner(LONG),
    "batch_id": lambda client: client.publish({"a": 1}, batch_id=LONG),
    "sequences": lambda client: client.queue_replay("q", range(1_000_000)),
    "owners": lambda client: client.queue_put("q", owners=owners(150_000)),
    "one owner": lambda client: client.queue_put("q", owners=[LONG]),
    "apply": lambda client: client.apply("s", [], queues={"q": {"owners": owners(150_000)}}),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_request_that_is_too_large_is_not_sent(client, call):
    with pytest.raises(LimitError):
        call(client)
    assert len(client.publish({"a": 1})) == 1 and client._session.connection.reconnect_count == 0


def test_a_queue_takes_as_many_owners_as_its_limit_allows(tmp_data_dir):
    names = owners(100_000)
    with Cluster(data_dir=tmp_data_dir, pin=False) as cluster, cluster.client(timeout_s=20) as client:
        client.queue_put("all", owners=names)
        rule = {"id": "r", "expr": "a = 1", "owner": names[-1]}
        assert not client.apply("s", [rule], queues={"all": {"owners": names}}).queues
    with Cluster(data_dir=tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        assert list(client.queue_get("all")["owners"]) == names
        client.publish({"a": 1})
        assert [item.owner for item in client.queue_receive("all", wait_s=20)] == names[-1:]


@pytest.mark.parametrize(
    "buffer", [b"[", b"[1]", b'["\xff"]', b"[]", b'[""]', b"[" + b'"a",' * 100_000 + b'"b"]'], ids=range(6)
)
def test_bad_buffers_of_owners_are_refused(client, buffer):
    fields = {"action": "put", "name": "bad", "settings": {"owners": []}}
    with pytest.raises(CallerError):
        run(client._session.ask(Op.QUEUE, fields, [buffer]))
