"""Load on a cluster under faults: threads that publish, match, change subscriptions and listen.

The threads do not know of the kills. Anything that `docs/reference/protocol.md` (Retries) does not allow is a
violation. Answers go to the model, which compares them with the naive matcher.
"""

import os
import random
import sys
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
from catalogue_model import Answer, CatalogueModel, OwnerRows, owner_of, rows_of_owner
from killer import COMPILER, COORDINATOR, MAINTENANCE, RETAINER, SHAPES, WORKER
from listener_model import ListenerModel
from retained_model import RetainedModel

from pubsub_cluster import SharedIndex
from pubsub_cluster.base.errors import (
    AuthenticationError,
    ClusterError,
    DuplicateIdError,
    PoisonBatchError,
    PubSubError,
    ReplyTimeoutError,
    StoreError,
    UnknownIdError,
)
from pubsub_cluster.calls.changes import results_of
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.client import Client
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.client.pending import Pending
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.staging import QUICK_SIZE_BYTES_MAX

PATIENCE_S = float(os.environ.get("FAULT_PATIENCE_S", "120"))
"""Longer than a series of restarts takes where nothing else runs: what is answered later counts as lost."""
LISTENED_OWNER = "owner0"
IDS_PER_CHURNER = 150
CHANGES_PER_REQUEST_MAX = 40
IN_FLIGHT = 4
KILL_SEEN_S = 10.0
ANSWERS_REMEMBERED = 20_000
ANSWERS_WAITING_MAX = 200
RESIZE_PAUSE_S_MAX = 12.0
RETAINED_SHARE = 0.3
RETAINED_S = 8.0
BACKUP_PAUSE_S_MAX = 6.0
ROTATION_PAUSE_S = 3.0
COMPILE_PAUSE_S = 1.0
LONG_TEXT = "x" * QUICK_SIZE_BYTES_MAX


class _Sent(NamedTuple):
    """A batch in flight; `run_id` names the coordinator's run in which it was sent, or an earlier run."""

    pending: Pending
    batch_id: str
    events: npt.NDArray[np.int64]
    kills_before: int
    run_id: str
    valid_until: int | None
    at_s: float


