"""Maintenance tasks that a client waits for while the cluster dies."""

import itertools
from types import SimpleNamespace

import pytest

from pubsub_cluster.base.errors import ClusterError, ProtocolError, ReplyTimeoutError
from pubsub_cluster.client import Client
from pubsub_cluster.protocol.messages import Message, Op, error_frames, reply_frames
from tests.support.fake_cluster import SILENT, FakeCluster, Frames


@pytest.mark.parametrize("call", ["backup", "restore", "verify"])
def test_restart_during_a_task_reports_an_unknown_outcome(
    cluster: FakeCluster, client: Client, call: str
) -> None:
    def script(_: FakeCluster, message: Message) -> Frames | None:
        if message.op == Op.JOB:
            return error_frames(message.request, ProtocolError("no such job"))
        return reply_frames(message.request, {"job": 7}) if message.op == call else None

    cluster.script = script
    with pytest.raises(ClusterError, match=f"restarted during the {call}"):
        client.verify() if call == "verify" else getattr(client, call)("/a/file")


@pytest.mark.parametrize(("call", "is_patient"), [("backup", False), ("restore", True)])
def test_task_fails_soon_after_the_cluster_is_gone(
    cluster: FakeCluster, call: str, is_patient: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cluster does not answer for some seconds while it loads a restored catalogue."""
    monkeypatch.setattr("pubsub_cluster.client.operations.admin.AWAY_S_MAX", 4)
    clock = SimpleNamespace(monotonic=itertools.count().__next__)  # a second for each poll
    monkeypatch.setattr("pubsub_cluster.client.operations.admin.time", clock)

    def script(_: FakeCluster, message: Message) -> Frames | None:
        if message.op == call:
            client._session.timeout_s = 0.2  # for the later requests
        return SILENT if message.op == Op.JOB else reply_frames(message.request, {"job": 7})

    with Client(endpoint=cluster.endpoint, timeout_s=60.0) as client:
        client.hello()
        cluster.script = lambda fake, message: None if message.op == Op.HELLO else script(fake, message)
        with pytest.raises(ReplyTimeoutError):
            getattr(client, call)("/a/file")
    asked = cluster.ops().count(Op.JOB)
    assert (asked > 2) == is_patient, "a patient client polls repeatedly; another asks once or twice"
