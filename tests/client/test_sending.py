"""`send` and `flush`: every event is published once and in order, or reported."""

import asyncio
import gc
import itertools
import sys
import threading
import time
import warnings
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import Any

import msgspec
import numpy as np
import pytest

from pubsub_cluster import UnconfirmedEventWarning
from pubsub_cluster.base.errors import (
    BusyError,
    EventError,
    LimitError,
    PoisonBatchError,
    PubSubError,
    QuotaError,
    ReplyTimeoutError,
)
from pubsub_cluster.client import AsyncClient, Client, sending, session, shared_session
from pubsub_cluster.client.shared_session import SharedSession
from pubsub_cluster.protocol.messages import Message, Op, error_frames, reply_frames
from tests.support.clusters import wait_until
from tests.support.fake_cluster import SILENT, FakeCluster, Frames


def events_of(message: Message) -> list[dict[str, Any]]:
    batch, data = message.header["batch"], b"".join(map(bytes, message.buffers))
    start = 8 * (batch["event_count"] + 1)
    decode = msgspec.json.decode if batch["format"] == "json" else msgspec.msgpack.decode
    offsets = np.frombuffer(data[:start], "<i8") + start
    return [decode(data[first:stop]) for first, stop in pairwise(offsets.tolist())]


class Recorder:
    """Records the accepted batches. An event's ``bad`` says how to refuse it, and `is_open` delays all."""

    def __init__(self, busy_share: float = 0.0) -> None:
        self.batches: list[list[int]] = []
        self.is_open = threading.Event()
        self.is_open.set()
        self._draw, self._busy_share = Random(1), busy_share

    @property
    def numbers(self) -> list[int]:
        return [number for batch in self.batches for number in batch]

    def __call__(self, _: FakeCluster, message: Message) -> Frames | None:
        if message.op != Op.PUBLISH:
            return None
        if not self.is_open.is_set() or self._draw.random() < self._busy_share:
            return error_frames(message.request, BusyError("busy", retry_after_s=0.002))
        events = events_of(message)
        for name, kind in (("limit", LimitError), ("poison", PoisonBatchError)):
            if any(event.get("bad") == name for event in events):
                return error_frames(message.request, kind(name))
        self.batches.append([event["n"] for event in events if "bad" not in event])
        refused = {
            str(idx): EventError("bad").to_dict() for idx, event in enumerate(events) if "bad" in event
        }
        fields = {"event_count": len(events), "generation": 1, "version": 1, "match_count": 0}
        return reply_frames(message.request, {**fields, "refused": refused})


@pytest.fixture
def recorder(cluster: FakeCluster) -> Recorder:
    cluster.script = made = Recorder()
    return made


@pytest.fixture
def lingering(tmp_data_dir: Path) -> Iterator[Client]:
    with Client(tmp_data_dir, timeout_s=60.0, linger=True) as made:
        yield made


def test_events_are_copied_and_leave_without_a_further_call(recorder: Recorder, client: Client) -> None:
    recorder.is_open.clear()
    event = {"n": 0}
    for event["n"] in range(100):
        client.send(event)
    recorder.is_open.set()
    wait_until(lambda: len(recorder.numbers) == 100, "all events have arrived")
    assert recorder.numbers == list(range(100)) and len(recorder.batches) <= 2


@pytest.mark.parametrize("idle_s", [0.002, 600.0])
@pytest.mark.parametrize("beat", [None, [0.001, 0.003]])
def test_events_leave_without_a_further_call_after_any_pause(cluster, lingering, monkeypatch, idle_s, beat):
    """A pause lets the client's thread read the reply, rest or end before the next event."""
    recorder, draw = Recorder(), Random(1)

    def script(fake, message):
        frames = recorder(fake, message)
        given = {"beat": beat if draw.random() < 0.5 else None}
        return frames and reply_frames(message.request, msgspec.json.decode(frames[1]) | given)

    cluster.script = script
    monkeypatch.setattr(shared_session, "READER_IDLE_S", idle_s)
    for number, pause_s in enumerate(Random(2).choices([0, 0.001, 0.01], k=60)):
        lingering.send({"n": number})
        time.sleep(pause_s)
    wait_until(lambda: not lingering._session.outgoing.is_busy, "all events are confirmed")
    assert recorder.numbers == list(range(60))


