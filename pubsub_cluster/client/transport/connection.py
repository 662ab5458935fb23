"""The client side of the wire protocol, as a state machine. Its caller has the sockets and the clock.

Retries follow ZeroMQ's Lazy Pirate pattern. To avoid resending large batches needlessly, an unanswered
request first triggers a small ``hello`` probe:

- The same run of the coordinator replies: it is still working. The request is resent only if a message may
  have been dropped at either end, after three silent periods, and at most `RESENDS_MAX` times.
- No reply: the probe is repeated. A TCP connection can die unnoticed, so it is replaced once it has made no
  progress (`tcp_link`) for two silent periods. A probe may wait behind a large message for much longer.

A request that is given up triggers a probe too, because a caller's timeout may be shorter than that period.

When a connection ends, the client makes another and sends ``hello``. After the reply it resends the pending
requests with their original ids, until each one's deadline, and registers its listeners again. That
``hello`` has the connection's number, so the cluster refuses whatever still arrives on the older ones.

A ``busy`` error is backpressure: the request is resent after the delay that the cluster asks for, unless its
deadline comes first.

While a cluster compiles its kernels, a large batch may wait for a minute. If ``hello`` has said so, a request
that reaches its deadline gets its timeout once more, and a probe asks whether the cluster still compiles.
"""

import logging
import math
import os
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

import msgspec

from pubsub_cluster.base.errors import (
    AuthenticationError,
    BusyError,
    ProtocolError,
    PubSubError,
    QuotaError,
    ReplyTimeoutError,
    error_from_dict,
)
from pubsub_cluster.base.limits import WORKER_START_S_MAX, check_limit
from pubsub_cluster.client.notifications import ListenKey, listen_key
from pubsub_cluster.client.transport.send_order import Place, SendOrder, is_out_of_order
from pubsub_cluster.client.transport.tcp_link import TcpLink
from pubsub_cluster.protocol.messages import (
    BULK,
    CONNECTION_MARK,
    ERROR,
    INVITE,
    NOTIFY,
    PROTOCOL_VERSION,
    REPLY,
    RULE_CHANGES,
    Buffer,
    Message,
    Op,
    parse_message,
    request_frames,
)
from pubsub_cluster.protocol.multipart import REQUESTS_SIZE_BYTES_MAX, frame_size_bytes_max, parse_replies

SILENCE_S = 2.0
PATIENCE_S_MAX = 30.0
PATIENCE_KEPT_S = 60.0
RESENDS_MAX = 3
ANSWER_MARGIN = 2  # the last retry has so many times as long as its refusal took
RECONNECT_PAUSE_S_MIN, RECONNECT_PAUSE_S_MAX = 0.05, 0.5
GIVEN_UP_RECEIVES_MAX = 256  # what older ones still get comes again when its lease ends
RELISTENS_IN_FLIGHT_MAX = 256  # well below the sockets' queue limits
FRAME_GROWTH_BYTES = 8 << 10  # room for encryption, and for `after` in a header
_LIMITS_OF_ONE_QUEUE = ("backlog_max", "durable_all_bytes_max", "shares_max")
NO_REPLY_REMEDY = (
    "Is the cluster running? Check with `pubsub-cluster status` and the same --data. If it is only slow, "
    "increase timeout_s (--timeout on the command line)."
)
log = logging.getLogger("pubsub_cluster.client")


class Request(msgspec.Struct, eq=False):
    """A request in flight; it is `finished` when `reply` or `error` is set.

    Attributes
    ----------
    frames : list of bytes-like
        Kept for resending.
    deadline_s : float
        On the caller's clock.
    awaited_s : float
        Since when its answer could have come.
    crossed_restart : bool
        It was resent after a coordinator restart, so an earlier send may have been applied.
    on_finish : callable or None
        Run by the session; the state machine only appends the request to `Connection.finished`.
    event_count : int
        The events of a publication that no call waits for; closing the client does.
    can_shrink : bool
        A full queue fails it at once, because its sender can try a smaller batch that may fit.
    refusal : PubSubError or None
        The latest error after which it was resent.
    may_renew : bool
        The cluster has said that it compiles, or works on a long batch of this tenant. So the deadline moves
        by `timeout_s` when it is reached.
    place : Place or None
        Of a publication whose order matters.
    follows : Request or None
        The previous request of the same call. This one's timeout counts from the answer to that.
    losses : tuple
        What the connection knew of dropped messages when this was last sent.
    """

    request_id: str
    op: Op
    frames: list[Buffer]
    deadline_s: float
    awaited_s: float
    submitted_s: float = 0.0
    resent_s: float | None = None
    timeout_s: float = 0.0
    may_renew: bool = False
    is_renewed: bool = False
    resend_count: int = 0
    resend_at_s: float | None = None
    is_sent: bool = False
    crossed_restart: bool = False
    reply: Message | None = None
    error: PubSubError | None = None
    finished_at_s: float | None = None
    on_finish: Callable[[], object] | None = None
    finished: bool = False
    event_count: int = 0
    can_shrink: bool = False
    refusal: PubSubError | None = None
    place: Place | None = None
    follows: Request | None = None
    losses: tuple[object, ...] = ()


