"""Every way in which a handler of `queue_consume` can end, and what ends the consumer, in both clients."""

import asyncio
import re
import smtplib
import sys
import threading
import uuid
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
from aiosmtpd.controller import Controller

from pubsub_cluster import AsyncClient, CallerError, Cluster, PubSubError, UndeliverableError
from pubsub_cluster.client.operations import consuming
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.proxy import LOOPBACK, free_port

pytestmark = pytest.mark.cluster
GUIDE = Path(__file__).parents[3] / "docs/guides/queues.md"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(workers=1, pin=False) as cluster:
        yield cluster


@pytest.fixture
def tenant():
    return uuid.uuid4().hex


@pytest.fixture
def client(cluster, tenant):
    with cluster.client(tenant=tenant, timeout_s=WAIT_S_MAX) as client:
        client.queue_put("q")
        client.subscribe_many({"expr": "n > 0", "owner": owner} for owner in "abc")
        client.publish({"n": 1})
        yield client


@pytest.fixture
def async_client(cluster, tenant):
    return lambda: AsyncClient(cluster.data_dir, tenant=tenant, timeout_s=WAIT_S_MAX)


class GreenletExit(BaseException):
    """Stands in for that of greenlet, which is not among the test dependencies."""


def future(ending):
    made = Future()
    (made.set_exception if isinstance(ending, Exception) else made.set_result)(ending)
    return made


# What is left of the owners a, b and c if b's handler ends so: the used attempts, and the dead letters.
ACKNOWLEDGED, RETRIED, DEAD = ({}, []), ({"b": 1}, []), ({}, ["b"])
FAILED_AND_ENDED, RELEASED = ({"b": 1, "c": 0}, []), ({"b": 0, "c": 0}, [])
ENDINGS = {  # what the handler returns or raises, what is left, and what the call raises
    "None": (None, ACKNOWLEDGED, None),
    "ids": ([7, "id"], ACKNOWLEDGED, None),
    "a mock": (MagicMock(), ACKNOWLEDGED, None),
    "a future that has succeeded": (future(7), ACKNOWLEDGED, None),
    "a pending future": (Future(), RELEASED, CallerError),
    "a future that has failed": (future(OSError()), RELEASED, CallerError),
    "futures": ([future(7), Future()], RELEASED, CallerError),
    "futures by owner": ({"b": [Future()]}, RELEASED, CallerError),
    "the result of wait": (wait([future(OSError())]), RELEASED, CallerError),
    "a lazy map": (map(print, "ab"), RELEASED, CallerError),
    "a generator": ((one for one in "ab"), RELEASED, CallerError),
    "UndeliverableError": (UndeliverableError(), DEAD, None),
    "an Exception": (OSError(), RETRIED, None),
    "an ExceptionGroup": (ExceptionGroup("", [OSError()]), RETRIED, None),
    "CancelledError": (asyncio.CancelledError(), FAILED_AND_ENDED, asyncio.CancelledError),
    "SystemExit": (SystemExit("bad template"), FAILED_AND_ENDED, SystemExit),
    "GeneratorExit": (GeneratorExit(), FAILED_AND_ENDED, GeneratorExit),
    "a BaseExceptionGroup": (BaseExceptionGroup("", [SystemExit()]), FAILED_AND_ENDED, BaseExceptionGroup),
    "Ctrl-C": (KeyboardInterrupt(), RELEASED, KeyboardInterrupt),
    "Ctrl-C in a group": (BaseExceptionGroup("", [KeyboardInterrupt()]), RELEASED, BaseExceptionGroup),
    "a killed greenlet": (GreenletExit(), RELEASED, GreenletExit),
}


def left(client):
    waiting = {item.owner: item.attempt for item in client.queue_waiting("q")}
    return waiting, [item.owner for item in client.queue_dead_letters("q")]


@pytest.mark.parametrize("form", ["Client", "AsyncClient", "async def"])
@pytest.mark.parametrize("name", ENDINGS)
def test_each_ending_has_its_outcome(client, async_client, monkeypatch, name, form):
    def handler(owner, items):
        if owner == "b" and isinstance(ending, BaseException):
            raise ending
        return ending if owner == "b" else None

    async def coroutine(owner, items):
        await asyncio.sleep(0)
        return handler(owner, items)

    async def main():
        async with async_client() as own:
            with expected:
                return await own.queue_consume("q", coroutine if form == "async def" else handler, wait_s=0)

    ending, outcome, raised = ENDINGS[name]
    if raised is GreenletExit:
        monkeypatch.setitem(sys.modules, "greenlet", SimpleNamespace(GreenletExit=GreenletExit))
    if name == "CancelledError" and form != "Client":
        outcome, raised = RETRIED, None
    counts, expected = None, pytest.raises(raised) if raised else nullcontext()
    if form == "Client":
        with expected:
            counts = client.queue_consume("q", handler, wait_s=0)
    else:
        counts = asyncio.run(main())
    failed = int(outcome != ACKNOWLEDGED)
    assert counts == (None if raised else {"handled": 3 - failed, "failed": failed})
    assert left(client) == outcome and client.queue_get("q")["leased"] == 0


def test_items_that_a_failing_handler_has_nacked_stay_as_it_left_them(client):
    def handler(owner, items):
        client.queue_nack("q", items, delay_s=60)
        raise UndeliverableError

    assert client.queue_consume("q", handler, wait_s=0) == {"handled": 0, "failed": 0}
    assert left(client) == (dict.fromkeys("abc", 1), [])


def test_a_task_is_awaited_and_its_own_nacks_are_not_handled(client, async_client):
    async def main():
        async with async_client() as own:
            nack = lambda _, items: asyncio.ensure_future(own.queue_nack("q", items, delay_s=60))  # noqa: E731
            return await own.queue_consume("q", nack, wait_s=0)

    assert asyncio.run(main()) == {"handled": 0, "failed": 0}
    assert left(client) == (dict.fromkeys("abc", 1), [])