def test_the_event_loop_sends_without_a_further_call(recorder: Recorder, tmp_data_dir: Path) -> None:
    async def main() -> None:
        async with AsyncClient(tmp_data_dir, timeout_s=60.0) as client, asyncio.timeout(60.0):
            for number in range(100):
                await client.send({"n": number})
            while len(recorder.numbers) < 100:
                await asyncio.sleep(0.005)

    asyncio.run(main())
    assert recorder.batches == [[0], list(range(1, 100))]


@dataclass
class Model:
    n: int


def drawn_events(seed: int) -> tuple[list[Any], list[int]]:
    """Return events in all forms, and the numbers of the good ones."""
    draw, events, good = Random(seed), list[Any](), []
    for number in range(600):
        if draw.random() < 0.03:
            bad = draw.choice(["event", "limit", "poison", object(), "x" * 5_000])
            events.append({"n": number, "bad": bad})
        else:
            forms = [{"n": number}, Model(number), f'{{"n": {number}}}', {"n": number, "pad": "x" * 900}]
            events.append(draw.choices(forms, [30, 3, 1, 3])[0])
            good.append(number)
    return events, good


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_async", [False, True])
def test_each_event_is_published_in_order_or_reported(
    cluster: FakeCluster, tmp_data_dir: Path, monkeypatch: pytest.MonkeyPatch, seed: int, is_async: bool
) -> None:
    monkeypatch.setattr(sending, "WAITING_EVENTS_MAX", 50)
    cluster.limits.update(batch_size_bytes_max=4_000, events_per_batch_max=30)
    cluster.script = recorder = Recorder(busy_share=0.1)
    events, good = drawn_events(seed)
    failed: list[int] = []
    options: dict[str, Any] = {"timeout_s": 60.0, "on_send_error": lambda one, _: failed.append(one["n"])}

    def check() -> None:
        assert recorder.numbers == good
        assert sorted(failed + good) == list(range(len(events)))

    async def main() -> None:
        async with AsyncClient(tmp_data_dir, **options) as client:
            for event in events:
                await client.send(event)
            await client.flush()
            check()

    if is_async:
        asyncio.run(main())
        return
    with Client(tmp_data_dir, **options) as client:
        for event in events:
            client.send(event)
        client.flush()
        check()


def test_without_a_callback_the_next_call_raises(recorder: Recorder, client: Client) -> None:
    recorder.is_open.clear()
    for event in ({"n": 0}, {"n": 1, "bad": "event"}, {"n": 2, "bad": "event"}):
        client.send(event)
    recorder.is_open.set()
    wait_until(lambda: not client._session.outgoing.is_busy, "the replies are read")
    with pytest.raises(EventError) as raised:
        client.send({"n": 3})
    assert raised.value.fields == {"event": {"n": 1, "bad": "event"}, "failed_count": 2}
    client.flush()
    assert recorder.numbers == [0, 3]
    with pytest.raises(EventError, match="one event"):
        client.send([{"n": 4}])
    client.send({"n": 5, "bad": "limit"})
    with pytest.raises(LimitError):
        client.close()
    with pytest.raises(PubSubError, match="closed"):
        client.send({"n": 6})


def test_an_exception_in_a_with_block_is_not_replaced(recorder: Recorder, client: Client) -> None:
    with pytest.warns(UnconfirmedEventWarning, match="^1 of"), pytest.raises(KeyError), client:
        client.send({"n": 0, "bad": "event"})
        raise KeyError


