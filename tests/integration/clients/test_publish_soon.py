"""`publish_soon` and `send` in a live cluster, with answers in separate and in shared messages."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from pubsub_cluster import Cluster, Pending
from pubsub_cluster.base.errors import CallerError, LimitError, PubSubError, ReplyTimeoutError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client import session
from tests.support.clusters import stopped, wait_until

pytestmark = pytest.mark.cluster
EVENTS = 24
MATCHES_MAX = 60


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("soon")
    folder.chmod(0o700)
    with Cluster(folder, limits=Limits(matches_per_batch_max=MATCHES_MAX)) as found, found.client() as client:
        client.subscribe_many([{"id": f"n{i}", "expr": f"x = {i}"} for i in range(EVENTS)])
        client.subscribe_many([{"id": f"m{i}", "expr": "y = 1"} for i in range(MATCHES_MAX - 10)])
        yield found


def accepted(cluster: Cluster) -> int:
    with cluster.client() as client:
        return int(client.status()["counters"]["batches_accepted"])


@pytest.mark.parametrize("ids", [True, False])
def test_each_publication_gets_its_own_answer(cluster: Cluster, ids: bool) -> None:
    completed: list[Pending] = []
    with cluster.client() as client:
        handles = [client.publish([{"x": i}])[0].tolist() for i in range(EVENTS)]
        before = accepted(cluster)
        with stopped(cluster):  # so that they are coalesced and answered in one message
            sent = [
                client.publish_soon([{"x": i}], ids=ids, on_answer=completed.append) for i in range(EVENTS)
            ]
            wait_until(lambda: accepted(cluster) - before == EVENTS, "they are accepted")
            assert client.receive() == 0 and not completed
        while len(completed) < EVENTS:
            assert client.receive(60.0)
        assert sorted(map(id, completed)) == sorted(map(id, sent))
        assert [pending.result()[0].tolist() for pending in sent] == handles
        if ids:
            assert [pending.result().ids_of(0) for pending in sent] == [[f"n{i}"] for i in range(EVENTS)]
        counted = [client.publish_soon([{"x": i}], answer="counts") for i in range(EVENTS)]
        assert [pending.result().match_count for pending in counted] == [1] * EVENTS


def test_refusal_affects_only_its_publication(cluster: Cluster) -> None:
    with cluster.client() as client:
        with stopped(cluster):
            batches = [[{"x": i}] for i in range(EVENTS)]
            batches[3] = [{"y": 1}] * 3
            sent = [client.publish_soon(batch) for batch in batches]
            broken = client.publish_soon(b'{"x": 3}\n{"x": ')
        for number, pending in enumerate(sent):
            if number == 3:
                with pytest.raises(LimitError, match="too many"):
                    pending.result()
            else:
                assert pending.result().match_count == 1
        matches = broken.result(strict=False)
        assert sorted(matches.refused) == [1] and matches.match_count == 1


def test_late_answer_after_a_timeout_is_ignored(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.hello()
        client._session.timeout_s = 0.5
        with stopped(cluster):
            sent = [client.publish_soon([{"x": i}]) for i in range(4)]
            for pending in sent:
                with pytest.raises(ReplyTimeoutError):
                    pending.result()
        with cluster.client() as patient:
            assert patient.publish([{"x": 5}]).match_count == 1
        wait_until(lambda: client.receive(0.05) == 0, "the late answers are in")
        with cluster.client() as after:
            assert after.publish_soon([{"x": 6}]).result().match_count == 1


def test_closing_gives_up_on_a_stopped_cluster(cluster: Cluster) -> None:
    completed: list[Pending] = []
    with stopped(cluster):
        with pytest.raises(CallerError, match=r"^4 of"), cluster.client() as client:
            sent = [client.publish_soon([{"x": i}], on_answer=completed.append) for i in range(4)]
            client._session.timeout_s = 0.1
        assert completed == sent
        for pending in sent:
            with pytest.raises(PubSubError, match="closed"):
                pending.result()
    with cluster.client() as client:
        assert client.publish([{"x": 1}]).match_count == 1


def test_pending_publications_survive_a_restart(tmp_data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "SILENCE_S", 0.2)
    with Cluster(tmp_data_dir) as cluster, cluster.client() as client:
        client.subscribe_many([{"id": f"n{i}", "expr": f"x = {i}"} for i in range(EVENTS)])
        with stopped(cluster):
            sent = [client.publish_soon([{"x": i}], ids=True) for i in range(EVENTS)]
            cluster.kill()
        cluster.start()
        assert [pending.result().ids_of(0) for pending in sent] == [[f"n{i}"] for i in range(EVENTS)]


def test_sent_events_are_delivered_in_order_around_bad_ones(cluster: Cluster) -> None:
    failed: list[str] = []
    with cluster.client(timeout_s=60.0, on_send_error=lambda _, error: failed.append(error.code)) as client:
        client.subscribe("sent >= 0", owner="ann")
        client.subscribe_many([{"expr": "z = 1"}] * (MATCHES_MAX + 1))
        bad = {20: {"z": 1}, 90: {"sent": b"bytes"}, 91: b'{"sent": 1}\n{"sent": 2}', 150: b'{"sent": '}
        with (
            client.listen("ann", timeout_s=60.0) as live,
            client.listen("ann", durable="d", timeout_s=60.0) as stored,
        ):
            for number in range(200):
                client.send(bad.get(number, {"sent": number}))
            client.flush()
            assert failed == ["limit", "bad_event", "bad_event", "bad_event"]
            good = [number for number in range(200) if number not in bad]
            for listener in (live, stored):
                assert [one.event["sent"] for one in islice(listener, len(good))] == good


def test_send_follows_a_tenants_quota(cluster: Cluster) -> None:
    with cluster.client() as owner:
        owner.quota("small", event_rate=100)
    with cluster.client(tenant="small", wait_for_quota=True) as client:
        client.subscribe("x >= 0", owner="ann")
        with client.listen("ann", timeout_s=60.0) as listener:
            for number in range(150):
                client.send({"x": number})
            client.flush()
            assert [one.event["x"] for one in islice(listener, 150)] == list(range(150))