class Instructions(msgspec.Struct):
    """Actions for the session, in order: reconnect, send, start listeners, join groups, deliver."""

    reconnect: bool = False
    send: list[list[Buffer]] = []
    notifications: list[dict[str, Any]] = []
    bulk: list[Message] = []
    listening: list[dict[str, Any]] = []
    invitations: list[dict[str, Any]] = []


NOTHING = Instructions()
"""The shared empty instructions. Do not modify."""


class Connection:
    """Pending requests, registered listeners and what is known of the cluster.

    Parameters
    ----------
    client_id : str or None
        Globally unique prefix for request ids. None draws one at its first use.
    endpoint : str
    silence_s : float
        The interval of probes while a request is unanswered.
    tcp : TcpLink or None

    Attributes
    ----------
    unsent_count : int
        Messages that the socket has dropped; set it before `tick`.
    """

    def __init__(
        self, client_id: str | None, endpoint: str, silence_s: float = SILENCE_S, tcp: TcpLink | None = None
    ) -> None:
        if client_id is not None:
            self.client_id = client_id
        self._endpoint = endpoint
        self._silence_s = silence_s
        self._tcp = tcp
        self._progressed_s = -math.inf
        self._patience_s = 2 * silence_s  # without progress, a connection is dead after so long
        self._patient_until_s = -math.inf
        self._has_given_up = False  # on a request, since the latest probe
        self._losses: tuple[object, ...] = ()
        self.unsent_count = 0
        self._request_count = 0
        self._pending: dict[str, Request] = {}
        self._given_up_receives: deque[Request] = deque(maxlen=GIVEN_UP_RECEIVES_MAX)
        self._order = SendOrder()
        self._listening: dict[ListenKey, Mapping[str, Any]] = {}
        self._unregistered: deque[ListenKey] = deque()  # waiting for their turn to be registered again
        self._relistens: dict[str, ListenKey] = {}  # by request id
        self._after_hello: set[ListenKey] = set()
        self._probe_id: str | None = None
        self._first_probed_s = self._probed_at_s = self._probe_due_s = 0.0
        self._is_lost = False
        self._reconnect_pause_s = 0.0
        self._greeting_new_socket = False
        self._compiles_until_s = -math.inf  # at the latest, by the last `hello`
        self._has_warned_of_compiling = False
        self.due_s = math.inf  # `tick` has nothing to do before then
        self.finished: deque[Request] = deque()
        self.hello: dict[str, Any] | None = None
        self.hello_error: PubSubError | None = None
        self.listen_errors: dict[ListenKey, PubSubError] = {}
        self.heard_at_s: float | None = None
        self.greeted_at_s = -math.inf  # only a `hello` reply reveals a restart
        self.waits_for_quota = False
        self.waits_for_full_queue = True
        self.reconnect_count = 0
        self.stray_count = 0
        self.given_up_change_count = 0

    @cached_property
    def client_id(self) -> str:
        """Drawn at its first use, so that the copies of an unused client in a memory snapshot differ."""
        return os.urandom(8).hex()

    @property
    def pending_count(self) -> int:
        """Requests without an answer."""
        return len(self._pending)

    @property
    def publications(self) -> list[Request]:
        """Unanswered requests that have an `event_count`."""
        return [request for request in self._pending.values() if request.event_count]

    @property
    def is_publishing(self) -> bool:
        """Whether the next publication would come after an unanswered one."""
        return self._order.last is not None

    @property
    def is_reconnecting(self) -> bool:
        """True from the end of a connection until the cluster has answered on a new one."""
        return self._greeting_new_socket

    @property
    def alive_at_s(self) -> float:
        """When a message of the cluster last arrived, or one in either direction made progress."""
        return max(self.heard_at_s or -math.inf, self._progressed_s if self._is_greeted else -math.inf)

    @property
    def _is_greeted(self) -> bool:
        return self.hello is not None and not self._greeting_new_socket

    def submit(
        self,
        op: Op,
        fields: Mapping[str, Any],
        buffers: Sequence[Buffer],
        now_s: float,
        timeout_s: float,
        needs: Place | None = None,
    ) -> tuple[Request, Instructions]:
        """Register a request and return it with the instruction to send it; `Place` describes `needs`.

        Raises
        ------
        LimitError
            A frame is too large. The cluster would not answer, but drop the connection at each resend.
        """
        request_id = self._next_id()
        frames = request_frames(op, request_id, fields, buffers)
        if (size_bytes := max(map(len, frames))) > REQUESTS_SIZE_BYTES_MAX and self.hello is not None:
            limit = frame_size_bytes_max(self.hello["limits"]["batch_size_bytes_max"]) - FRAME_GROWTH_BYTES
            remedy = "Send less at once, or raise the cluster's limit batch_size_bytes_max."
            check_limit("batch_size_bytes_max", size_bytes, limit, f"bytes in a `{op}` request", remedy)
        request = Request(request_id, op, frames, now_s + timeout_s, now_s)
        request.submitted_s, request.timeout_s = now_s, timeout_s
        request.may_renew = now_s < self._compiles_until_s
        if needs is not None:
            request.follows = self._pending.get(needs.request_id)
        self._pending[request_id] = request
        batch_id = fields.get("batch_id")
        if isinstance(batch_id, str) and fields.get("ordered", True) and not fields.get("dry_run"):
            request.place = Place(request_id, batch_id, bytes(frames[1]), needs)
            self._order.append(request.place)
        self.due_s = min(self.due_s, request.deadline_s, now_s + self._silence_s)
        if self._greeting_new_socket:
            return request, self.probe(now_s)
        request.is_sent = True
        return request, Instructions(send=[self._frames(request)])

    def _frames(self, request: Request) -> list[Buffer]:
        request.losses = self._losses
        if (place := request.place) is not None:
            request.frames[1] = place.current_header()
        return request.frames

    def is_pending(self, request: Request) -> bool:
        """Return whether a request is neither finished nor forgotten."""
        return request.request_id in self._pending

    def forget(self, request: Request) -> None:
        """Stop waiting for a request; a later answer to it is a stray."""
        if self.is_pending(request):
            if request.place is not None:
                self._order.remove(request.place, has_failed=True)
            del self._pending[request.request_id]
            self._give_up(request)

    def _give_up(self, request: Request) -> None:
        """Find out whether the connection lives. Until then, the request must not outlive the program."""
        self.given_up_change_count += request.op in RULE_CHANGES
        if request.op == Op.RECEIVE:
            self._given_up_receives.append(request)
        if self._tcp is not None:
            self._tcp.discard_at_close(True)
            self._has_given_up = True
            self._due(0.0)

    def set_listening(self, fields: Mapping[str, Any], on: bool) -> None:
        """Add or remove a listener that is registered again after reconnects and restarts."""
        if on:
            self._listening[listen_key(fields)] = fields
        else:
            self._listening.pop(listen_key(fields), None)
            self.listen_errors.pop(listen_key(fields), None)

    def listen_again(self, keys: Iterable[ListenKey]) -> None:
        """Register these listeners again after the next ``hello``; the replies have their sequences."""
        self._after_hello.update(keys)

    def lost(self, now_s: float) -> None:
        """Note that the connection has failed or ended; `tick` makes another after a pause."""
        if self._is_lost:
            return
        self._is_lost = self._greeting_new_socket = True
        self._probe_id = self._next_id()  # nothing will answer it
        self._probe_due_s = now_s + self._reconnect_pause_s
        self._due(self._probe_due_s)
        self._reconnect_pause_s = min(
            max(2 * self._reconnect_pause_s, RECONNECT_PAUSE_S_MIN), RECONNECT_PAUSE_S_MAX
        )

    def probe(self, now_s: float) -> Instructions:
        """Send a ``hello`` probe unless one is in flight."""
        if self._probe_id is not None:
            return NOTHING
        return Instructions(send=[self._new_probe(now_s)])

    def receive(self, frames: Sequence[Buffer], now_s: float) -> Instructions:
        """Take one message from the cluster.

        Answers to nothing that is pending are counted in `stray_count` and dropped.

        Raises
        ------
        ProtocolError
            The message is not of this protocol: something else answers at the endpoint.
        """
        messages = parse_replies(frames)
        self.heard_at_s = now_s
        if len(messages) == 1:
            return self._receive_one(messages[0], now_s)
        return _joined([self._receive_one(message, now_s) for message in messages])

    def _receive_one(self, message: Message, now_s: float) -> Instructions:
        op = message.op
        is_answer = op in (REPLY, ERROR)
        if is_answer and message.request == self._probe_id:
            return self._on_probe_answer(message, now_s)
        if message.request not in self._relistens:  # those are answered before any large message
            self._reset_patience(now_s)
        if not is_answer:
            return _pushed(message)
        request = self._pending.get(message.request)
        if request is None:
            return self._on_stray(message, now_s)
        if op == REPLY:
            self._finish(request, now_s, message)
        else:
            self._on_error(request, _error_of(message), now_s)
        if request.op != "listen":
            return NOTHING
        if request.finished and request.request_id in self._relistens:
            return _joined([self._on_relisten(request, now_s), _begun(message)])
        return _begun(message)

    def _on_stray(self, message: Message, now_s: float) -> Instructions:
        """Hand back what a receive gets after it was given up, or that would count as a failed attempt."""
        self.stray_count += 1
        for request in self._given_up_receives:
            if request.request_id == message.request and (receipts := message.header.get("receipts")):
                name = parse_message(request.frames).header["name"]
                fields = {"action": "release", "name": name, "receipts": receipts}
                return self.submit(Op.SETTLE, fields, (), now_s, request.timeout_s)[1]
        return NOTHING

    def tick(self, now_s: float) -> Instructions:
        """Expire, probe, reconnect and resend as due."""
        if now_s < self.due_s:
            return NOTHING
        instructions = Instructions()
        self._excuse_followers(now_s)
        silent = self._renew(now_s)
        self._expire(now_s)
        if self._probe_id is not None and now_s >= self._probe_due_s:
            self._probe_again(instructions, now_s)
        for request in self._pending.values():
            if request.resend_at_s is not None:
                if now_s >= request.resend_at_s and not self._greeting_new_socket:
                    # Refusals are no silence, but only a greeting can give the request more time.
                    silent |= now_s >= max(request.submitted_s, self._probed_at_s) + self._silence_s
                    request.resend_at_s = None
                    self._await_answer(request, now_s)
                    instructions.send.append(self._frames(request))
            else:
                silent |= now_s >= self._check_at_s(request)
        if (silent or self._has_given_up) and self._probe_id is None:
            instructions.send.append(self._new_probe(now_s))
        self.due_s = self._earliest_s()
        return instructions

    def wake_at_s(self) -> float | None:
        """Return when to call `tick` next, or None while nothing is pending."""
        return self.due_s if self._pending or self._probe_id is not None or self._has_given_up else None

    def close(self, error: PubSubError, now_s: float) -> None:
        """Fail all pending requests."""
        for request in list(self._pending.values()):
            self._finish(request, now_s, error=error)

    def refused(self, error: PubSubError, now_s: float) -> None:
        """Fail the handshake, the pending requests and, if the credentials are at fault, the listeners."""
        self.hello_error = error
        self.close(error, now_s)
        self._greeting_new_socket = True  # the listeners are registered again if the cluster relents
        if isinstance(error, AuthenticationError):
            self.listen_errors.update(dict.fromkeys(self._listening, error))

    def _due(self, at_s: float) -> None:
        self.due_s = min(self.due_s, at_s)

    def _earliest_s(self) -> float:
        times = [request.deadline_s for request in self._pending.values()]
        for request in self._pending.values():
            if request.resend_at_s is None:
                if self._probe_id is None:
                    times.append(self._check_at_s(request))
            elif not self._greeting_new_socket:  # otherwise it is sent after the handshake
                times.append(request.resend_at_s)
        if self._probe_id is not None:
            times.append(self._probe_due_s)
        return min(times, default=math.inf)

    def _check_at_s(self, request: Request) -> float:
        return max(request.awaited_s, self._probed_at_s) + self._silence_s

    def _next_id(self) -> str:
        self._request_count += 1
        return f"{self.client_id}-{self._request_count}"

    def _new_probe(self, now_s: float) -> list[Buffer]:
        self._probe_id, self._has_given_up = self._next_id(), False
        self._first_probed_s = now_s
        self._note_progress()
        return self._probe_frames(now_s)

    def _probe_frames(self, now_s: float) -> list[Buffer]:
        assert self._probe_id is not None
        self._probed_at_s, self._probe_due_s = now_s, now_s + self._silence_s
        self._due(self._probe_due_s)
        number = f"{CONNECTION_MARK}{self.reconnect_count}" if self.reconnect_count else ""
        return hello_frames(self.client_id + number, self._probe_id)

    def _note_progress(self) -> None:
        if self._tcp is not None:
            self._progressed_s = self._tcp.progressed_at_s()

    def _reset_patience(self, now_s: float) -> None:
        if now_s >= self._patient_until_s:
            self._patience_s = 2 * self._silence_s

    def _dead_at_s(self) -> float:
        """Return when the connection counts as dead, if the probe stays unanswered and nothing moves."""
        if self._endpoint.startswith("ipc://"):  # its end is always reported
            return math.inf
        self._note_progress()
        quiet_s = max(self._first_probed_s - self._silence_s, self.alive_at_s, self._progressed_s)
        return quiet_s + (self._patience_s if self._is_greeted else 2 * self._silence_s)

    def _probe_again(self, instructions: Instructions, now_s: float) -> None:
        # A slow cluster keeps its connection: a new one would discard the notifications in transit.
        if self._is_lost or now_s >= (dead_at_s := self._dead_at_s()):
            if self._is_greeted:
                # A proxy's buffer hides a message's progress, so the next attempt to send it gets more time.
                self._patience_s = min(2 * self._patience_s, PATIENCE_S_MAX)
                if self._tcp is not None and not self._tcp.sees_progress:
                    # Here a slow reply looks dead too, and may come only in a later call, after small ones.
                    self._patient_until_s = now_s + PATIENCE_KEPT_S
            self.reconnect_count += 1
            self._is_lost, self._greeting_new_socket = False, True
            instructions.reconnect = True
            instructions.send.append(self._new_probe(now_s))
            return
        if dead_at_s == math.inf or (self.heard_at_s or -math.inf) > self._probed_at_s:
            # The reply may have been dropped. The same id, so that a late answer to the earlier probe counts.
            instructions.send.append(self._probe_frames(now_s))
        self._probe_due_s = min(dead_at_s, now_s + self._silence_s)

    def _on_error(self, request: Request, error: PubSubError, now_s: float) -> None:
        can_wait = self.waits_for_quota and isinstance(error, QuotaError) and "retry_after_s" in error.fields
        if isinstance(error, BusyError):
            is_queue_full = error.fields.get("limit_name") == "backlog_max"
            can_wait = not is_queue_full or (self.waits_for_full_queue and not request.can_shrink)
            if error.fields.get("limit_name") in _LIMITS_OF_ONE_QUEUE:
                self._order.let_pass(request.place)
        if request.place is not None and is_out_of_order(error):
            can_wait = not request.place.is_stranded
            if request.refusal is None:  # it must not fail for another's fault because the caller was away
                request.deadline_s = max(request.deadline_s, now_s + request.timeout_s)
        if not (can_wait and self._retry_later(request, error, now_s)):
            self._finish(request, now_s, error=error)

    def _finish(
        self, request: Request, now_s: float, reply: Message | None = None, error: PubSubError | None = None
    ) -> None:
        request.reply, request.error, request.finished_at_s = reply, error, now_s
        request.finished, request.follows = True, None
        if request.place is not None:  # first, or Ctrl-C could leave a place that no deadline ends
            self._order.remove(request.place, has_failed=error is not None)
        del self._pending[request.request_id]
        if request.on_finish is not None:
            self.finished.append(request)

    def _retry_later(self, request: Request, error: PubSubError, now_s: float) -> bool:
        pause_s = error.fields.get("retry_after_s", 0.0)
        pause_s = float(pause_s) if isinstance(pause_s, int | float) else 0.0
        resend_at_s = now_s + max(pause_s, 0.001)
        if request.place is not None and request.place.earlier is not None and is_out_of_order(error):
            resend_at_s = self._pending[request.place.earlier.request_id].resend_at_s or resend_at_s
        # A full queue or a quota has nothing to do with the compilation, so it gets no more time.
        lacks_workers = isinstance(error, BusyError) and error.fields.get("limit_name") != "backlog_max"
        # A retry that is still unanswered at the deadline would end as a timeout, which names no queue.
        answer_s = 0.0
        if request.resent_s is not None and not lacks_workers:
            answer_s = ANSWER_MARGIN * (now_s - request.resent_s)
        if resend_at_s + answer_s >= request.deadline_s and not (request.may_renew and lacks_workers):
            return False
        request.resend_at_s, request.refusal = resend_at_s, error
        self._due(resend_at_s)
        return True

    def _on_probe_answer(self, message: Message, now_s: float) -> Instructions:
        self._probe_id = None
        if self._has_given_up:
            self._due(now_s)
        elif self._tcp is not None:  # all that was given up has arrived
            self._tcp.discard_at_close(False)
        if self._is_greeted:
            self._reset_patience(now_s)
        if message.op == ERROR:
            self.refused(_error_of(message), now_s)
            return NOTHING
        previous, self.hello = self.hello, message.header
        self.greeted_at_s = now_s
        is_working = message.header.get("working") is True
        is_compiling = message.header.get("compiling") is True
        self._compiles_until_s = now_s + WORKER_START_S_MAX if is_compiling else -math.inf
        new_run = previous is not None and coordinator_run_of(previous) != coordinator_run_of(message.header)
        new_place = new_run or self._greeting_new_socket
        self._greeting_new_socket, self._reconnect_pause_s = False, 0.0
        if new_place:
            for request_id in self._relistens:
                self._pending.pop(request_id, None)
            self._relistens.clear()
            self._unregistered = deque(self._listening)
        else:
            self._unregistered.extend(self._after_hello)
        self._after_hello.clear()
        self._losses = message.header.get("losses"), self.unsent_count
        was_slow = now_s >= self._first_probed_s + self._silence_s
        resent, is_delayed = [], is_compiling or is_working
        for request in self._pending.values():
            request.may_renew |= is_delayed and now_s < request.submitted_s + WORKER_START_S_MAX
            request.crossed_restart |= new_run and request.is_sent
            waits_on_purpose = request.resend_at_s is not None and not new_place
            may_resend = request.resend_count < RESENDS_MAX or request.deadline_s == math.inf
            may_resend &= request.losses != self._losses
            if was_slow:  # the request may have been in transit until now
                request.awaited_s = now_s
            is_overdue = now_s >= request.awaited_s + 3 * self._silence_s * 2 ** min(request.resend_count, 2)
            if not waits_on_purpose and (new_place or (is_overdue and may_resend)):
                request.resend_count += not new_place
                if new_place and request.op == Op.RECEIVE:  # the cluster is back, and may wait on purpose
                    request.deadline_s = max(request.deadline_s, now_s + self._silence_s)
                request.resend_at_s, request.is_sent = None, True
                self._await_answer(request, now_s)
                resent.append(self._frames(request))
        # Listeners first, so that they hear the matches of the resent batches.
        return Instructions(send=self._next_listens(now_s) + resent)

    def _next_listens(self, now_s: float) -> list[list[Buffer]]:
        """Return the next `listen` requests. They have no deadline: a listener is never given up."""
        messages = []
        while self._unregistered and len(self._relistens) < RELISTENS_IN_FLIGHT_MAX:
            key = self._unregistered.popleft()
            if key in self._listening:
                request, instructions = self.submit(Op.LISTEN, self._listening[key], (), now_s, math.inf)
                self._relistens[request.request_id] = key
                messages += instructions.send
        return messages

    def _on_relisten(self, request: Request, now_s: float) -> Instructions:
        key = self._relistens.pop(request.request_id)
        if request.error is None:
            self.listen_errors.pop(key, None)
        elif key in self._listening:
            self.listen_errors[key] = request.error
            self.listen_again([key])
        return Instructions(send=self._next_listens(now_s))

    def _await_answer(self, request: Request, now_s: float) -> None:
        request.awaited_s = request.resent_s = now_s
        self._due(now_s + self._silence_s)

    def _excuse_followers(self, now_s: float) -> None:
        """Do not count the time that a request has waited behind the previous one of its call."""
        for request in self._pending.values():  # in the order sent, so an extension is passed on
            if now_s >= request.deadline_s and (previous := request.follows) is not None:
                if self.is_pending(previous):
                    request.deadline_s = max(request.deadline_s, previous.deadline_s)
                elif previous.reply is not None and previous.finished_at_s is not None:
                    request.deadline_s = max(request.deadline_s, previous.finished_at_s + request.timeout_s)

    def _renew(self, now_s: float) -> bool:
        """Give overdue requests more time if they may have it; return whether there were any."""
        overdue = [one for one in self._pending.values() if now_s >= one.deadline_s and _may_renew(one)]
        for request in overdue:
            request.deadline_s = now_s + request.timeout_s
            request.may_renew, request.is_renewed = False, True
        if overdue and now_s < self._compiles_until_s and not self._has_warned_of_compiling:
            self._has_warned_of_compiling = True
            log.warning("waiting for the cluster to compile its kernels (first use only)")
        return bool(overdue)

    def _expire(self, now_s: float) -> None:
        for request in [r for r in self._pending.values() if now_s >= r.deadline_s]:
            self._finish(request, now_s, error=self.no_reply(f"no answer to `{request.op}` came in time"))
            self._give_up(request)

    def no_reply(self, condition: str) -> ReplyTimeoutError:
        """Return the error for a request that timed out; over TCP, it names the step that failed."""
        remedy, fields = NO_REPLY_REMEDY, {}
        if self._tcp is not None:
            step, cause, remedy = self._tcp.failure()
            condition, fields = f"{condition}: {cause}" if cause else condition, {"step": step.name.lower()}
        return ReplyTimeoutError(
            condition,
            seen=self._endpoint,
            remedy=remedy,
            endpoint=self._endpoint,
            reconnect_count=self.reconnect_count,
            cluster_answered_before=self.hello is not None,
            **fields,
        )


