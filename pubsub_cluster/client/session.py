"""Moves messages between the sockets and the connection state machine.

`Session` handles requests, deadlines and listeners; `operations.calls` gives the requests their meaning. A
wait ends with a reply, a deadline or a heartbeat timeout.

All waiting happens in `_pump` and `pause`. Here they block, so the coroutines never suspend and `blocking`
can run them directly. `aio` overrides both for asyncio.
"""

import logging
import math
import os
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol, TypeAlias

from pubsub_cluster.base.errors import CallerError, ProtocolError, PubSubError
from pubsub_cluster.base.user_warnings import UnconfirmedEventWarning, warn
from pubsub_cluster.client import at_exit
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.durable import BaseDurableListener, EventKeys
from pubsub_cluster.client.gaps import GapResolver
from pubsub_cluster.client.listener import BaseListener, CallbackQueue, ListenerTable
from pubsub_cluster.client.notifications import (
    ListenKey,
    Notification,
    listen_key,
    notifications_from_bulk,
    notifications_from_push,
)
from pubsub_cluster.client.transport.connection import (
    NOTHING,
    SILENCE_S,
    Connection,
    Instructions,
    Request,
    check_version,
    coordinator_run_of,
)
from pubsub_cluster.client.transport.credentials import NO_LOGIN, Login
from pubsub_cluster.client.transport.heartbeat import HEARTBEAT_S, HeartbeatMonitor
from pubsub_cluster.client.transport.multicast_reader import DELIVERY_MODES
from pubsub_cluster.client.transport.send_order import Place
from pubsub_cluster.client.transport.sockets import Transport
from pubsub_cluster.language.record import Name, name_text
from pubsub_cluster.protocol.messages import ACKNOWLEDGED_MAX, MISSED_MAX, UNMATCHED, Buffer, Message, Op
from pubsub_cluster.protocol.paths import check_socket_access

# How long to wait for a missing socket file, in case the cluster is starting.
ABSENT_S = 1.0
# `unlisten` is best effort: the cluster also drops listeners whose connection is gone.
UNLISTEN_S = 1.0
# How long a call waits for a new connection before it leaves its request to later calls.
RECONNECT_WAIT_S = 0.6
# More than can be in flight, so that every queued reply is read before a request times out.
MESSAGES_PER_ROUND_MAX = 1_024
# An unread refusal holds back later batches, so a caller that only sends reads replies this often.
UNREAD_S_MAX = 0.1
ACK_DELAY_S = 0.01
LARGE_PUSH_BYTES = 1 << 12
INTERRUPTED = "Listeners may have missed an unknown number of notifications while they were disconnected."
UNCONFIRMED = (
    "{:,} of this client's events were not confirmed by the cluster at {}: they were refused, or may not "
    "have arrived. Close the client while the cluster runs. For the reason, call `flush` after `send`, or "
    "`Pending.result` after `publish_soon`."
)

_inherited: list[Transport] = []  # a forked process must neither use nor finalise its parent's sockets
log = logging.getLogger("pubsub_cluster.client")


class Outgoing(Protocol):
    """The events of `send`; `sending.SendBuffer` has the descriptions."""

    @property
    def is_busy(self) -> bool: ...
    @property
    def has_failures(self) -> bool: ...
    @property
    def due_s(self) -> float: ...
    def rest_until_s(self) -> float | None: ...
    def hurry(self) -> None: ...
    def advance(self) -> None: ...
    def report(self) -> None: ...
    def raise_later(self, error: Exception) -> None: ...
    def raise_error(self) -> None: ...
    def take_unconfirmed_count(self) -> int: ...
    async def wait_for_all(self) -> None: ...


