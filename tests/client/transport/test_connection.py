"""The client's state machine, without sockets and with a simulated clock."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.errors import BusyError, LimitError, ProtocolError, ReplyTimeoutError
from pubsub_cluster.client.transport.connection import NOTHING, RESENDS_MAX, Connection, Instructions, Request
from pubsub_cluster.client.transport.heartbeat import HEARTBEAT_FRACTION, HEARTBEAT_S, HeartbeatMonitor
from pubsub_cluster.protocol.messages import Buffer, Op, error_frames, parse_message, reply_frames

SILENCE_S = 2.0


def connected(run_id: str = "a") -> Connection:
    connection = Connection("me", "tcp://host:1", SILENCE_S)
    greet(connection, connection.probe(0.0), run_id, 0.0)
    return connection


def greet(connection: Connection, instructions: Instructions, run_id: str, now_s: float) -> Instructions:
    """Answer the one greeting among the instructions."""
    hellos = [m for m in map(parse_message, instructions.send) if m.op == Op.HELLO]
    assert len(hellos) == 1
    hello = {"cluster_id": "c", "life": run_id, "losses": int(now_s)}  # it keeps losing requests
    return connection.receive(reply_frames(hellos[0].request, hello), now_s)


def ask(connection: Connection, now_s: float = 0.0, timeout_s: float = 60.0) -> Request:
    request, instructions = connection.submit(Op.PING, {}, [], now_s, timeout_s)
    assert instructions.send == [request.frames]
    return request


def ops(instructions: Instructions) -> list[str]:
    return [parse_message(frames).op for frames in instructions.send]


def test_answer_completes_only_its_request() -> None:
    connection = connected()
    first, second = ask(connection), ask(connection)
    connection.receive(reply_frames(second.request_id, {"n": 2}), 0.1)
    assert not first.finished
    assert second.reply is not None and second.reply.header["n"] == 2
    connection.receive(error_frames(first.request_id, LimitError("no")), 0.1)
    assert isinstance(first.error, LimitError)
    assert connection.pending_count == 0


def test_request_ids_never_repeat() -> None:
    connection = connected()
    assert len({ask(connection).request_id for _ in range(100)}) == 100


def test_silence_triggers_a_greeting_before_a_resend() -> None:
    connection = connected()
    request = ask(connection)
    assert connection.wake_at_s() == SILENCE_S
    assert ops(connection.tick(SILENCE_S - 0.01)) == []
    probe = connection.tick(SILENCE_S)
    assert ops(probe) == ["hello"], "a batch of megabytes is not sent to a cluster that may be gone"
    assert greet(connection, probe, "a", 2.1).send == [], "the cluster is there and works on it"
    probe = connection.tick(3 * SILENCE_S)
    assert greet(connection, probe, "a", 6.1).send == [request.frames], "but not for ever"
    assert not request.crossed_restart


def test_a_request_is_sent_again_a_bounded_number_of_times() -> None:
    connection = connected()
    request = ask(connection, timeout_s=1e9)
    sent_count = 0
    now_s = 0.0
    while now_s < 2_000.0:
        wake_s = connection.wake_at_s()
        assert wake_s is not None and wake_s > now_s, "time moves on"
        now_s = wake_s
        instructions = connection.tick(now_s)
        if instructions.send:
            sent_count += greet(connection, instructions, "a", now_s).send.count(request.frames)
    assert sent_count == RESENDS_MAX


def test_restart_resends_all_pending_requests() -> None:
    connection = connected("a")
    connection.set_listening({"owner": "me"}, True)
    first, second = ask(connection), ask(connection)
    again = greet(connection, connection.tick(SILENCE_S), "b", 2.1)
    assert ops(again) == ["listen", "ping", "ping"]
    assert again.send[1:] == [first.frames, second.frames]
    assert first.crossed_restart and second.crossed_restart


def test_listener_notices_a_restart_despite_other_replies() -> None:
    """Only greetings identify the incarnation, so they are due even while answers arrive."""
    connection = connected("a")
    connection.set_listening({"owner": "me"}, True)
    watch = HeartbeatMonitor(connection, ("me", None), 60.0, None)
    greeted_at_s = []
    for step in range(1, 100):
        now_s = step / 10
        connection.receive(reply_frames(ask(connection, now_s).request_id, {}), now_s)
        due = watch.look(now_s)
        if due.send:
            greeted_at_s.append(now_s)
            again = greet(connection, due, "a" if now_s < 5.0 else "b", now_s)
            assert ops(again) == (["listen"] if len(greeted_at_s) == 4 else [])
    assert greeted_at_s == [HEARTBEAT_FRACTION * HEARTBEAT_S * turn for turn in range(1, 7)]


@pytest.mark.parametrize("timeout_s", [0.5, HEARTBEAT_S, 60.0])
def test_quiet_cluster_that_answers_greetings_counts_as_alive(timeout_s: float) -> None:
    connection = connected("a")
    reports: list[None] = []
    watches = [
        HeartbeatMonitor(connection, ("me", None), timeout_s, each)
        for each in (None, lambda: reports.append(None))
    ]
    for turn in range(1, 40):
        now_s = turn * (HEARTBEAT_S + 0.001)  # a waiter wakes slightly later than requested
        due = [watch.look(now_s) for watch in watches]
        sent = [one for one in due if one.send]
        assert len(sent) == 1, "one greeting serves both"
        greet(connection, sent[0], "a", now_s + 0.0015)
    assert not reports


def test_unanswered_greeting_is_reported_once_or_raised() -> None:
    connection = connected("a")
    reports: list[None] = []
    patient = HeartbeatMonitor(connection, ("me", None), 60.0, lambda: reports.append(None))
    other = HeartbeatMonitor(connection, ("me", None), 1.0, None)
    for watch in (patient, other):
        watch.look(HEARTBEAT_S)
    assert not reports
    for turn in (2, 3):
        patient.look(turn * HEARTBEAT_S)
    assert len(reports) == 1
    with pytest.raises(ReplyTimeoutError, match="listening for `me`"):
        other.look(3 * HEARTBEAT_S)
    other.look(3.1 * HEARTBEAT_S)  # a second wait gets the full timeout again


def test_recovery_after_a_reported_silence_is_reported() -> None:
    connection = connected("a")
    reports: list[str] = []
    watch = HeartbeatMonitor(
        connection, ("me", None), 60.0, lambda: reports.append("gone"), lambda: reports.append("back")
    )
    asked = NOTHING
    for turn in range(1, 12):
        now_s = turn * (HEARTBEAT_S + 0.001)
        due = watch.look(now_s)
        asked = due if due.send else asked
        if turn in (4, 5, 9):
            greet(connection, asked, "a", now_s + 0.0015)
    assert reports == ["gone", "back", "gone", "back", "gone"]


def test_an_unanswered_greeting_means_a_new_connection() -> None:
    connection = connected("a")
    connection.set_listening({"owner": "me"}, True)
    request = ask(connection)
    connection.tick(SILENCE_S)
    instructions = connection.tick(2 * SILENCE_S)
    assert instructions.reconnect and ops(instructions) == ["hello"]
    late, nothing_yet = connection.submit(Op.PING, {}, [], 4.0, 60.0)
    assert nothing_yet.send == [], "what is new waits for the greeting"
    again = greet(connection, instructions, "a", 4.1)
    assert ops(again) == ["listen", "ping", "ping"]
    assert again.send[1:] == [request.frames, late.frames]
    assert not request.crossed_restart


def test_new_connections_are_tried_until_the_deadline() -> None:
    connection = connected()
    request = ask(connection, timeout_s=10.0)
    now_s = 0.0
    while not request.finished:
        wake_s = connection.wake_at_s()
        assert wake_s is not None and wake_s > now_s
        now_s = wake_s
        connection.tick(now_s)
    assert now_s == 10.0
    assert isinstance(request.error, ReplyTimeoutError)
    assert "pubsub-cluster status" in str(request.error)
    assert request.error.fields["reconnect_count"] == 3


def test_busy_request_is_resent_after_the_requested_delay() -> None:
    connection = connected()
    request = ask(connection)
    connection.receive(error_frames(request.request_id, BusyError("full", retry_after_s=0.5)), 1.0)
    assert not request.finished
    assert connection.wake_at_s() == 1.5
    assert connection.tick(1.4).send == []
    assert connection.tick(1.5).send == [request.frames]
    connection.receive(reply_frames(request.request_id, {}), 1.6)
    assert request.reply is not None


def test_busy_past_the_deadline_is_returned_as_the_error() -> None:
    connection = connected()
    request = ask(connection, timeout_s=1.0)
    connection.receive(error_frames(request.request_id, BusyError("full", retry_after_s=5)), 0.1)
    assert isinstance(request.error, BusyError)


def test_strays_are_counted_and_dropped() -> None:
    connection = connected()
    request = ask(connection)
    connection.forget(request)
    connection.receive(reply_frames(request.request_id, {}), 0.1)
    connection.receive(reply_frames("someone-else", {}), 0.1)
    assert connection.stray_count == 2
    assert not request.finished


def test_refused_greeting_fails_all_requests() -> None:
    connection = Connection("me", "tcp://host:1", SILENCE_S)
    hello = parse_message(connection.probe(0.0).send[0])
    connection.receive(error_frames(hello.request, ProtocolError("another version")), 0.1)
    assert isinstance(connection.hello_error, ProtocolError)


def test_refused_reregistration_is_reported_to_its_listener() -> None:
    connection = connected("a")
    connection.set_listening({"owner": "me"}, True)
    again = greet(connection, connection.probe(5.0), "b", 5.1)
    listen = parse_message(again.send[0])
    connection.receive(error_frames(listen.request, LimitError("too many listeners")), 5.2)
    assert isinstance(connection.listen_errors["me", None], LimitError)


@pytest.mark.parametrize("frames", [[b"HTTP/1.1 400"], [b"PSC1", b'{"op":"hello","request":"x"}']])
def test_foreign_service_at_the_endpoint_is_reported(frames: list[Buffer]) -> None:
    with pytest.raises(ProtocolError):
        connected().receive(frames, 0.0)


@given(st.lists(st.tuples(st.sampled_from("rbhHt"), st.floats(0.001, 5.0)), max_size=60))
def test_every_request_is_finished_by_its_deadline(steps: list[tuple[str, float]]) -> None:
    """Replies, refusals, greetings of this and another incarnation, and time, in any order."""
    connection = connected("a")
    now_s, run_id = 0.0, "a"
    requests: list[Request] = []
    hello: str | None = None
    for step, pause_s in steps:
        now_s += pause_s
        requests.append(connection.submit(Op.PING, {}, [], now_s, 10.0)[0])
        oldest = next((r for r in requests if not r.finished), None)
        instructions = Instructions()
        if step == "r" and oldest is not None:
            instructions = connection.receive(reply_frames(oldest.request_id, {}), now_s)
        elif step == "b" and oldest is not None:
            busy = BusyError("full", retry_after_s=pause_s)
            instructions = connection.receive(error_frames(oldest.request_id, busy), now_s)
        elif step in "hH" and hello is not None:
            run_id = run_id + "+" if step == "H" else run_id
            instructions = connection.receive(reply_frames(hello, {"cluster_id": "c", "life": run_id}), now_s)
            hello = None
        else:
            instructions = connection.tick(now_s)
        for message in map(parse_message, instructions.send):
            hello = message.request if message.op == Op.HELLO else hello
    connection.tick(now_s + 10.0)
    assert all(request.finished for request in requests)
    assert connection.pending_count == 0


def failure_time(compiles_until_s, answers_until_s=1e9, submitted_s=0.0):
    """Return how long a request with a timeout of 10 s waits for a cluster that answers only greetings."""
    connection, now_s = Connection("me", "ipc://socket"), 0.0

    def answer(instructions):
        for message in map(parse_message, instructions.send):
            if message.op == Op.HELLO and now_s <= answers_until_s:
                connection.receive(
                    reply_frames(message.request, {"compiling": now_s < compiles_until_s}), now_s
                )

    answer(connection.probe(now_s))
    request = ask(connection, submitted_s, 10.0)
    while not request.finished:
        now_s = connection.wake_at_s()
        answer(connection.tick(now_s))
    assert isinstance(request.error, ReplyTimeoutError)
    return now_s - submitted_s


@given(st.floats(0.1, 250))
def test_a_request_gets_its_whole_timeout_after_the_compilation(end_s):
    assert end_s + 10 <= failure_time(compiles_until_s=end_s) <= end_s + 20


def test_waiting_for_a_compilation_is_bounded():
    assert failure_time(compiles_until_s=0) == 10
    assert failure_time(compiles_until_s=60, submitted_s=3_600.0) == 10
    assert failure_time(compiles_until_s=1e9, answers_until_s=35) <= 55
    assert 300 <= failure_time(compiles_until_s=1e9) <= 320


@pytest.mark.parametrize("is_refused", [False, True])
@pytest.mark.parametrize("large_batch_s", [0, 45, 1e9])
def test_a_request_outlasts_a_large_batch_of_its_tenant(is_refused, large_batch_s, caplog):
    connection, now_s = connected(), 0.0
    request = ask(connection, now_s, 10.0)
    sent = [request.frames]
    while not request.finished:
        for message in map(parse_message, sent):
            if message.op == Op.HELLO:
                hello = {"cluster_id": "c", "life": "a", "working": now_s < large_batch_s}
                connection.receive(reply_frames(message.request, hello), now_s)
            elif is_refused:
                connection.receive(error_frames(message.request, BusyError("full", retry_after_s=0.5)), now_s)
        now_s = connection.wake_at_s() or now_s
        sent = connection.tick(now_s).send
    assert 9 <= now_s - min(large_batch_s, 300) <= 20 and not caplog.records


@pytest.mark.parametrize("limit_name", ["backlog_max", "durable_all_bytes_max", "shares_max", None])
def test_only_a_full_queue_takes_an_awaited_batch_out_of_the_order(limit_name: str | None) -> None:
    connection = connected()
    request, _ = connection.submit(Op.PUBLISH, {"batch_id": "a"}, [], 0.0, 60.0)
    request.place.is_awaited = True
    connection.receive(error_frames(request.request_id, BusyError("no", limit_name=limit_name)), 0.1)
    assert not request.finished and connection.is_publishing == (limit_name is None)
