"""The NATS side of `services`, through nats-py on uvloop."""

import asyncio
import contextlib
from collections.abc import Coroutine
from multiprocessing.connection import Connection
from typing import Any

import nats
import orjson
import uvloop
from nats.aio.msg import Msg
from nats.js.api import AckPolicy, ConsumerConfig

from benchmarks.peers import nats_server
from benchmarks.peers.process import DriverError
from benchmarks.peers.sides import NATS, SETTLE_S, Item, Message, OnEvent
from pubsub_cluster import Engine
from pubsub_cluster.papers.common.measuring.child import child_process

REQUESTS, STREAM = "match", "stored"
TIMEOUT_S = 120.0  # the first request may compile the kernels


class NatsSide:
    """A `sides.Side`. Durable listeners are push consumers of one file stream."""

    name = NATS

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self._cleanup = cleanup
        self._server = cleanup.enter_context(nats_server.running())
        self._pids = [self._server.pid]
        self._runner = cleanup.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop))
        self._client = self._run(nats.connect(self._server.url, allow_reconnect=False))
        cleanup.callback(lambda: self._run(self._client.close()))
        self._streams = self._client.jetstream()
        self._run(self._streams.add_stream(name=STREAM, subjects=[f"{STREAM}.*"]))
        self._unacknowledged: dict[str, Msg] = {}

    def _run[T](self, call: Coroutine[Any, Any, T]) -> T:
        try:
            return self._runner.run(call)
        except (nats.errors.Error, OSError) as error:
            raise DriverError(f"{NATS} failed: {error!r}") from error

    def pids(self) -> list[int]:
        return self._pids

    def load(self, items: list[Item]) -> None:
        responder = self._cleanup.enter_context(child_process(_respond, self._server.url, items))
        responder.receive()
        self._pids.append(responder.pid)

    def request(self, events: list[bytes]) -> list[list[str]]:
        async def ask() -> list[list[str]]:
            request = self._client.request
            return [orjson.loads((await request(REQUESTS, event, TIMEOUT_S)).data) for event in events]

        return self._run(ask())

    def listen(self, name: str, topic: str, is_durable: bool, on_event: OnEvent) -> None:
        async def on_live(message: Msg) -> None:
            on_event(orjson.loads(message.data))

        async def on_stored(message: Msg) -> None:
            on_event(orjson.loads(message.data))
            self._unacknowledged[name] = message

        if is_durable:
            # As in the cluster, one acknowledgement covers all earlier messages.
            config = ConsumerConfig(ack_policy=AckPolicy.ALL)
            subject = f"{STREAM}.{topic}"
            self._run(
                self._streams.subscribe(subject, cb=on_stored, durable=name, config=config, manual_ack=True)
            )
        else:
            self._run(self._client.subscribe(topic, cb=on_live))
        self._run(self._client.flush())

    def send(self, messages: list[Message], is_durable: bool) -> None:
        self._run(self._store(messages) if is_durable else self._publish(messages))

    async def _publish(self, messages: list[Message]) -> None:
        for topic, event in messages:
            await self._client.publish(topic, event)
        await self._client.flush()

    async def _store(self, messages: list[Message]) -> None:
        stored = [await self._streams.publish_async(f"{STREAM}.{topic}", event) for topic, event in messages]
        await asyncio.wait_for(asyncio.gather(*stored), TIMEOUT_S)

    def receive(self, seconds: float) -> None:
        self._run(asyncio.sleep(seconds))

    def settle(self) -> None:
        async def acknowledge() -> None:
            while self._unacknowledged:
                await self._unacknowledged.popitem()[1].ack()
            await asyncio.sleep(SETTLE_S)

        self._run(acknowledge())


def _respond(url: str, items: list[Item], pipe: Connection) -> None:
    """Answer each request with the ids that its event matches, until the pipe is closed."""
    engine = Engine()
    engine.subscribe_many(items)

    async def on_request(message: Msg) -> None:
        await message.respond(orjson.dumps(engine.match(message.data)))

    async def serve() -> None:
        client = await nats.connect(url, allow_reconnect=False)
        await client.subscribe(REQUESTS, cb=on_request)
        await client.flush()
        pipe.send(True)
        await asyncio.to_thread(pipe.poll, None)
        await client.close()

    uvloop.run(serve())