@pytest.mark.long
@pytest.mark.parametrize("has_reader", [False, True])
def test_ctrl_c_at_any_call_of_flush_loses_no_event(
    cluster: FakeCluster, tmp_data_dir: Path, monkeypatch: pytest.MonkeyPatch, has_reader: bool
) -> None:
    """Python runs a signal's handler when a function begins, and when one that is written in C returns."""
    batches: dict[str, list[int]] = {}  # by id, as the cluster recognises a resent one

    def script(fake: FakeCluster, message: Message) -> Frames | None:
        reply = (recorder := Recorder())(fake, message)
        batches[message.header.get("batch_id")] = recorder.numbers
        return reply

    def interrupt(_frame: Any, kind: str, _: Any) -> None:
        if kind in ("call", "c_return") and next(points) == moment:
            raise KeyboardInterrupt

    cluster.script = script
    monkeypatch.setattr(session, "SILENCE_S", 0.02)
    if not has_reader:
        monkeypatch.setattr(SharedSession, "keep_reading", lambda _: None)
    gc.disable()  # the hook must not raise inside a finaliser
    try:
        for moment in itertools.count(0, 7):
            points, was_interrupted = itertools.count(), False
            batches.clear()
            with warnings.catch_warnings(record=True) as said, Client(tmp_data_dir, timeout_s=60.0) as client:
                warnings.simplefilter("ignore")  # a coroutine may never have begun
                warnings.simplefilter("always", UnconfirmedEventWarning)
                for number in range(4):
                    client.send({"n": number})
                try:
                    sys.setprofile(interrupt)
                    client.flush()
                except KeyboardInterrupt:
                    was_interrupted = True
                finally:
                    sys.setprofile(None)
            assert ([*itertools.chain(*batches.values())], said) == ([0, 1, 2, 3], []), moment
            if not was_interrupted and moment > 150:
                break
    finally:
        gc.enable()


def test_the_callback_needs_no_call_and_may_use_the_client(recorder: Recorder, tmp_data_dir: Path) -> None:
    def repair(event: Any, _: PubSubError) -> None:
        client.send({"n": event["n"]})
        client.flush()
        raise KeyError

    with Client(tmp_data_dir, timeout_s=60.0, on_send_error=repair) as client:
        client.send({"n": 7, "bad": "event"})
        wait_until(lambda: recorder.numbers == [7], "the repaired event has arrived")
        with pytest.raises(KeyError):
            client.flush()


def test_other_callbacks_stay_in_the_applications_thread(recorder: Recorder, client: Client) -> None:
    threads: list[threading.Thread] = []
    client.publish_soon(
        {"n": 0}, answer="none", on_answer=lambda _: threads.append(threading.current_thread())
    )
    client.send({"n": 1})
    wait_until(lambda: not client._session.connection.pending_count, "the replies are read")
    client.flush()
    assert threads == [threading.current_thread()]


def test_a_full_buffer_blocks_and_threads_keep_their_order(
    recorder: Recorder, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sending, "WAITING_EVENTS_MAX", 10)
    returned: list[int] = []

    def send_all(first: int) -> None:
        for number in range(first or 3, 900, 3):
            client.send({"n": number})
            returned.append(number)
        client.flush()
        assert number in recorder.numbers

    recorder.is_open.clear()
    client.send({"n": 0})
    client.ping()  # now that event is in flight
    with ThreadPoolExecutor(3) as threads:
        running = [threads.submit(send_all, first) for first in range(3)]
        wait_until(lambda: len(returned) >= 9, "the buffer is full")
        client.ping()
        returned_count = len(returned)
        recorder.is_open.set()
    assert returned_count == 9 and [one.result() for one in running] == [None] * 3
    for first in range(3):
        assert [number for number in recorder.numbers if number % 3 == first] == list(range(first, 900, 3))


def test_a_silent_cluster_fails_every_event(cluster: FakeCluster, client: Client) -> None:
    cluster.script = lambda _, m: SILENT if m.op == Op.PUBLISH else None
    client.hello()
    client._session.timeout_s, failed_count = 0.1, 0
    for call in [*[lambda: client.send({"n": 1}), lambda: client.send("{}")] * 20, client.close]:
        try:
            call()
        except ReplyTimeoutError as error:
            failed_count += error.fields["failed_count"]
    assert failed_count == 40


def test_order_is_kept_across_a_restart(tmp_data_dir: Path, client: Client) -> None:
    with FakeCluster(tmp_data_dir, "first", lambda _, m: SILENT if m.op == Op.PUBLISH else None):
        for number in range(10):
            client.send({"n": number})
    client.send({"n": 10})
    with FakeCluster(tmp_data_dir, "second", recorder := Recorder()):
        wait_until(lambda: len(recorder.numbers) >= 11, "all events have arrived")
        client.flush()
    assert recorder.numbers == list(range(11))


def test_batches_shrink_to_the_room_in_a_queue(cluster: FakeCluster, client: Client) -> None:
    recorder, full = Recorder(), BusyError("full", limit_name="backlog_max", retry_after_s=0.01)
    cluster.script = lambda fake, m: (
        error_frames(m.request, full) if m.op == Op.PUBLISH and len(events_of(m)) > 5 else recorder(fake, m)
    )
    for number in range(100):
        client.send({"n": number})
    client.flush()
    assert recorder.numbers == list(range(100))