def test_a_task_that_a_coroutine_leaves_running_is_refused(client, async_client):
    async def handler(owner, items):
        return asyncio.create_task(asyncio.sleep(WAIT_S_MAX))

    async def main():
        async with async_client() as own:
            await own.queue_consume("q", handler, wait_s=0)

    with pytest.raises(CallerError, match="returned its work"):
        asyncio.run(main())
    assert left(client) == (dict.fromkeys("abc", 0), [])


def test_a_destroyed_coroutine_leaves_its_items_to_the_lease(client, async_client):
    async def handler(owner, items):
        has_begun.set()
        await asyncio.Future()

    async def main():
        async with async_client() as own:
            task = asyncio.create_task(own.queue_consume("q", handler))
            await asyncio.wait_for(has_begun.wait(), WAIT_S_MAX)
            task.get_coro().close()  # raises if it goes on to await anything
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    has_begun = asyncio.Event()
    asyncio.run(main())
    assert client.queue_get("q")["leased"] == 1


def test_a_handler_that_always_exits_ends_as_a_dead_letter(client):
    def handler(owner, items):
        if owner == "a":
            raise SystemExit("bad template")

    client.queue_put("q", attempts_max=2)
    for _ in range(2):
        with pytest.raises(SystemExit):
            client.queue_consume("q", handler, wait_s=0)
        client.queue_resume("q")
    client.queue_consume("q", handler, wait_s=0)
    assert (
        left(client) == ({}, ["a"]) and client.queue_dead_letters("q")[0].error == "SystemExit: bad template"
    )


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("when", ["before", "in a handler", "while idle"])
def test_a_consumer_ends_with_its_client(cluster, client, async_client, tenant, when, is_async):
    def wait_until_idle():
        wait_until(lambda: not client.queue_get("q")["backlog"], "an empty queue")

    async def main():
        own = async_client() if is_async else cluster.client(tenant=tenant)
        if when == "before":
            await own.close() if is_async else own.close()
        handler = (lambda *_: own.close()) if when == "in a handler" else (lambda *_: None)
        consume = own.queue_consume if is_async else partial(asyncio.to_thread, own.queue_consume)
        task = asyncio.create_task(consume("q", handler, stop=stop))
        try:
            if when == "while idle":
                await asyncio.to_thread(wait_until_idle)
                await own.close() if is_async else own.close()
            await asyncio.wait_for(task, WAIT_S_MAX)
        finally:
            stop.set()

    stop = threading.Event()
    with pytest.raises(PubSubError, match="closed"):
        asyncio.run(main())
    assert client.queue_get("q")["backlog"] == (0 if when == "while idle" else 3)


def test_a_handler_that_outlasts_several_leases_is_logged(client, caplog):
    def hang(owner, items):
        stop.set()
        wait_until(lambda: "the handler for 'a' has run for over 3 s" in caplog.text, "the warning")

    stop = threading.Event()
    assert client.queue_consume("q", hang, stop=stop, lease_s=1) == {"handled": 1, "failed": 0}


def test_slow_handlers_overlap_and_get_all_items_of_their_owner(client, monkeypatch):
    def handler(owner, items):
        sizes.append(len(items))
        try:
            together.wait(WAIT_S_MAX)
        finally:
            stop.set()

    client.publish({"n": 2})
    sizes, together, stop = [], threading.Barrier(3), threading.Event()
    monkeypatch.setattr(consuming, "HOLD_S", 10 * WAIT_S_MAX)  # so no timer hands anything back
    with ThreadPoolExecutor(3) as threads:
        calls = [threads.submit(client.queue_consume, "q", handler, stop=stop, lease_s=3_600) for _ in "abc"]
    assert [one.result() for one in calls] == [{"handled": 2, "failed": 0}] * 3 and sizes == [2, 2, 2]


@pytest.mark.parametrize(
    ("reply", "mail_count", "outcome"),
    [
        ("250 OK", 3, ({}, [])),
        ("550 5.1.1 User unknown", 0, ({}, list("abc"))),
        ("554 5.7.1 Relay access denied", 0, (dict.fromkeys("abc", 1), [])),
        ("550 5.1.0 Sender address rejected", 0, (dict.fromkeys("abc", 1), [])),
        ("553 5.1.8 Sender address rejected", 0, (dict.fromkeys("abc", 1), [])),
    ],
)
def test_the_guides_handler_gives_up_only_on_an_unknown_address(
    client, monkeypatch, reply, mail_count, outcome
):
    class Server:
        async def handle_RCPT(self, server, session, envelope, address, options):
            envelope.rcpt_tos.append(address)
            return reply

        async def handle_DATA(self, server, session, envelope):
            mails.append(envelope)
            return "250 OK"

        async def handle_QUIT(self, server, session, envelope):
            return "421 closing" if mails else "221 Bye"

    mails, names, port = [], {}, free_port()
    blocks = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.S)
    exec(next(one for one in blocks if "def send_by_smtp" in one), names)
    connect = smtplib.SMTP.connect
    monkeypatch.setattr(smtplib.SMTP, "connect", lambda self, *_: connect(self, LOOPBACK, port))
    client.queue_discard("q", all_owners=True)
    client.publish({"n": 1, "title": "Kids bike"})
    server = Controller(Server(), hostname=LOOPBACK, port=port, ready_timeout=WAIT_S_MAX)
    server.start()
    try:
        client.queue_consume("q", names["send_by_smtp"], wait_s=0)
    finally:
        server.stop()
    assert (len(mails), left(client)) == (mail_count, outcome)
