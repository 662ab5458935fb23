"""`SharedIndex` against live clusters: its answers, and how it follows them."""

import json
import multiprocessing
import os
import pickle
import random
import signal
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest

from pubsub_cluster import (
    CallerError,
    Client,
    Cluster,
    ClusterError,
    Engine,
    EventError,
    LimitError,
    Limits,
    PubSubError,
    Schema,
    SharedIndex,
)
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE, tenant_key
from pubsub_cluster.coordinator.tuning.reader_reports import ReaderReports
from pubsub_cluster.coordinator.tuning.rebuild_policy import RebuildPolicy
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState
from pubsub_cluster.embedded.shared import reporter
from pubsub_cluster.embedded.shared.view import View
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.paths import REPORT_SOCKET_NAME, socket_path
from pubsub_cluster.shm.index.state import LEASE_TRUSTED_NS
from pubsub_cluster.shm.segments.owner import Owner
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS
from pubsub_cluster.workers.checks import checker
from tests.faults.catalogue_model import random_events, random_expressions
from tests.support.clusters import ClusterAdapter, _results, next_generation, wait_until
from tests.support.vectors import load_vectors, run_vector

pytestmark = pytest.mark.cluster
MATCHES_MAX = 5_000


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    limits = Limits(matches_per_batch_max=MATCHES_MAX)
    with Cluster(injected_clock=True, limits=limits, durability="normal") as found:
        yield found


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with cluster.client() as found:
        yield found
        found.unsubscribe_many([one.id for one in found.subscriptions()])


@pytest.fixture
def index(cluster: Cluster) -> Iterator[SharedIndex]:
    with SharedIndex(cluster.data_dir) as found:
        yield found


def maps_of(cluster: Cluster) -> list[str]:
    """Return this process's mappings of a cluster's segments."""
    lines = Path("/proc/self/maps").read_text().splitlines()
    return [line for line in lines if f"/pubsub-{cluster.started['cluster_id']}-" in line]


class ReaderAdapter(ClusterAdapter):
    """Changes go through the client, and events to a `SharedIndex`, both one by one and as a batch."""

    def __init__(self, client: Client, index: SharedIndex) -> None:
        super().__init__(client, "")
        self._index = index

    def publish(self, events: Sequence[Any], at: int | None) -> list[list[str] | PubSubError]:
        found = _results(self._index.match_many(list(events), at=at, ids=True, strict=False), "")
        for event, expected in zip(events, found, strict=True):
            if isinstance(expected, list):
                assert self._index.match(event, at=at) == expected
        return found


@pytest.mark.filterwarnings("ignore::pubsub_cluster.PubSubWarning")
def test_shared_index_passes_the_vectors(cluster: Cluster, client: Client) -> None:
    for vector in load_vectors():
        with SharedIndex(cluster.data_dir) as index:  # each vector has its own clock
            adapter = ReaderAdapter(client, index)
            run_vector(vector, adapter)
            adapter.clean()


@pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
def test_each_change_is_seen_at_once_across_swaps_and_compactions(client: Client, index: SharedIndex) -> None:
    draw, naive = random.Random(1), NaiveMatcher()
    expressions, events = random_expressions(draw, 100), random_events(draw, 100)
    live: set[str] = set()
    moves, generations = client.status()["epochs"]["moves"], set()
    for step in range(300):
        name, text = f"s{draw.randrange(60)}", draw.choice(expressions)
        tree = parse_text(text, naive.schema, naive.limits)
        if name not in live:
            client.subscribe(text, id=name)
            naive.subscribe(name, tree)
            live.add(name)
        elif draw.random() < 0.6:
            client.update(name, text)
            naive.update(name, tree)
        else:
            client.unsubscribe(name)
            naive.unsubscribe(name)
            live.remove(name)
        batch = draw.sample(events, 3)
        assert index.match(batch[0]) == naive.match(batch[0])
        found = index.match_many(batch, ids=True)
        assert [found.ids_of(idx) for idx in range(3)] == [naive.match(event) for event in batch]
        generations.add(found.generation)
        if step % 100 == 50:
            assert next_generation(client) <= index.match_many([]).generation
        elif step % 100 == 0:
            client.tune_now()  # this swap happens between changes
    assert len(generations) > 3 and client.status()["epochs"]["moves"] > moves