def test_batches_stay_near_a_rate_quota(cluster: FakeCluster, tmp_data_dir: Path) -> None:
    recorder, refused = Recorder(), set()

    def script(fake: FakeCluster, message: Message) -> Frames | None:
        if message.op == Op.PUBLISH and len(recorder.numbers) >= 10 and message.request not in refused:
            refused.add(message.request)
            error = QuotaError("rate", limit=10, limit_name="event_rate", retry_after_s=0.001)
            return error_frames(message.request, error)
        return recorder(fake, message)

    cluster.script = script
    with Client(tmp_data_dir, timeout_s=60.0, wait_for_quota=True) as client:
        for number in range(200):
            client.send({"n": number})
    assert recorder.numbers == list(range(200)) and max(map(len, recorder.batches)) <= 20


def test_events_leave_on_a_beat_without_a_further_call(cluster: FakeCluster, lingering: Client) -> None:
    recorder, flags = Recorder(), []

    def script(fake: FakeCluster, message: Message) -> Frames | None:
        if (frames := recorder(fake, message)) is None:
            return None
        flags.append(message.header["on_beat"])
        return reply_frames(message.request, msgspec.json.decode(frames[1]) | {"beat": [600.0, 0.005]})

    cluster.script = script
    for number in range(3):
        lingering.send({"n": number})
        wait_until(lambda: not lingering._session.outgoing.is_busy, "the reply is read")
    assert (recorder.numbers, flags) == ([0, 1, 2], [False, True, True])


@pytest.mark.parametrize("beat", [None, [0.3, 600.0]])
def test_a_lone_event_leaves_although_the_event_loop_stops(cluster, tmp_data_dir, beat) -> None:
    recorder = Recorder()

    def script(fake: FakeCluster, message: Message) -> Frames | None:
        frames = recorder(fake, message)
        return frames and reply_frames(message.request, msgspec.json.decode(frames[1]) | {"beat": beat})

    async def main() -> None:
        async with AsyncClient(tmp_data_dir) as client:
            for number in range(3):
                await client.send({"n": number})
                wait_until(lambda n=number: n in recorder.numbers, "it has arrived")  # blocks the loop
                await client.flush()

    cluster.script = script
    asyncio.run(main())
    assert recorder.batches == [[0], [1], [2]]


def test_by_default_no_event_waits_for_company(cluster, client, monkeypatch) -> None:
    """The process may end at any moment without an exit handler, as by `os._exit`."""
    recorder = Recorder()

    def script(fake: FakeCluster, message: Message) -> Frames | None:
        frames = recorder(fake, message)
        return frames and reply_frames(message.request, msgspec.json.decode(frames[1]) | {"beat": [600, 600]})

    cluster.script = script
    monkeypatch.setattr(client._session, "gather_s", 600.0)
    for burst in [0, 1], [2]:
        for number in burst:
            client.send({"n": number})
        wait_until(lambda: not client._session.outgoing.is_busy, "the events are confirmed", 10)
    assert recorder.numbers == [0, 1, 2]


@pytest.mark.parametrize("linger", [False, True])
def test_after_a_burst_only_a_lingering_task_keeps_its_event(recorder, tmp_data_dir, linger) -> None:
    async def main() -> None:
        async with AsyncClient(tmp_data_dir, timeout_s=60.0, linger=linger) as client, asyncio.timeout(60.0):
            for number in range(2):
                await client.send({"n": number})
            await client.flush()
            await client.send({"n": 2})
            assert client._session.connection.is_publishing is not linger
            while 2 not in recorder.numbers:
                await asyncio.sleep(0.005)

    asyncio.run(main())


def test_only_a_client_that_sends_bursts_gathers(recorder: Recorder, lingering: Client, monkeypatch) -> None:
    monkeypatch.setattr(lingering._session, "gather_s", 600.0)
    for burst in [0, 1, 2], [3, 4, 5]:
        recorder.is_open.clear()
        for number in burst:
            lingering.send({"n": number})
        recorder.is_open.set()
        lingering.flush()
    assert recorder.batches == [[0], [1, 2], [3, 4, 5]]