@dataclass
class Load:
    """What the threads share.

    Attributes
    ----------
    data_dir : Path
    model : CatalogueModel
    expressions : list of str
    events : list of dict
    login : dict
        Arguments of `Client` for this tenant; empty for the owner, who also administers the cluster.
    pause_s : float
        Between a publisher's batches and between a churner's requests.
    was_full_since : callable
        Whether the volume was full since a monotonic time; only then may a write be refused.
    counts : Counter
    kills : dict of str to int
        By kind, so far: a batch may be refused as poison only when two workers were killed meanwhile, and
        retained events may be lost only with the retainer or the coordinator.
    """

    data_dir: Path
    model: CatalogueModel
    expressions: list[str]
    events: list[dict[str, Any]]
    kills: Mapping[str, int]
    login: dict[str, Any] = field(default_factory=dict)
    pause_s: float = 0.05
    was_full_since: Callable[[float], bool] = lambda _: False
    counts: Counter[str] = field(default_factory=Counter)
    stopping: threading.Event = field(default_factory=threading.Event)
    retained: RetainedModel = field(init=False)
    listeners: ListenerModel = field(init=False)
    _listening: threading.Barrier = field(default_factory=lambda: threading.Barrier(3))
    _published: threading.Event = field(default_factory=threading.Event)
    _answers: deque[Answer] = field(default_factory=deque)
    _notifications: deque[tuple[float, Notification]] = field(default_factory=deque)
    _owner_rows: dict[tuple[str, str], OwnerRows] = field(default_factory=dict)
    _heard: Counter[tuple[str, str, int, str]] = field(default_factory=Counter)
    _threads: list[threading.Thread] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.retained = RetainedModel(self.model, self.count, self._run_count)
        self.listeners = ListenerModel(self.model.violation)

    def connect(self, **options: Any) -> Client:
        """Return a client of this load's tenant."""
        return Client(self.data_dir, timeout_s=PATIENCE_S, **self.login, **options)

    def _check_own(self, event: dict[str, Any]) -> None:
        if event["of"] != self.events[0]["of"]:
            self.model.violation(f"the tenant {self.events[0]['of']} was sent {event}")

    def _is_excused(self, error: PubSubError, since_s: float) -> bool:
        """Return whether a full volume explains a refusal."""
        is_excused = isinstance(error, StoreError) and self.was_full_since(since_s)
        self.count("writes refused on a full volume", is_excused)
        return is_excused

    def _run_count(self) -> int:
        """Count the deaths that lose retained events."""
        return self.kills[COORDINATOR] + self.kills[RETAINER]

    def start(self, publishers: int, churners: int, seed: int, with_resizes: bool) -> None:
        """Start the threads."""
        self._spawn([(self._listen, ()), (self._listen_durably, ())])
        self._listening.wait(PATIENCE_S)
        jobs: list[tuple[Callable[..., None], tuple[Any, ...]]] = [
            (self._publish, (idx, random.Random(f"p{idx}-{seed}"))) for idx in range(publishers)
        ]
        jobs += [(self._churn, (idx, random.Random(f"c{idx}-{seed}"))) for idx in range(churners)]
        index = SharedIndex(self.data_dir, tenant=self.events[0]["of"])
        jobs.append((self._read, (index, random.Random(f"s-{seed}"))))
        if with_resizes and not self.login:
            jobs.append((self._resize, (random.Random(f"r-{seed}"),)))
        if not self.login:
            jobs += [(self._rotate, ()), (self._compile, ())]
            jobs.append((self._back_up, (random.Random(f"b-{seed}"),)))
        self._spawn(jobs)

    def _spawn(self, jobs: list[tuple[Callable[..., None], tuple[Any, ...]]]) -> None:
        for job, arguments in jobs:
            thread = threading.Thread(target=self._guarded, args=(job, arguments), daemon=True)
            thread.start()
            self._threads.append(thread)

    def stop(self) -> None:
        """Stop the load after pending requests are answered."""
        self.stopping.set()
        for place, thread in reversed(list(enumerate(self._threads))):
            if place < 2:  # the listeners
                self._published.set()
            thread.join(PATIENCE_S + 10.0)
            if thread.is_alive():
                self.model.violation("a client hangs beyond its time limit")

    def abandon(self) -> None:
        """Tell every thread to end, without waiting."""
        self.stopping.set()
        self._published.set()

    def judge(self) -> None:
        """Check the answers whose catalogue version is certain."""
        settled = self.model.settled_version()
        for _ in range(len(self._answers)):
            answer = self._answers.popleft()
            if answer.version > settled:
                self._answers.append(answer)
                continue
            self.model.judge(answer)
            self.counts["answers judged"] += 1
            self.counts["events judged"] += len(answer.events)
        self._judge_notifications()
        self.retained.settle()

    @property
    def waiting(self) -> int:
        """The number of answers that cannot be checked yet."""
        return len(self._answers)

    def _guarded(self, job: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        try:
            job(*arguments)
        except Exception as error:
            self.model.violation(f"{job.__name__.strip('_')} ended: {type(error).__name__}: {error}")

    def count(self, what: str, number: int = 1) -> None:
        """Count under the lock: several threads count the same things."""
        with self._lock:
            self.counts[what] += number

    # ---- publishers ----------------------------------------------------------------------------

    def _publish(self, number: int, draw: random.Random) -> None:
        publisher = f"publisher{number}"
        sent = 0
        with self.connect(publisher=publisher) as client:
            _wait_for_cluster(client)
            in_flight: deque[_Sent] = deque()
            while not self.stopping.is_set():
                size = draw.choice((1, 3, 10, 40, 120))
                events = np.array([draw.randrange(len(self.events)) for _ in range(size)], np.int64)
                batch_id = f"{number}-{sent}"
                sent += 1
                retained = draw.random() < RETAINED_SHARE
                valid_until = int((time.time() + RETAINED_S) * 1e6) if retained else None
                result = self.retained.about_to_publish(publisher, batch_id, events, valid_until)
                kills = self.kills[WORKER]  # before sending, since this thread may be descheduled right after
                at_s = time.monotonic()
                pending = client.publish_soon(
                    [self.events[idx] for idx in events.tolist()],
                    ids=True,
                    batch_id=batch_id,
                    valid_until=result,
                )
                run_id = client.hello()["life"]
                sent_now = _Sent(pending, batch_id, events, kills, run_id, valid_until, at_s)
                in_flight.append(sent_now)
                if len(in_flight) >= IN_FLIGHT:
                    self._take(client, in_flight.popleft(), draw.random() < 0.05)
                client.receive(self.pause_s * draw.random() * 2)
                while len(self._answers) > ANSWERS_WAITING_MAX and not self.stopping.is_set():
                    client.receive(self.pause_s)  # let the checks catch up on a slow machine
            while in_flight:
                self._take(client, in_flight.popleft(), False)

    def _judge_poison(self, batch_id: str, kills_before: int, error: PoisonBatchError) -> None:
        """Two workers must have died; the answer may arrive before the killer has counted the second."""
        deadline_s = time.monotonic() + KILL_SEEN_S
        while self.kills[WORKER] - kills_before < 2 and time.monotonic() < deadline_s:
            time.sleep(0.01)
        if self.kills[WORKER] - kills_before < 2:
            self.model.violation(
                f"batch {batch_id} is poison although no two workers died meanwhile: {error}"
            )
        self.count("batches refused after two deaths")

    def _take(self, client: Client, sent: _Sent, again: bool) -> None:
        try:
            matches = sent.pending.result(strict=False)
        except PoisonBatchError as error:
            self._judge_poison(sent.batch_id, sent.kills_before, error)
            return
        except PubSubError as error:
            if not self._is_excused(error, sent.at_s):
                self.model.violation(f"batch {sent.batch_id} of {client.publisher} was not answered: {error}")
            return
        if sent.valid_until is not None:
            self.retained.answered(client.publisher, sent.batch_id)
        answer = self._answered(client, sent, matches, sent.pending._request.crossed_restart or again)
        self.count("batches sent to two runs", sent.pending._request.crossed_restart)
        rows = rows_of_owner(answer, LISTENED_OWNER)
        self.listeners.answered(
            client.publisher, sent.batch_id, [idx for idx, ids in rows.ids.items() if ids]
        )
        with self._lock:
            self._owner_rows[client.publisher, sent.batch_id] = rows
            if len(self._owner_rows) > ANSWERS_REMEMBERED:
                del self._owner_rows[next(iter(self._owner_rows))]
        if again:
            self._publish_again(client, sent, answer)

    def _answered(self, client: Client, sent: _Sent, matches: Matches, crossed_restart: bool) -> Answer:
        if matches.refused:
            self.model.violation(f"batch {sent.batch_id}: events refused: {matches.refused}")
        self.model.saw(matches.version)
        assert matches.offsets is not None and matches.handles is not None and matches.ids is not None
        answer = Answer(
            client.publisher,
            sent.batch_id,
            sent.events,
            matches.version,
            matches.offsets,
            matches.handles,
            matches.ids,
            crossed_restart,
        )
        self._answers.append(answer)
        self.count("batches answered")
        return answer

    def _publish_again(self, client: Client, sent: _Sent, answer: Answer) -> None:
        """Within one incarnation a batch id gives the same answer; after a restart it is matched again."""
        events = [self.events[idx] for idx in sent.events.tolist()]
        kills = self.kills[WORKER]
        try:
            matches = client.publish(
                events, ids=True, strict=False, batch_id=sent.batch_id, valid_until=sent.valid_until
            )
        except PoisonBatchError as error:
            self._judge_poison(sent.batch_id, kills, error)
            return
        except StoreError as error:
            if self._is_excused(error, sent.at_s):
                return
            raise
        self.count("batches published again")
        second = self._answered(client, sent, matches, True)
        if second.version == answer.version and np.array_equal(second.handles, answer.handles):
            return
        with self.connect() as fresh:
            _wait_for_cluster(fresh)
            if fresh.hello()["life"] == sent.run_id:
                self.model.violation(f"batch {sent.batch_id} was published again and answered differently")

    # ---- the reader ----------------------------------------------------------------------------

    def _read(self, index: SharedIndex, draw: random.Random) -> None:
        """Match with one `SharedIndex` for the whole run; it may refuse only while a coordinator is down."""
        kills = self.kills[COORDINATOR]
        refused_since_s: float | None = None
        with index:
            while not self.stopping.wait(self.pause_s * draw.random() * 4):
                if len(self._answers) > ANSWERS_WAITING_MAX:
                    continue
                try:
                    self._read_once(index, draw)
                except ClusterError:
                    self.count("shared reads refused")
                    refused_since_s = refused_since_s or time.monotonic()
                    if time.monotonic() - refused_since_s > PATIENCE_S:
                        raise
                    continue
                if refused_since_s is None:
                    continue
                deadline_s = time.monotonic() + KILL_SEEN_S
                while self.kills[COORDINATOR] == kills and time.monotonic() < deadline_s:
                    time.sleep(0.01)  # until the killer has counted
                if self.kills[COORDINATOR] == kills:
                    self.model.violation("a SharedIndex refused a call although no coordinator died")
                kills, refused_since_s = self.kills[COORDINATOR], None

    def _read_once(self, index: SharedIndex, draw: random.Random) -> None:
        picked = [draw.randrange(len(self.events)) for _ in range(draw.choice((1, 10, 40)))]
        events = [self.events[idx] for idx in picked]
        known = self.model.seen_version
        found = index.match_many(events, ids=True)
        if found.version < known:
            self.model.violation(f"a SharedIndex answered at version {found.version}, after {known} was seen")
        assert found.offsets is not None and found.handles is not None and found.ids is not None
        matches = found.offsets, found.handles, found.ids
        self._answers.append(Answer("a SharedIndex", "-", np.array(picked), found.version, *matches, False))
        self.count("shared reads")
        # `match` reports no version, so it is checked between two batches with equal versions.
        alone = index.match(events[0])
        if index.match_many([]).version == found.version and alone != found.ids_of(0):
            self.model.violation(f"SharedIndex.match and match_many differ at version {found.version}")

    # ---- churners ------------------------------------------------------------------------------

    def _churn(self, number: int, draw: random.Random) -> None:
        live: dict[str, int] = {}
        ids = [f"s{number}.{idx}" for idx in range(IDS_PER_CHURNER)]
        with self.connect() as client:
            _wait_for_cluster(client)
            self._change(client, Op.SUBSCRIBE, draw.sample(ids, IDS_PER_CHURNER // 2), live, draw)
            while not self.stopping.is_set():
                dead = [name for name in ids if name not in live]
                op = draw.choice((Op.SUBSCRIBE, Op.UPDATE, Op.UNSUBSCRIBE))
                among = dead if op is Op.SUBSCRIBE else sorted(live)
                size = min(len(among), draw.choice((1, 1, 5, CHANGES_PER_REQUEST_MAX)))
                if size:
                    self._change(client, op, draw.sample(among, size), live, draw)
                if draw.random() < 0.1 and not self.login:
                    client.tune_now()  # so that generations are built and swapped all the time
                client.receive(self.pause_s * draw.random() * 2)

    def _change(
        self, client: Client, op: Op, names: list[str], live: dict[str, int], draw: random.Random
    ) -> None:
        new = [None if op is Op.UNSUBSCRIBE else draw.randrange(len(self.expressions)) for _ in names]
        changes = [self.model.begin(name, one) for name, one in zip(names, new, strict=True)]
        body: dict[str, Any] = {"ids": names}
        if op is not Op.UNSUBSCRIBE:
            items = [
                {"id": name, "expr": self.expressions[one]}
                for name, one in zip(names, new, strict=True)
                if one is not None
            ]
            if op is Op.SUBSCRIBE:
                items = [{**item, "owner": owner_of(str(item["id"]))} for item in items]
            body = {"items": items}
        session = client._session
        asked, at_s = self.retained.moment(), time.monotonic()
        try:
            request = run(session.send(op, body))
            reply = run(session.wait(request))
        except ReplyTimeoutError as error:
            self.model.violation(f"{len(names)} changes had no answer in {PATIENCE_S} s: {error}")
            raise
        version = int(reply.header["version"])
        self.count("changes sent to two runs", len(names) * request.crossed_restart)
        for name, one, change, result in zip(names, new, changes, results_of(reply, len(names)), strict=True):
            if isinstance(result, PubSubError) and not _done_before(op, result, request.crossed_restart):
                if not self._is_excused(result, at_s):
                    self.model.violation(f"{op} of {name} was refused: {result}")
                self.model.refused(name, change)
                continue
            self.model.acknowledged(change, version)
            self.count("changes acknowledged")
            if one is None:
                live.pop(name)
                continue
            live[name] = one
            if op is Op.SUBSCRIBE and not isinstance(result, PubSubError):
                self.retained.judge(one, result.get("retained"), asked)
                for found in result.get("retained", {}).get("events", ()):
                    self._check_own(found["event"])
            if op is Op.SUBSCRIBE and not isinstance(result, PubSubError):
                self.model.handle_given(name, int(result["handle"]))

    def _compile(self) -> None:
        """Keep the compiler process in use, in a tenant of its own. Only its death may refuse an update."""
        with self.connect(tenant="compiled") as client:
            _wait_for_cluster(client)
            stored = "n = 0"
            client.subscribe(stored, id="long")
            while not self.stopping.wait(COMPILE_PAUSE_S):
                expression = f'n = {self.counts["long expressions compiled"]} OR text = "{LONG_TEXT}"'
                at_s = time.monotonic()
                try:
                    client.update("long", expression)
                    stored = expression
                    self.count("long expressions compiled")
                except StoreError as error:
                    if not self._is_excused(error, at_s):
                        raise
                except ClusterError as error:
                    self.count("compilations failed")
                    self.stopping.wait(COMPILE_PAUSE_S)  # until the killer has counted
                    if self.counts["compilations failed"] > self.kills[COMPILER]:
                        self.model.violation(f"an update failed although no compiler died: {error}")
                if [one["expr"] for one in client.describe_many(["long"], expressions=True)] != [stored]:
                    self.model.violation("the long expression is not the last one acknowledged")

    # ---- the operator --------------------------------------------------------------------------

    def _resize(self, draw: random.Random) -> None:
        """Change the number of workers periodically; a resize that a death aborted is not repeated."""
        with self.connect() as client:
            _wait_for_cluster(client)
            while not self.stopping.wait(draw.random() * RESIZE_PAUSE_S_MAX):
                try:
                    client.resize(*draw.choice(SHAPES), wait=False)
                    self.count("resizes")
                except ClusterError:
                    self.count("resizes refused")  # the previous resize is still running

    def _rotate(self) -> None:
        """Rotate an account repeatedly; after any kill, only its latest token may work."""
        with self.connect() as client:
            _wait_for_cluster(client)
            new = client.account_add("rotated", roles=["publisher"])["token"]
            while not self.stopping.is_set():
                at_s = time.monotonic()
                try:
                    old, new = new, client.account_rotate("rotated")["token"]
                except StoreError as error:
                    if not self._is_excused(error, at_s):
                        raise
                    old = "psc_never_issued"
                self.stopping.wait(ROTATION_PAUSE_S)
                if self._is_accepted(old) or not self._is_accepted(new):
                    self.model.violation("an acknowledged rotation was undone")
                self.count("accounts rotated")

    def _is_accepted(self, token: str) -> bool:
        try:
            with self.connect(token=token) as client:
                _wait_for_cluster(client)
        except AuthenticationError:
            return False
        return True

    def _back_up(self, draw: random.Random) -> None:
        """Back up periodically; only deaths of the coordinator or maintenance process excuse a failure."""
        path = self.data_dir.parent / "under_load.backup"
        with self.connect() as client:
            _wait_for_cluster(client)
            while not self.stopping.wait(draw.random() * BACKUP_PAUSE_S_MAX):
                before, at_s = (self.kills[COORDINATOR], self.kills[MAINTENANCE]), time.monotonic()
                try:
                    client.backup(path, full=False, timeout_s=PATIENCE_S)
                    self.count("backups")
                except PubSubError as error:
                    self.count("backups failed")
                    if self._is_excused(error, at_s):
                        continue
                    self.stopping.wait(KILL_SEEN_S)  # until the killer has counted
                    if self.kills[COORDINATOR] == before[0] and self.kills[MAINTENANCE] < before[1] + 2:
                        self.model.violation(f"a backup failed without a death: {error}")

    # ---- the listener --------------------------------------------------------------------------

    def _listen(self) -> None:
        """Listen once for the whole run, so that the client has to restore the listener itself."""
        with self.connect() as client, client.listen(LISTENED_OWNER, timeout_s=0.5) as listener:
            self._listening.wait(PATIENCE_S)
            while not self._published.is_set():
                for result in listener:
                    self._notifications.append((time.monotonic(), result))
                    self.count("notifications")
                    self.count("live notifications lost and reported", result.dropped)
                    self._check_own(result.event)
                    self.listeners.live(result, listener.interruptions)
            deadline_s = time.monotonic() + PATIENCE_S
            while self.listeners.missing and time.monotonic() < deadline_s:
                time.sleep(0.05)
            self.listeners.finish(listener.interruptions, self.kills[COORDINATOR], "endpoint" in self.login)

    def _listen_durably(self) -> None:
        with (
            self.connect() as client,
            client.listen(LISTENED_OWNER, durable="faults", timeout_s=0.5) as inbox,
        ):
            self._listening.wait(PATIENCE_S)
            while self._threads[0].is_alive():  # the live listener, which waits for what is missing
                for notification in inbox:
                    self.count("durable notifications")
                    self._check_own(notification.event)
                    self.listeners.durable(notification)

    def _judge_notifications(self) -> None:
        """A notification must agree with the answer; only a batch matched by two incarnations may repeat."""
        for _ in range(len(self._notifications)):
            at_s, result = self._notifications.popleft()
            with self._lock:
                known = self._owner_rows.get((result.publisher, result.batch_id))
            if known is not None:
                self._judge_notification(result, known)
            elif time.monotonic() - at_s < PATIENCE_S:
                self._notifications.append((at_s, result))  # its batch is not answered yet

    def _judge_notification(self, result: Notification, known: OwnerRows) -> None:
        self.counts["notifications judged"] += 1
        for name in result.ids:
            key = (sys.intern(result.publisher), result.batch_id, result.event_index, sys.intern(name))
            self._heard[key] += 1
            is_repeat = self._heard[key] > 1
            self.counts["notifications repeated"] += is_repeat
            in_answer = name in known.ids.get(result.event_index, ())
            if known.crossed_restart:
                if not in_answer and not self.model.may_match(name, int(known.events[result.event_index])):
                    self.model.violation(f"notification {key} can never have been right")
            elif is_repeat or not in_answer:
                self.model.violation(f"notification {key} is {'a repeat' if is_repeat else 'wrong'}")


def _done_before(op: Op, error: PubSubError, crossed_restart: bool) -> bool:
    """Return whether a refusal only means that the first attempt of a retried request succeeded."""
    result = {Op.SUBSCRIBE: DuplicateIdError, Op.UNSUBSCRIBE: UnknownIdError}.get(op)
    return crossed_restart and result is not None and isinstance(error, result)


def _wait_for_cluster(client: Client) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            client.hello()
            return
        except ReplyTimeoutError:  # no socket file while a coordinator starts
            if time.monotonic() > deadline_s:
                raise
            time.sleep(0.05)