@dataclass
class Order:
    x: int


def test_input_forms_and_refusals_equal_those_of_engine(client: Client, index: SharedIndex) -> None:
    engine = Engine()
    names = ["plain", "späť ✓", "zero\0byte", *(f"{number:0200}" for number in range(400))]
    for target in (engine, client):
        target.subscribe_many(
            {"id": name, "expr": f"x > {min(place, 3)}"} for place, name in enumerate(names)
        )
    for event in ({"x": 1}, b'{"x": 2}', '{"x": 3}', bytearray(b'{"x": 9}'), Order(2), {}):
        assert index.match(event) == engine.match(event)
    for batch in ([{"x": 1}, Order(9)], b'{"x": 3}\n{"x": 0}', {"x": np.arange(4)}, []):
        found, expected = index.match_many(batch, ids=True), engine.publish(batch, ids=True)
        assert (found.ids, found.counts.tolist()) == (expected.ids, expected.counts.tolist())
        assert found.handles.tolist() == client.publish(batch).handles.tolist()
    assert index.match_many(Order(x) for x in range(3)).counts.tolist() == [0, 1, 2]
    for event in (b"{broken", [{"x": 1}]):
        with pytest.raises(EventError):
            index.match(event)
    assert list(index.match_many(b'{"x": 1}\n{broken', strict=False).refused) == [1]
    with pytest.raises(EventError) as caught:
        index.match_many(b'{"x": 1}\n{broken')
    assert list(caught.value.results.refused) == [1]
    with pytest.raises(EventError, match="one event or columns"):
        index.match_many({"x": [1, 2]})
    with pytest.raises(LimitError, match="matches"):
        index.match_many([{"x": 9}] * (MATCHES_MAX // 400 + 1))
    with pytest.raises(LimitError):
        index.match(json.dumps({"x": "y" * Limits().batch_size_bytes_max}))
    assert index.match({"x": 1}) == ["plain"]


def test_tenants_are_separate(cluster: Cluster, client: Client, index: SharedIndex) -> None:
    client.subscribe("x = 1", id="default's")
    with (
        cluster.client(tenant="acme") as acme,
        SharedIndex(cluster.data_dir, tenant="acme") as own,
        SharedIndex(cluster.data_dir, tenant="other") as other,
    ):
        acme.subscribe("x = 1", id="acme's")
        forged = {"x": 1, TENANT_ATTRIBUTE: tenant_key("acme")}
        for _ in range(2):  # in the delta, then in the layout
            for publisher, expected in ((client, ["default's"]), (acme, ["acme's"])):
                for event in ({"x": 1}, forged) * 2:  # a worker measures its work on the batch path at times
                    assert publisher.publish(event, ids=True).ids == expected
            for reader, expected in ((index, ["default's"]), (own, ["acme's"]), (other, [])):
                for event in ({"x": 1}, forged, {"x": 1, "y": [1, 2]}):
                    assert reader.match(event) == reader.match_many([event], ids=True).ids == expected
                assert reader.match({"x": 2}) == reader.match({}) == []
            next_generation(client)
        acme.unsubscribe("acme's")


def test_a_tenants_few_matches_among_many_are_in_order(cluster: Cluster, client: Client) -> None:
    client.subscribe_many([{"expr": "x >= 0"}] * 40)
    with cluster.client(tenant="acme") as acme, SharedIndex(cluster.data_dir, tenant="acme") as reader:
        ids = [f"s{number}" for number in range(4)]
        acme.subscribe_many({"id": name, "expr": "x = 1"} for name in ids)
        acme.update("s0", "x >= 1")  # a later row with the first handle
        assert reader.match({"x": 1}) == acme.publish({"x": 1}, ids=True).ids == ids
        acme.unsubscribe_many(ids)


def test_another_tenants_check_cannot_refuse_an_event(
    cluster: Cluster, client: Client, index: SharedIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checker, "STEPS_MAX", 100)
    monkeypatch.setattr(checker, "SLICE_STEPS", 20)
    client.subscribe("ALL a (@ > 0)")
    event = {"a": [1] * 100}
    with SharedIndex(cluster.data_dir, tenant="acme") as other:
        assert other.match(event) == []
    with pytest.raises(LimitError, match="too many steps"):
        index.match(event)


def test_threads_share_an_index_while_it_changes(client: Client, index: SharedIndex) -> None:
    client.subscribe_many({"id": f"s{number}", "expr": f"x = {number}"} for number in range(4))
    done = threading.Event()

    def read(number: int) -> None:
        while not done.is_set():
            assert index.match({"x": number}) == [f"s{number}"]
            assert index.match_many([{"x": number}] * 2, ids=True).ids == [f"s{number}"] * 2

    with ThreadPoolExecutor(4) as pool:
        readers = [pool.submit(read, number) for number in range(4)]
        try:
            for number in range(4):
                client.update(f"s{number}", f"x IN ({number}, -1)")
            next_generation(client)
        finally:
            done.set()
        for reader in readers:
            reader.result()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_reader_follows_changes_and_may_be_frozen_or_killed(
    cluster: Cluster, client: Client, index: SharedIndex
) -> None:
    ours, theirs = multiprocessing.Pipe()

    def serve() -> None:
        theirs.send(maps_of(cluster))
        while True:
            theirs.send(index.match(theirs.recv()))

    child = multiprocessing.get_context("fork").Process(target=serve)
    child.start()
    theirs.close()
    try:
        assert ours.recv() == []
        client.subscribe("x = 1", id="a")
        ours.send({"x": 1})
        assert ours.recv() == ["a"]
        os.kill(child.pid, signal.SIGSTOP)
        client.update("a", "x = 2")
        next_generation(client)
        os.kill(child.pid, signal.SIGCONT)
        ours.send({"x": 2})
        assert ours.recv() == ["a"]
    finally:
        child.kill()
        child.join()
    next_generation(client)
    assert index.match({"x": 2}) == pickle.loads(pickle.dumps(index)).match({"x": 2}) == ["a"]


def test_mappings_are_read_only_and_an_idle_reader_releases_old_ones(
    cluster: Cluster, client: Client
) -> None:
    client.subscribe("x = 1", id="a")
    generation = next_generation(client)
    index = SharedIndex(cluster.data_dir)
    assert {line.split()[1] for line in maps_of(cluster)} == {"r--s"}
    next_generation(client)
    wait_until(lambda: f"layout-{generation}" not in "".join(maps_of(cluster)), "the old layout is unmapped")
    assert index.match({"x": 1}) == ["a"]
    index.close()
    with pytest.raises(CallerError, match="closed"):
        index.match({"x": 1})


def test_a_segment_replaced_during_mapping_and_an_interrupt_are_survived(
    client: Client, index: SharedIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    def late(*arguments: Any) -> View:
        monkeypatch.undo()
        next_generation(client)
        return View(*arguments)

    def interrupted(view: View, *_: Any) -> None:
        del view._single
        raise KeyboardInterrupt

    client.subscribe("x = 1", id="a")
    next_generation(client)
    monkeypatch.setattr("pubsub_cluster.embedded.shared.follower.View", late)
    assert index.match({"x": 1}) == ["a"]
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(View, "match_document", interrupted)
        index.match({"x": 1})
    assert index.match({"x": 1}) == ["a"]


def test_a_drift_in_a_readers_events_is_noticed(
    client: Client, index: SharedIndex, tmp_data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reports go to a second policy, whose time the test controls."""
    client.subscribe_many({"expr": f"drift = 1 AND y != {number}"} for number in range(2_000))
    next_generation(client)
    policy = RebuildPolicy(0.0, sample_count=100)
    tuner = TunerState(Owner("test", 1, 1), policy, ready=True)
    tuner.summary = {"constants": DEFAULT_CONSTANTS._asdict(), "expected_cost_per_event": 0}
    monkeypatch.setattr(reporter, "socket_path", lambda *_: tmp_data_dir / "reports")
    monkeypatch.setattr(reporter, "INTERVAL_NS", 0)
    monkeypatch.setattr(reporter, "COUNT_INTERVAL_NS", 0)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as inbox:
        inbox.bind(str(tmp_data_dir / "reports"))
        reports = ReaderReports(Mock(report_socket=inbox), Mock(), tuner, Mock())
        for second, value in enumerate([0, 0, 0, 0, 1, 1, 1], start=1):
            assert not policy.drift.needs_samples
            tuner.summary["generation"] = index.match_many([{"drift": value, "y": 0}]).generation
            reports.tick(second)
            tuner.has_reports = False
    assert policy.drift.needs_samples


def test_bad_arguments_are_refused(cluster: Cluster, tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match="no coordinator is running"):
        SharedIndex(tmp_path)
    with pytest.raises(ClusterError, match="No such file") as raised:
        SharedIndex(tmp_path / "mistyped")
    assert "start --data" not in str(raised.value)  # a new, empty cluster would match nothing
    with pytest.raises(CallerError, match="invalid tenant"):
        SharedIndex(cluster.data_dir, tenant="a/b")
    for wrong in (cluster, "tcp://127.0.0.1:1"):
        with pytest.raises(CallerError, match="data directory"):
            SharedIndex(wrong)


def test_an_injected_clock_is_the_later_of_the_clusters_and_the_readers(
    client: Client, index: SharedIndex
) -> None:
    start = 1 << 60  # this test is the last to use the cluster: its clock cannot go back
    client.subscribe("x = 1", id="a", valid_from=start, valid_until=start + 10)
    assert index.match({"x": 1}) == []
    client.publish([{}], at=start)
    assert index.match({"x": 1}) == index.match({"x": 1}, at=0) == ["a"]
    assert index.match({"x": 1}, at=start + 10) == index.match({"x": 1}) == []
    assert client.publish([{"x": 1}], ids=True).ids == ["a"]


def test_reader_follows_sampling_schema_extensions_restores_and_restarts(tmp_data_dir: Path) -> None:
    """One test, because each start of a cluster takes seconds."""
    schema = Schema.from_json(
        {
            "attributes": [{"name": "x", "domain": "integer"}],
            "types": [{"name": "order", "attributes": [{"name": "x"}]}],
        }
    )
    order = {"event_type": "order", "x": 1}
    with Cluster(tmp_data_dir / "data", schema=schema) as cluster, cluster.client() as client:
        index = SharedIndex(cluster.data_dir)
        client.subscribe("x = 1", id="a")
        client.subscribe("x = 1", id="over", valid_until=time.time_ns() // 1_000)
        assert index.match(order) == ["a"]
        with pytest.raises(CallerError, match="system's clock"):
            index.match(order, at=1)

        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            bad_events = tuner_wire.ReaderReport(0, 0, 0, ({"format": "json"}, [b""]))
            for report in (b"not a report", tuner_wire.encode((bad_events, None))):
                sender.sendto(report, str(socket_path(cluster.data_dir, REPORT_SOCKET_NAME)))

        def is_sampled() -> bool:
            index.match_many([order] * 100)
            return bool(client.status()["tuner"]["sampled_events"] > 100)

        wait_until(is_sampled, "the tuner has the reader's events")
        counters = client.status()["counters"]
        assert counters["events_matched"] == counters["tuner_restarts"] == 0

        with pytest.raises(EventError):
            index.match({**order, "y": 1})
        client.schema_add_attribute("y", "integer")
        client.schema_extend_type("order", "y")
        assert index.match({**order, "y": 1}) == ["a"]

        client.backup(tmp_data_dir / "backup", full=False)
        client.subscribe("x = 1", id="b")
        assert index.match(order) == ["a", "b"]
        client.restore(tmp_data_dir / "backup")
        assert index.match(order) == ["a"]

        cluster.kill()
        time.sleep(LEASE_TRUSTED_NS / 1e9)
        for call in (index.match, index.match_many, lambda _: SharedIndex(cluster.data_dir)):
            with pytest.raises(ClusterError, match="the coordinator has ended"):
                call(order)
        cluster.start()
        client.subscribe("x = 1", id="c")
        assert index.match(order) == ["a", "c"]
    with pytest.raises(ClusterError, match="no coordinator is running"):
        index.match(order)
