"""What keeps the webhook ids of different notifications apart is stored with them."""

import shutil

import msgspec
import pytest

from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.protocol.queues import Receive, Webhook
from tests.support.outbox_driver import OutboxDriver

OWNERS = tuple(f"u{number}" for number in range(100))


def keys(driver, count):
    """Lease notifications, and return the sequence and nonce of each."""
    queue = driver.service.outbox.queues.named("default", "q")
    for _ in range(100):  # a receive is empty while the disk is being read
        driver.service.consumers.receive(queue, b"c", "r", Receive(max=count, lease_s=1e6), driver._now_s)
        driver.until(lambda: driver._leases)
        reply = driver._leases.pop()
        if (header := reply.header)["sequences"]:
            assert {len(block) for block in msgspec.msgpack.decode(reply.buffers[0])} == {7}
            return list(zip(header["sequences"], header["nonces"], strict=True))
    raise AssertionError("nothing was received")


def as_released(encode):
    return lambda one: encode(msgspec.structs.astuple(one.whole())[:7] if isinstance(one, Chunk) else one)


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("count", [1, 100])  # a few rows are read without decoding their whole chunk
def test_a_stored_notification_keeps_its_nonce_and_a_new_one_gets_another(
    tmp_path, monkeypatch, is_released, count
):
    data, copy = tmp_path / "data", tmp_path / "copy"
    data.mkdir()
    with monkeypatch.context() as patch, OutboxDriver(data) as driver:
        if is_released:
            patch.setattr(outbox_format, "encode", as_released(outbox_format.encode))
        driver.create_queue("q", owners=(*OWNERS, "ann"), webhook=Webhook("https://example.com/"))
        driver.publish("stored", [1], OWNERS)
        stored = [(sequence, 0 if is_released else nonce) for sequence, nonce in keys(driver, count)]
    shutil.copytree(data, copy)
    new = []
    for folder in (data, copy):
        with OutboxDriver(folder) as driver:
            assert keys(driver, count) == stored
            driver.publish("new", [2], ("ann",))  # the same batch id, time and sequence in both
            new.append(keys(driver, 200)[-1])
    assert new[0][0] == new[1][0] == 101
    assert len({0, new[0][1], new[1][1]}) == 3