def _may_renew(request: Request) -> bool:
    """A batch that has spent its time behind another gets, once, a time of its own."""
    was_held_back = request.refusal is not None and is_out_of_order(request.refusal)
    return request.may_renew or (was_held_back and not request.is_renewed)


def _pushed(message: Message) -> Instructions:
    """Return the instructions for a message that answers no request."""
    if message.op == BULK:
        return Instructions(bulk=[message])
    if message.op == NOTIFY:
        return Instructions(notifications=[message.header])
    if message.op == INVITE:
        return Instructions(invitations=[message.header])
    raise ProtocolError("the cluster sent an op that only clients send", seen=message.op)


def _begun(message: Message) -> Instructions:
    """Return the instructions for a `listen` reply."""
    return Instructions(listening=[message.header]) if message.op == REPLY else NOTHING


def _joined(instructions: Sequence[Instructions]) -> Instructions:
    """Merge the instructions for several replies."""
    found = [one for one in instructions if one is not NOTHING]
    if not found:
        return NOTHING
    return Instructions(
        send=[frames for one in found for frames in one.send],
        listening=[header for one in found for header in one.listening],
    )


def _error_of(message: Message) -> PubSubError:
    body = message.header.get("error")
    if not isinstance(body, dict):
        return ProtocolError("an error reply has no `error` field", seen=body)
    return error_from_dict(body)


def hello_frames(client_id: str, request_id: str) -> list[Buffer]:
    """Return the frames of a ``hello`` request."""
    return request_frames(
        Op.HELLO, request_id, {"client": client_id, "version": PROTOCOL_VERSION, "replies": True}
    )


def coordinator_run_of(hello: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return what identifies one run of one cluster's coordinator."""
    return hello.get("cluster_id"), hello.get("life")


def check_version(hello: Mapping[str, Any]) -> None:
    """Check that a cluster speaks our version of the protocol; raise `ProtocolError` if not."""
    if hello.get("version") != PROTOCOL_VERSION:
        raise ProtocolError(
            "the cluster uses a different protocol version",
            seen=hello.get("version"),
            limit=PROTOCOL_VERSION,
            remedy="Use the same version of pubsub-cluster on both sides.",
        )
