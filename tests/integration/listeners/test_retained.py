"""Retained events in a live cluster: the vectors, ordering and the retainer's death."""

import json
import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.cli.main import cli
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.retained_vectors import VECTORS, run_retained

END = 1_000_000
pytestmark = pytest.mark.cluster


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """One for each test, because its clock never goes back."""
    with Cluster(injected_clock=True) as running:
        yield running


class Live:
    """Adapts a client to `run_retained`; its clock keeps advancing across vectors."""

    def __init__(self, client: Client, start: int) -> None:
        self._client, self._start = client, start
        self._live: set[str] = set()

    def publish(self, events: list[Any], at: int, valid_until: int | None) -> list[Any]:
        end = None if valid_until is None else self._start + valid_until
        matches = self._client.publish(events, ids=True, at=self._start + at, valid_until=end, strict=False)
        return [
            matches.refused[number] if number in matches.refused else sorted(matches.ids_of(number))
            for number in range(len(events))
        ]

    def subscribe(self, step: dict[str, Any]) -> list[int]:
        window = {name: self._start + step[name] for name in ("valid_from", "valid_until") if name in step}
        made = self._client.subscribe(step["expr"], id=step["id"], **window)
        self._live.add(step["id"])
        assert made.retained.count == len(made.retained.events)
        return [retained["event"]["n"] for retained in made.retained.events]

    def update(self, step: dict[str, Any]) -> None:
        assert self._client.update(step["id"], step["expr"]).retained.count == 0

    def unsubscribe(self, step: dict[str, Any]) -> None:
        self._client.unsubscribe(step["id"])
        self._live.discard(step["id"])

    def clean(self) -> None:
        self._client.unsubscribe_many(self._live)


def test_cluster_passes_the_retained_vectors(cluster: Cluster) -> None:
    with cluster.client() as client:
        for number, vector in enumerate(VECTORS):
            live = Live(client, 10_000 * number)
            run_retained(vector, live)
            live.clean()


def test_subscription_gets_the_count_and_newest_retained_events(cluster: Cluster) -> None:
    with cluster.client(publisher="ann") as client:
        client.publish(
            [{"k": 1}, {"k": b"bytes"}, {"k": 2}],
            at=END,
            batch_id="b1",
            valid_until=END + 50,
            strict=False,
        )
        client.publish({"k": np.array([3, 4])}, batch_id="b2", valid_until=END + 60)
        made = client.subscribe("k > 0", id="k", retained=2)
        assert made.retained.count == 4
        assert [retained["event"] for retained in made.retained.events] == [{"k": 3}, {"k": 4}]
        retained = made.retained.events[0]
        assert (retained["publisher"], retained["batch_id"], retained["event_index"]) == ("ann", "b2", 0)
        assert (retained["accepted_at"], retained["valid_until"]) == (END, END + 60)
        first, none = client.subscribe_many([{"expr": "k = 2"}, {"expr": "k = 7"}])
        assert first.retained.events[0]["event_index"] == 2  # type: ignore[union-attr]
        assert none.retained.count == 0  # type: ignore[union-attr]
        assert client.subscribe("k > 0", id="blind", retained=0).retained.count == 0
        with pytest.raises(PubSubError, match="retained"):
            client.subscribe("k > 0", id="greedy", retained=1_001)
        with pytest.raises(PubSubError, match="valid_until"):
            client.publish([{}], valid_until=1.5)  # type: ignore[arg-type]


def test_retainer_death_loses_events_but_blocks_no_request(cluster: Cluster) -> None:
    with cluster.client() as client:
        client.publish([{"d": 1}], valid_until=2 * END)
        wait_until(lambda: client.status()["retained"]["events"] > 0, "the event is retained")
        before = client.status()["retained"]
        os.kill(before["pid"], signal.SIGSTOP)  # requests wait for the new retainer
        subscriptions = client.status()["subscriptions"]
        with cluster.client() as other, ThreadPoolExecutor(1) as thread:
            waiting = thread.submit(other.subscribe, "d = 1", id="d1")
            try:
                wait_until(lambda: client.status()["subscriptions"] > subscriptions, "it is made")
                client.subscribe("d = 3", id="d3", retained=0)
                assert client.publish([{"d": 1}], ids=True).ids_of(0) == ["d1"]
                assert not waiting.done()
            finally:
                os.kill(before["pid"], signal.SIGKILL)
            retained = waiting.result(WAIT_S_MAX).retained
        assert retained.count is None and "died" in str(retained.error)
        assert client.status()["retained"]["lost"] >= before["events"]
        client.publish([{"d": 2}], valid_until=2 * END)
        assert [t["event"] for t in client.subscribe("d > 0", id="d").retained.events] == [{"d": 2}]


def test_commands_show_retained_events(cluster: Cluster) -> None:
    data = ["--data", str(cluster.data_dir)]
    until = ["--valid-until", "2100-01-01T00:00:00Z"]
    done = CliRunner().invoke(cli, ["publish", "-", *until, *data], input='{"c": "tea"}\n{"c": "no"}\n')
    assert done.exit_code == 0, done.output
    done = CliRunner().invoke(cli, ["subscribe", 'c = "tea"', "--id", "c1", *data])
    assert '{"c":"tea"}' in done.output and "1 retained event" in done.output
    done = CliRunner().invoke(cli, ["subscribe", 'c = "tea"', "--id", "c2", "--json", *data])
    retained = json.loads(done.stdout)["retained"]
    assert (retained["count"], retained["events"][0]["event"]) == (1, {"c": "tea"})
    done = CliRunner().invoke(
        cli, ["subscribe", 'c = "tea"', "--id", "c3", "--retained", "0", "--json", *data]
    )
    assert "retained" not in json.loads(done.stdout)