class Session:
    """Requests and listeners of one client.

    Parameters
    ----------
    endpoint : str
    timeout_s : float
        Timeout for each request, including retries.
    way : str
        One of `DELIVERY_MODES`.
    login : Login

    Attributes
    ----------
    failed_event_count : int
        Events that were refused or not delivered, and whose error the application has not seen.
    outgoing : Outgoing or None
        Set by the first `send` in this process.
    lingers : bool
        Whether an event of `send` waits for the rest of its burst, and for a busy cluster's beat.
    gather_s : float
        How long it then waits for its burst.
    """

    failed_event_count = 0
    lingers = False
    has_event_loop = False
    gather_s = 0.001

    def __init__(self, endpoint: str, timeout_s: float, way: str = "auto", login: Login = NO_LOGIN) -> None:
        if not isinstance(timeout_s, int | float) or not timeout_s > 0:
            raise CallerError("`timeout_s` must be a number of seconds above 0", seen=str(timeout_s))
        if way not in DELIVERY_MODES:
            raise CallerError("unknown value for `notified_by`", seen=way, limit=list(DELIVERY_MODES))
        # The ring is for this host, and PUB/SUB drops bursts that unicast delivers.
        self._way = "unicast" if way == "auto" and str(endpoint).startswith("tcp://") else way
        self.endpoint = endpoint
        self.timeout_s = timeout_s
        self._login = login
        self.closed = False
        self._connect()

    def _connect(self) -> None:
        self._pid = os.getpid()
        self._transport = Transport(self.endpoint, self._login)
        self.connection = Connection(None, self.endpoint, SILENCE_S, self._transport.tcp)
        self._listeners: dict[ListenKey, BaseListener] = {}
        self._listener_table = ListenerTable()
        self._gaps = GapResolver(self._ask_about_gaps)
        self._interrupted_at: int | None = None  # the connection for which that was logged
        self._unreported_count = 0
        self._report: Request | None = None
        self._callbacks = CallbackQueue()
        self._acks: dict[int, int] = {}  # unsent, by receiver
        self._acks_due_s = 0.0
        self._looked_s = -math.inf
        self._callback_count = 0
        self._checked_hello: dict[str, Any] = {}
        self._waited_after: dict[str, Any] | None = None
        self.failed_event_count = 0
        self.outgoing: Outgoing | None = None
        at_exit.register(self)

    @property
    def client_id(self) -> str:
        """The prefix of all ids that this client makes."""
        return self.connection.client_id

    def second(self) -> Session:
        """Return a blocking session of the same account, for another thread."""
        return Session(self.endpoint, self.timeout_s, "unicast", self._login)

    def __del__(self) -> None:
        if hasattr(self, "outgoing") and not self.closed:
            self._warn_of_unconfirmed()

    def __enter__(self) -> None:
        """Begin a blocking call; `SharedSession` takes its lock here."""

    def __exit__(self, *_: object) -> None:
        """End a blocking call."""

    def unlocked[T](self, call: Callable[..., T], *args: Any) -> T:
        """Make a call that may block; `SharedSession` releases its lock meanwhile."""
        return call(*args)

    def _follow_fork(self) -> None:
        """In a forked process, start again under a new id; requests and listeners stay with the parent."""
        if self._pid == os.getpid() or self.closed:
            return
        error = CallerError(
            "a request or listener from before a fork belongs to the parent process",
            remedy="Publish or listen again in this process.",
        )
        self.connection.close(error, time.monotonic())
        for listener in self._listeners.values():
            listener.abandon(error)
        _inherited.append(self._transport)
        waits_for_quota = self.connection.waits_for_quota
        self._connect()
        self.connection.waits_for_quota = waits_for_quota

    async def finish_and_close(self, may_raise: bool = True) -> None:
        """Wait for the pending events and close; raise for the failed ones that no call has reported."""
        try:
            await self.wait_for_events()
        except BaseException:
            may_raise = False
            raise
        finally:
            try:
                self.close()
                if may_raise and self.outgoing is not None:
                    self.outgoing.raise_error()
                if may_raise and (count := self._take_unconfirmed_count()):
                    raise CallerError(UNCONFIRMED.format(count, self.endpoint), failed_count=count)
            finally:
                self._warn_of_unconfirmed()

    def finish_at_exit(self) -> None:
        """Like `finish_and_close`, but stay open, because later exit handlers may use the client."""
        if self._pid == os.getpid() and not self.closed:
            with self:
                try:
                    self._wait_for_events_at_exit()
                finally:
                    self._warn_of_unconfirmed()

    def _wait_for_events_at_exit(self) -> None:
        run(self.wait_for_events())

    async def wait_for_events(self) -> None:
        """Wait for the events of `publish_soon`, those that its callbacks add, and those of `send`."""
        self._follow_fork()
        self._hurry_events()
        end_s = time.monotonic() + self.timeout_s  # callbacks may go on publishing for ever
        while requests := self.connection.publications:
            if time.monotonic() >= end_s:
                if not any(request.may_renew or request.is_renewed for request in requests):
                    break
                end_s = time.monotonic() + self.timeout_s  # they wait for the cluster's kernels
            await self._pump(partial(self._is_over, requests[-1]), end_s)
        if self.outgoing is not None:
            await self.outgoing.wait_for_all()
        if self.connection.finished:
            self._run_callbacks()

    async def wait_until(self, done: Callable[[], bool]) -> None:
        """Handle messages until `done` or the end of the session; requests' deadlines must bound it."""
        while not done() and not self.closed:
            await self._pump(done, math.inf)

    def keep_reading(self) -> None:
        """Handle messages between the application's calls, for as long as `outgoing` is busy."""

    def _hurry_events(self) -> None:
        """End the gathering of `send`, so that the next request does not overtake a lone event."""
        if self.outgoing is not None:
            self.outgoing.hurry()

    def _is_over(self, request: Request) -> bool:
        return not self.connection.is_pending(request)

    def _take_unconfirmed_count(self) -> int:
        if self._pid != os.getpid():
            return 0
        count, self.failed_event_count = self.failed_event_count, 0
        for request in self.connection.publications:
            count, request.event_count = count + request.event_count, 0
        if self.outgoing is not None:
            count += self.outgoing.take_unconfirmed_count()
        return count

    def _warn_of_unconfirmed(self) -> None:
        if count := self._take_unconfirmed_count():
            warn(UNCONFIRMED.format(count, self.endpoint), UnconfirmedEventWarning, may_raise=False)

    def close(self) -> None:
        """Close the socket at once; the cluster forgets listeners whose connection is gone."""
        if not self.closed:
            if self._acks and self._pid == os.getpid():
                self._send_acks()
            self.closed = True
            for listener in self._listeners.values():
                listener.closed = True
            self._close_transport()
            self.connection.close(_closed(), time.monotonic())
            if self.outgoing is not None:
                self.outgoing.hurry()
                self.outgoing.advance()
                self.outgoing.report()
            self._run_callbacks()

    async def hello(self) -> dict[str, Any]:
        """Return the cluster's ``hello`` reply, doing the handshake on first use.

        Raises
        ------
        ReplyTimeoutError
            No reply in time, or no socket file.
        ProtocolError
            The cluster uses a different protocol version.
        """
        self.check_open()
        if self.connection.hello is None:
            start_s = time.monotonic()
            self.connection.hello_error = None
            self._do(self.connection.probe(start_s))
            await self._pump(lambda: self._greeted(start_s), start_s + self.timeout_s)
            self.check_open()
            if self.connection.hello_error is not None:
                raise self.connection.hello_error
        if self.connection.hello is None:
            check_socket_access(self.endpoint)
            raise self._transport.refusal() or self.connection.no_reply("no cluster answered at the endpoint")
        if self.connection.hello is not self._checked_hello:
            check_version(self.connection.hello)
            self._checked_hello = self.connection.hello
        return self.connection.hello

    async def send(
        self, op: Op, fields: Mapping[str, Any], buffers: Sequence[Buffer] = (), needs: Place | None = None
    ) -> Request:
        """Send a request without waiting for its answer; `Place` describes `needs`."""
        if self.connection.hello is not self._checked_hello or self.closed or self._pid != os.getpid():
            await self.hello()
        start_s = time.monotonic()
        if self._transport.is_lost and self._waited_after is not self.connection.hello:
            await self._wait_for_connection(op, start_s)
        if start_s - (self.connection.heard_at_s or start_s) > UNREAD_S_MAX and self.connection.is_publishing:
            self._read_replies()
        self._hurry_events()
        return self._submit(op, fields, buffers, start_s, needs)

    async def _wait_for_connection(self, op: Op, start_s: float) -> None:
        # Lost perhaps long ago, and the caller may not come back to read the handshake. Once per outage.
        self._waited_after = self.connection.hello
        end_s = start_s + min(RECONNECT_WAIT_S, self.timeout_s / 2)
        await self._pump(lambda: not (self._transport.is_lost or self.connection.is_reconnecting), end_s)
        self.check_open()

    def _read_replies(self) -> None:
        """Handle what has arrived, without waiting or running callbacks."""
        self._turn()

    def submit(
        self, op: Op, fields: Mapping[str, Any], buffers: Sequence[Buffer], timeout_s: float
    ) -> Request:
        """Send a request with its own timeout, without any waiting. The handshake must be complete."""
        request, instructions = self.connection.submit(op, fields, buffers, time.monotonic(), timeout_s)
        self._do(instructions)
        return request

    def _submit(
        self,
        op: Op,
        fields: Mapping[str, Any],
        buffers: Sequence[Buffer],
        now_s: float,
        needs: Place | None = None,
    ) -> Request:
        if self._acks:  # they precede an `unlisten`, for example
            self._send_acks()
        request, instructions = self.connection.submit(op, fields, buffers, now_s, self.timeout_s, needs)
        self._do(instructions)
        return request

    async def wait(self, request: Request) -> Message:
        """Wait for the answer to a request; raise its error if it is one."""
        try:
            await self.finish(request)
        finally:
            if not request.finished:
                self.connection.forget(request)
        if request.error is not None:
            raise request.error
        assert request.reply is not None
        return request.reply

    async def ask(self, op: Op, fields: Mapping[str, Any], buffers: Sequence[Buffer] = ()) -> Message:
        """Send a request and wait for its answer."""
        return await self.wait(await self.send(op, fields, buffers))

    async def finish(self, request: Request) -> Request:
        """Wait until a request has succeeded or failed."""
        deadline_s = -math.inf
        while request.deadline_s > deadline_s:  # it moves while the cluster compiles
            deadline_s = request.deadline_s
            await self._pump(lambda: request.finished, deadline_s + 1.0)
        return request

    async def receive(self, timeout_s: float) -> int:
        """Process messages until a callback has run or `timeout_s` passes; return the callback count."""
        self.check_open()
        count_before = self._total_callback_count
        end_s = time.monotonic() + timeout_s
        while True:
            next_s = self._check_callback_heartbeats()
            await self._pump(lambda: self._has_news(count_before), min(next_s, end_s))
            self.check_open()
            if self._total_callback_count != count_before or time.monotonic() >= end_s:
                return self._total_callback_count - count_before

    async def wait_for_capacity(self, pending_max: int) -> None:
        """Wait until fewer than `pending_max` requests are unanswered; deadlines bound it."""
        connection = self.connection
        if connection.pending_count >= pending_max:
            await self._pump(lambda: connection.pending_count < pending_max, math.inf)

    async def listen[Listener: BaseListener](
        self,
        kind: Callable[..., Listener],
        owner: Name,
        timeout_s: float | None,
        on_silence: Callable[[], None] | None = None,
        on_return: Callable[[], None] | None = None,
        on_notification: Callable[[Notification], object] | None = None,
        durable: str | None = None,
    ) -> Listener:
        """Register a listener; a second one for the same owner and name takes the first one's place."""
        await self.hello()
        key = (name_text(owner), durable)
        watch = HeartbeatMonitor(self.connection, key, self.timeout_s, on_silence, on_return)
        listener = kind(owner, timeout_s, watch, self._wait_for_notification, self._stop_listening)
        listener.on_notification, listener.guard, listener.unlocked = on_notification, self, self.unlocked
        listener.takes_records = durable is None and self._way != "unicast"
        if isinstance(listener, BaseDurableListener):
            listener.send_ack_soon = self._acknowledge_soon
        previous = self._listeners.get(key)
        self._listeners[key] = listener  # before the answer, which notifications may follow at once
        try:
            await self.ask(Op.LISTEN, listener.listen_fields)
        except BaseException:
            self._drop(listener)
            if previous is not None:
                self._listeners[key] = previous
                self._listener_table.renew(self._listeners.values())
                self.connection.set_listening(previous.listen_fields, True)
            raise
        if previous is not None:
            previous.closed = True
        return listener

    def acknowledge(self, number: int, sequence: int) -> None:
        """Send a durable receiver's acknowledgement without waiting for the reply."""
        self._acks[number] = sequence
        self._send_acks()

    def _acknowledge_soon(self, number: int, sequence: int) -> None:
        """Let the acknowledgements of callbacks that run in quick succession share a request."""
        self._acks[number] = sequence
        if len(self._acks) >= ACKNOWLEDGED_MAX or time.monotonic() >= self._acks_due_s:
            self._send_acks()

    def _send_acks(self) -> None:
        acks, self._acks, self._acks_due_s = self._acks, {}, time.monotonic() + ACK_DELAY_S
        if len(acks) > 1:
            self.post(Op.ACKNOWLEDGE, {"number": list(acks), "sequence": list(acks.values())})
            return
        for number, sequence in acks.items():
            self.post(Op.ACKNOWLEDGE, {"number": number, "sequence": sequence})

    def post(self, op: Op, fields: Mapping[str, Any]) -> None:
        """Send a request whose reply is of no interest."""
        if not self.closed:
            self._submit(op, fields, (), time.monotonic())

    async def pause(self, pause_s: float) -> None:
        """Sleep for `pause_s` seconds."""
        time.sleep(pause_s)

    async def _stop_listening(self, listener: BaseListener) -> None:
        if self._drop(listener) and not self.closed and self.connection.hello is not None:
            await self._send_unlisten(listener.listen_fields)

    def _drop(self, listener: BaseListener) -> bool:
        """Forget a listener; return whether it was known."""
        fields = listener.listen_fields
        if self._listeners.get(listen_key(fields)) is not listener:
            return False
        del self._listeners[listen_key(fields)]
        self._listener_table.renew(self._listeners.values())
        self.connection.set_listening(fields, False)
        return True

    async def _send_unlisten(self, fields: Mapping[str, Any]) -> None:
        said = {name: value for name, value in fields.items() if name not in ("window", "records", "bulk")}
        request = await self.send(Op.UNLISTEN, said)
        try:
            await self._pump(lambda: request.finished, time.monotonic() + min(UNLISTEN_S, self.timeout_s))
        finally:
            self.connection.forget(request)

    async def _wait_for_notification(self, listener: BaseListener) -> None:
        """Wait until the listener has a notification or its time is up.

        Raises
        ------
        ReplyTimeoutError
            A heartbeat timed out and the listener has no `on_silence` callback.
        """
        self.check_open()
        end_s = math.inf if listener.timeout_s is None else time.monotonic() + listener.timeout_s
        while not listener.queued_count and not listener.closed and time.monotonic() < end_s:
            next_s = self._check_heartbeats([listener])
            await self._pump(lambda: bool(listener.queued_count) or listener.closed, min(next_s, end_s))

    def _check_heartbeats(self, listeners: Sequence[BaseListener]) -> float:
        """Check the listeners' heartbeats; return when the next check is due."""
        now_s = time.monotonic()
        for listener in listeners:
            self._do(listener.watch.look(now_s))
        return now_s + HEARTBEAT_S if listeners else math.inf

    def _has_news(self, count_before: int) -> bool:
        """Return whether a callback is pending or has run since `count_before`."""
        return bool(self.connection.finished or self._callbacks) or self._total_callback_count != count_before

    @property
    def _total_callback_count(self) -> int:
        return self._callback_count + self._callbacks.call_count

    def _check_callback_heartbeats(self) -> float:
        """Check the heartbeats of callback listeners, throttled because there may be many."""
        if time.monotonic() >= self._looked_s + HEARTBEAT_S / 2:
            self._looked_s = time.monotonic()
            self._check_heartbeats([one for one in self._listeners.values() if one.on_notification])
        return self._looked_s + HEARTBEAT_S / 2

    def _greeted(self, start_s: float) -> bool:
        if self.connection.hello is not None or self.connection.hello_error is not None:
            return True
        absent = self.endpoint.startswith("ipc://") and not os.path.exists(
            self.endpoint.removeprefix("ipc://")
        )
        return absent and time.monotonic() - start_s >= min(ABSENT_S, self.timeout_s)

    async def _pump(self, done: Callable[[], bool], deadline_s: float) -> None:
        """Handle messages and timers until `done` or the deadline, then run callbacks."""
        if self._acks:
            self._send_acks()
        while not done() and not self.closed:
            now_s = time.monotonic()
            self._wait(done, min(self._wake_at_s(), deadline_s, now_s + HEARTBEAT_S) - now_s)
            if self.closed or self._turn() >= deadline_s:
                break
        if self.connection.finished or self._callbacks:
            self._run_callbacks()

    def _wait(self, done: Callable[[], bool], timeout_s: float) -> None:
        """Block until a message may have arrived or `done` may hold."""
        if not self._transport.readable:
            self._transport.wait(timeout_s)

    def _turn(self) -> float:
        """Read messages, which may have queued up between calls, then handle timeouts; return the time."""
        connection, transport = self.connection, self._transport
        is_lost = transport.is_lost  # first, so that the connection's last messages are read
        for _ in range(MESSAGES_PER_ROUND_MAX):
            frames = transport.receive()
            now_s = time.monotonic()
            if frames is None:
                if is_lost:
                    connection.lost(now_s)
                break
            if (instructions := connection.receive(frames, now_s)) is not NOTHING:
                self._do(instructions)
            if not (connection.pending_count or self._listeners or is_lost):
                break  # whatever else has arrived can wait for the next turn
            if instructions.bulk and len(frames[-1]) >= LARGE_PUSH_BYTES and not connection.pending_count:
                break  # the listeners catch up first, so that a burst does not overflow their queues
        if transport.records is not None and transport.records.readable:
            self._take_records()
        if now_s >= connection.due_s:
            connection.unsent_count = transport.unsent_count
            self._do(connection.tick(now_s))
        if self._listeners or self._unreported_count or self._gaps.wake_at_s < math.inf:
            self._follow_gaps(now_s)
        if self.outgoing is not None:
            self.outgoing.advance()
        return now_s

    def _follow_gaps(self, now_s: float) -> None:
        """Settle the listeners' gaps, and report their losses to the cluster."""
        if not self._gaps:
            self._gaps.rest()
        elif settled := self._gaps.tick(self._transport.records, now_s):
            self._take_records()
            for listener in settled:
                listener.tick(now_s)
                self._note(listener)
        if self._unreported_count and (self._report is None or self._report.finished):
            missed, self._unreported_count = min(self._unreported_count, MISSED_MAX), 0
            self._report = self._submit(Op.PING, {"missed": missed}, (), now_s)

    def _ask_about_gaps(self, with_mark: bool) -> Request:
        return self._submit(Op.PING, {"mark": True} if with_mark else {}, (), time.monotonic())

    def _wake_at_s(self) -> float:
        """Return when the next timer is due."""
        wake_s = self.connection.wake_at_s()
        send_s = math.inf if self.outgoing is None else self.outgoing.due_s
        return min(math.inf if wake_s is None else wake_s, self._gaps.wake_at_s, send_s)

    def _run_callbacks(self) -> None:
        """Run callbacks. The state must be consistent, because they may re-enter the client."""
        finished = self.connection.finished
        while finished:
            request = finished.popleft()
            callback, request.on_finish = request.on_finish, None
            self._callback_count += 1
            if callback is not None:
                callback()
        if self._callbacks:
            self._acks_due_s = time.monotonic() + ACK_DELAY_S
            try:
                self._callbacks.tell()
            finally:
                if self._acks:
                    self._send_acks()

    def _close_transport(self) -> None:
        self._transport.close()

    def _do(self, instructions: Instructions) -> None:
        if instructions is NOTHING or self.closed:
            return
        if instructions.reconnect:
            if (refusal := self._transport.refusal()) is not None:
                self.connection.refused(refusal, time.monotonic())
            self._transport.reopen()
        for frames in instructions.send:
            self._transport.send(frames)
        for header in instructions.listening:
            listener = self._listeners.get(listen_key(header))
            if listener is not None:
                self._begin(listener, header)
        for header in instructions.invitations:
            if self._transport.records is not None:
                self._take_records()  # joining gives up the groups of an older generation
                self._transport.records.join(header)
        for header in instructions.notifications:
            listener = self._listeners.get(listen_key(header))
            if listener is not None and "ended" in header:
                self._drop(listener)
                listener.ended_by_cluster(str(header["ended"]))
            elif listener is not None:
                now_s = time.monotonic()
                for notification in notifications_from_push(header):
                    listener.hear(notification, now_s)
                self._note(listener)
        for message in instructions.bulk:
            self._take_bulk(message)

    def _take_bulk(self, message: Message) -> None:
        """Hand the notifications of a bulk push to their listeners."""
        now_s, keys = time.monotonic(), EventKeys()
        for key, notifications in notifications_from_bulk(message):
            listener = self._listeners.get(key)
            if isinstance(listener, BaseDurableListener):
                listener.hear_stored(notifications, keys)
                self._callbacks.note(listener)
            elif listener is not None:
                listener.hear_many(notifications, now_s)
                self._note(listener)

    def _note(self, listener: BaseListener) -> None:
        """Follow a listener's gaps and schedule its callback after it has received something."""
        self._gaps.note(listener)
        if listener.owner != UNMATCHED:  # those are throttled on purpose
            self._unreported_count += listener.take_lost_count()
        self._callbacks.note(listener)

    def _begin(self, listener: BaseListener, header: Mapping[str, Any]) -> None:
        """Apply a `listen` reply: the first sequence number, its source and the multicast address."""
        assert self.connection.hello is not None
        source = (*coordinator_run_of(self.connection.hello), header.get("number"))
        sequence = header.get("sequence")
        if not isinstance(sequence, int):
            raise ProtocolError("the answer to `listen` lacks a sequence", seen=dict(header))
        self._take_records()  # those of the previous numbering
        interruptions = listener.interruptions
        listener.begin(source, sequence, header.get("last"))
        if listener.interruptions > interruptions and self._interrupted_at != self.connection.reconnect_count:
            self._interrupted_at = self.connection.reconnect_count
            log.warning(INTERRUPTED)
        self.connection.set_listening(listener.listen_fields, True)
        listener.number = None
        if header.get("records") is not None:
            self._open_records(header["records"])
            listener.number, listener.ordering.has_two_paths = header.get("number"), True
        self._listener_table.renew(self._listeners.values())
        self._note(listener)

    def _open_records(self, facts: Mapping[str, Any]) -> None:
        if self._transport.open_records(facts, self._way):
            for one in self._listeners.values():  # a restart may have reassigned owner numbers
                one.number = None

    def _take_records(self) -> None:
        if (reader := self._transport.records) is None:
            return
        now_s, overruns = time.monotonic(), reader.overrun_count
        for record in reader.receive():
            for listener in self._listener_table.hear(record, now_s):
                self._note(listener)
        if reader.overrun_count > overruns:  # no later notification may come to reveal the gap
            self.connection.listen_again(
                key for key, one in self._listeners.items() if one.number is not None
            )

    def check_open(self) -> None:
        """Raise `PubSubError` if the session is closed; after a fork, connect anew."""
        self._follow_fork()
        if self.closed:
            raise _closed()


def _closed() -> PubSubError:
    return PubSubError("the client is closed", remedy="Create a new client.")


Sender: TypeAlias = Callable[[], Coroutine[Any, Any, Request]]


async def ask_in_order(
    session: Session, senders: Iterable[Sender], in_flight: int
) -> AsyncGenerator[Request]:
    """Send requests with at most `in_flight` unanswered and yield them, finished, in order."""
    waiting: deque[Request] = deque()
    try:
        for send in senders:
            try:
                waiting.append(await send())
                waiting[-1].follows = waiting[-2] if len(waiting) > 1 else None
            except CallerError:  # the earlier ones count, so the caller must see their results
                while waiting:
                    yield await session.finish(waiting.popleft())
                raise
            if len(waiting) == in_flight:
                yield await session.finish(waiting.popleft())
        while waiting:
            yield await session.finish(waiting.popleft())
    finally:
        for request in waiting:
            session.connection.forget(request)
