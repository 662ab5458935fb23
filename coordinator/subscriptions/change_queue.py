"""Processes catalogue change requests, from arrival to the durable reply.

A request may have thousands of items. They are staged in short slices, round-robin by connection, so that the
event loop stays responsive. Each slice is committed as a group and applied once durable, and the reply
follows the last group. An invalid item fails alone. A refusal that depends on an uncommitted change (a
duplicate id, say) is reported only if that change commits.

An `apply` request is one group. While it is staged, other requests wait and no other group is in flight.
A large one is applied in steps that become visible together, and other requests wait for that as well.
"""

import functools
import logging
import math
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from pubsub_cluster.base.budget import NotQuick
from pubsub_cluster.base.errors import (
    BusyError,
    DuplicateIdError,
    LimitError,
    PreconditionError,
    PubSubError,
    StoreError,
    UnknownIdError,
)
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.storage.change_log import ChangeLog, Committed
from pubsub_cluster.coordinator.storage.request_origins import RecoveredRequests, origin_of
from pubsub_cluster.coordinator.subscriptions.backpressure import Backpressure
from pubsub_cluster.coordinator.subscriptions.compiler import Ahead, Compilation, Compiler
from pubsub_cluster.coordinator.subscriptions.compiler_process import Linted
from pubsub_cluster.coordinator.subscriptions.set_change import SetChange
from pubsub_cluster.coordinator.throttle import Throttle
from pubsub_cluster.coordinator.transport.reply_cache import defect
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.sets import APPLY_SIZE_BYTES_MAX
from pubsub_cluster.registry.held import STEP_CHANGES_MAX
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.staging import Pace
from pubsub_cluster.storage.change_groups import Change

SLICE_S = 0.0025  # target staging time per slice, which includes writing its rows
SET_SLICE_S = 0.001  # these slices have no fixed cost to spread
SLICE_ITEMS_LEAST, SLICE_ITEMS_MOST = 256, 1_024
HELD_SLICE_ITEMS_LEAST = 32  # under backpressure, a short slice matters more than its fixed cost
PASS_S_MAX = 0.01  # cuts short a slice of unusually slow items
LONE_PASSES = 4  # a slice that nobody waits behind may be so much longer; each costs a commit and an append
FIRST_SHARE, SHARE = 0.25, 0.5  # of the coordinator's time, beside other work
HELD_S_MAX = 4.0  # backpressure yields to older requests, well before the clients' default timeout
GROUPS_OUTSTANDING_MAX = 64
CHANGES_OUTSTANDING_MAX = 16_384
APPLIED_MAX = 1_024  # changes applied at once: a few milliseconds
REQUESTS_MAX = 1_024
REQUESTS_PER_CONNECTION_MAX = 64
ITEMS_WAITING_MAX = 500_000
RETRY_AFTER_S = 0.1
_DEPENDENT_ERRORS = DuplicateIdError, UnknownIdError, PreconditionError
Stage = Callable[[Op, list[Any]], list[tuple[Change, dict[str, Any]] | Exception]]
log = logging.getLogger("pubsub_cluster.coordinator")


@dataclass(slots=True)
class ChangeRequest:
    """A change request in progress."""

    key: tuple[str, ...]
    op: Op
    items: list[Any]
    position: int = 0
    outstanding: int = 0
    results: list[dict[str, Any]] = field(default_factory=list)
    retained_max: int = 0
    stage: Stage | None = None  # replaces `Registry.stage_many`
    made: list[tuple[int, Change]] = field(default_factory=list)  # new subscriptions, by their results
    compilations: tuple[Compilation, ...] = ()  # the last two: an item's expression and its `clear_when`
    slice_items_max: int = SLICE_ITEMS_MOST
    received_s: float = 0.0
    set_change: SetChange | None = None  # instead of items
    ahead: deque[Ahead] = field(default_factory=deque)  # its items, or the next parts of its set
    error: PubSubError | None = None  # of the whole set change

    @property
    def is_compiling(self) -> bool:
        """Whether the request waits for the compiler process."""
        return bool(self.compilations) and self.compilations[-1].outcome is None

    @property
    def finished(self) -> bool:
        """Whether all items are staged and no group is in flight."""
        return self.position == len(self.items) and not self.outstanding


@dataclass(slots=True)
class _Group:
    request: ChangeRequest
    first_result: int
    result_count: int
    change_count: int
    dependents: list[tuple[ChangeRequest, int]] = field(default_factory=list)


class ChangeQueue:
    """Stages, commits and applies changes.

    Parameters
    ----------
    registry : Registry
    store : ChangeLog
    answer : callable
        ``answer(request_key, fields)`` sends the reply of a finished request.
    retained : RetainedService, optional
        Supplies retained events for new subscriptions.
    recalled : RecoveredRequests, optional
        Deduplicates requests from before the restart.
    is_in_use : callable, optional
        Reports whether publishers are active; see `Throttle`.

    Attributes
    ----------
    workers_lag : callable
        Given the rows written so far, reports whether a large set should wait for the workers to index them.
    has_publishers : callable
        Given the time, reports whether a publication may arrive soon. If not, slices may be longer.
    """

    def __init__(
        self,
        registry: Registry,
        store: ChangeLog,
        answer: Callable[[tuple[str, ...], dict[str, Any]], None],
        retained: RetainedService | None = None,
        recalled: RecoveredRequests | None = None,
        is_in_use: Callable[[float], bool] = lambda now_s: True,
    ) -> None:
        self._registry = registry
        self._store = store
        self._retained = retained
        self._recalled = recalled
        self._answer = answer
        self.workers_lag: Callable[[int], bool] = lambda _: False
        self.has_publishers: Callable[[float], bool] = lambda _: True
        self._queues: OrderedDict[bytes, deque[ChangeRequest]] = OrderedDict()
        self._request_count = self._item_count = 0
        self._groups: dict[int, _Group] = {}
        self._change_count = 0  # of these groups
        self._reports: deque[Committed] = deque()
        self._failed = False
        self._compiler: Compiler | None = None
        self._current: ChangeRequest | None = None  # while it is staged
        self._exclusive: bytes | None = None  # the connection whose set change is being staged
        self._is_set_in_flight = False  # a large one, which is the only group until it is applied
        self._set_size_bytes = 0  # of the queued set changes
        # Per operation, since insertions are several times slower than removals.
        self._slice_items = dict.fromkeys(Op, SLICE_ITEMS_LEAST)
        self._pace: Pace | None = None
        self._throttle = Throttle(FIRST_SHARE, SHARE, is_in_use)
        self.backpressure = Backpressure(lambda: self._item_count >= SLICE_ITEMS_LEAST)

    def compile_with(self, compiler: Compiler) -> None:
        """Hand expensive expressions to `compiler`; only their own connection waits for them."""
        self._compiler = compiler
        self._pace = Pace(PASS_S_MAX, functools.partial(self._compiled, compiler), self._ready)
        self._registry.set_pace(self._pace)

    def _ready(self, expression: bytes) -> Linted | None:
        ahead = self._current.ahead if self._current else None
        if not ahead or ahead[0].schema is not self._registry.staging.schema:
            return None
        return ahead[0].forms.get(expression)

    def _work_ahead(self, identity: bytes, compiled_count: int) -> None:
        """Let the compiler prepare a connection's next two requests, and after those the current one."""
        loads = [*islice((one for each in self._queues.get(identity, ()) for one in each.ahead), 3)]
        if self._compiler is not None:
            self._compiler.work_ahead(loads[1:] + loads[:1], compiled_count, self._registry.limits)

    def _compiled(self, compiler: Compiler, expression: bytes, schema: Schema, limits: Limits) -> NormalForm:
        request = self._current
        assert request is not None
        for known in request.compilations:
            if known.expression == expression and known.schema is schema:
                return known.form()
        request.compilations = (*request.compilations[-1:], Compilation(expression, schema, limits))
        compiler.submit(request.compilations[-1])
        raise NotQuick

    def submit(
        self,
        identity: bytes,
        key: tuple[str, ...],
        op: Op,
        items: list[Any],
        retained_max: int = 0,
        stage: Stage | None = None,
    ) -> None:
        """Queue a request; `retained_max` limits the retained events per new subscription.

        Raises
        ------
        LimitError
            `items` is too long; nothing is changed.
        BusyError
            The per-connection or global queue is full.
        """
        limit = self._registry.limits.subscriptions_per_request_max
        if len(items) > limit:
            raise LimitError(
                "too many changes in one request",
                seen=len(items),
                limit=limit,
                remedy="Split the request.",
                limit_name="subscriptions_per_request_max",
            )
        ahead = deque([Ahead(items, self._registry.staging.schema)])
        self._enqueue(
            identity, ChangeRequest(key, op, items, retained_max=retained_max, stage=stage, ahead=ahead)
        )

    def submit_set(self, identity: bytes, key: tuple[str, ...], change: SetChange) -> None:
        """Queue an `apply` request; raises `LimitError` or `BusyError`."""
        what, remedy = "bytes of changed rules", "Split the set, or apply it in several steps."
        check_limit("apply_size_bytes_max", change.size_bytes, APPLY_SIZE_BYTES_MAX, what, remedy)
        request = ChangeRequest(key, Op.APPLY, [], set_change=change, ahead=change.ahead)
        if self._recalled is not None and self._recalled.has(Op.APPLY.value, change.identified(key[-1])):
            self._finish(request)  # applying it again could undo a later change of the set
        else:
            self._enqueue(identity, request, change.size_bytes)

    def _enqueue(self, identity: bytes, request: ChangeRequest, set_size_bytes: int = 0) -> None:
        waiting = len(self._queues.get(identity, ()))
        if (
            waiting >= REQUESTS_PER_CONNECTION_MAX
            or self._request_count >= REQUESTS_MAX
            or self._item_count + len(request.items) > ITEMS_WAITING_MAX
            or self._set_size_bytes + set_size_bytes > APPLY_SIZE_BYTES_MAX
        ):
            raise BusyError(
                "too many subscription change requests are queued",
                seen=max(waiting, self._request_count),
                limit=REQUESTS_PER_CONNECTION_MAX,
                remedy="Retry after `retry_after_s`, with fewer requests in flight.",
                retry_after_s=RETRY_AFTER_S,
            )
        request.received_s = time.monotonic()
        self._queues.setdefault(identity, deque()).append(request)
        self._request_count += 1
        self._item_count += len(request.items)
        self._set_size_bytes += set_size_bytes

    def _dequeue(self, identity: bytes) -> None:
        queue = self._queues[identity]
        request = queue.popleft()
        request.ahead.clear()
        self._request_count -= 1
        self._item_count -= len(request.items)
        if request.set_change is not None:
            self._set_size_bytes -= request.set_change.size_bytes
            self._exclusive = None
        if not queue:
            del self._queues[identity]
        if request.finished:
            self._finish(request)

    @property
    def item_count(self) -> int:
        """Items of the requests that are not yet answered."""
        return self._item_count

    @property
    def idle(self) -> bool:
        """Whether no request is queued or in flight."""
        return not self._queues and not self._groups and (self._retained is None or self._retained.idle)

    @property
    def busy(self) -> bool:
        """There is something to stage now."""
        is_full = len(self._groups) >= GROUPS_OUTSTANDING_MAX or self._change_count >= CHANGES_OUTSTANDING_MAX
        if not self._queues or self._failed or is_full or self._is_set_in_flight:
            return False
        if self._exclusive is not None:
            return not self._groups
        return not all(queue[0].is_compiling for queue in self._queues.values())

    def is_due(self, now_s: float, others_wait: bool) -> bool:
        """Return whether another slice may run."""
        return not self._rest_s(now_s, others_wait)

    def _rest_s(self, now_s: float, others_wait: bool) -> float:
        is_staging, registry = self._exclusive is not None, self._registry
        if (
            registry.is_holding
            and self.workers_lag(registry.catalogue.written_rows)
            and not self._is_overdue(now_s)
        ):
            return math.inf  # a worker's answer ends the poll
        if (is_staging or self._is_set_in_flight) and len(self._queues) > is_staging:
            return 0.0  # slowing this set down would hold up the changes that wait for it
        held_s = 0.0 if self._is_set_in_flight else self.backpressure.rest_s(now_s)
        if held_s and self._is_overdue(now_s):
            held_s = 0.0
        return max(self._throttle.rest_s(now_s, others_wait), held_s)

    def _is_overdue(self, now_s: float) -> bool:
        return any(now_s - queue[0].received_s > HELD_S_MAX for queue in self._queues.values())

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until there is work to stage or apply."""
        return self._rest_s(now_s, False) if self.busy or self.reported else math.inf

    def work(self) -> None:
        """Stage one slice of the next connection's oldest request and hand it to the store."""
        if self.busy:
            self._throttle.begin()
            self._work()
            self.backpressure.worked(self._throttle.end(), time.monotonic())

    def _work(self) -> None:
        identity = self._exclusive
        if identity is None:
            identity = next(key for key, queue in self._queues.items() if not queue[0].is_compiling)
        self._queues.move_to_end(identity)
        request = self._queues[identity][0]
        is_alone = len(self._queues) == 1 and not self.has_publishers(time.monotonic())
        if (pace := self._pace) is not None:
            self._registry.set_pace(pace._replace(pass_s=LONE_PASSES * pace.pass_s) if is_alone else pace)
        staging, position = self._registry.staging, request.position
        general_count = staging.general_count
        if request.set_change is not None:
            self._work_on_set(identity, request, request.set_change)
        else:
            self._work_on_items(identity, request, is_alone)
        if (compiled_count := staging.general_count - general_count) > (request.position - position) // 4:
            self._work_ahead(identity, compiled_count)

    def _work_on_items(self, identity: bytes, request: ChangeRequest, is_alone: bool) -> None:
        if not self._recall_slice(request):
            begin_s, first = time.thread_time(), request.position
            self._current = request
            self._stage_slice(request, SLICE_ITEMS_MOST if is_alone else self._slice_items[request.op])
            self._current = None
            # Work on items beyond a cut is wasted, so the next slice does not look much further.
            request.slice_items_max = 2 * (request.position - first + 1)
            took_s = time.thread_time() - begin_s
            if not is_alone and (
                request.position - first == self._slice_items[request.op] or took_s > SLICE_S
            ):
                self._fit_slices(request.op, took_s)
        request.ahead[0].position = request.position
        if request.position == len(request.items):
            self._dequeue(identity)

    def _work_on_set(self, identity: bytes, request: ChangeRequest, change: SetChange) -> None:
        """Compile or stage for one slice; after the last, commit or roll back everything."""
        is_staging, until_s = self._exclusive is not None, time.monotonic() + SET_SLICE_S
        if not change.is_discarding:
            if not self._advance_set(request, change, is_staging, until_s):
                return
            if not is_staging and request.error is None:
                if change.begin_staging():
                    self._exclusive = identity
                return
        while is_staging and not request.outstanding:
            change.discard_next()
            if not change.changes:
                break
            if time.monotonic() > until_s:
                return
        if request.error is None and change.resume_after_rehearsal():
            self._exclusive = None
        else:
            self._dequeue(identity)

    def _advance_set(
        self, request: ChangeRequest, change: SetChange, is_staging: bool, until_s: float
    ) -> bool:
        """Go on with a pass, and commit after the second; return whether it has ended, well or not."""
        step, self._current = change.stage_next if is_staging else change.compile_next, request
        try:
            while not (change.is_staged if is_staging else change.is_compiled):
                step()
                if time.monotonic() > until_s:
                    return False
            if is_staging and change.may_commit():
                group = _Group(request, 0, 0, len(change.changes))
                origin = origin_of(Op.APPLY.value, change.identified(request.key[-1]), 0, [], True)
                self._groups[self._store.commit_rows(change.take_log_rows(origin))] = group
                self._change_count += group.change_count
                self._is_set_in_flight = group.change_count > STEP_CHANGES_MAX
                request.outstanding += 1
        except NotQuick:
            return False
        except PubSubError as error:
            request.error = error.detached()
        except Exception as error:
            log.exception("a set change failed")
            request.error = defect("the change failed", error).error
        finally:
            self._current = None
        return True

    def _recall_slice(self, request: ChangeRequest) -> bool:
        """Reuse the results of a slice committed before the restart; return whether there was one."""
        if self._recalled is None:
            return False
        left = len(request.items) - request.position
        try:
            known = self._recalled.results(request.op.value, request.key[-1], request.position)
        except PubSubError as error:  # fail rather than risk applying it twice
            log.error("refused a retried request: %s", error)
            known = [{"ok": False, "error": _unknown_fate(error).to_dict()}] * left
        if not known or len(known) > left:
            return False
        request.results += known
        request.position += len(known)
        return True

    def _fit_slices(self, op: Op, took_s: float) -> None:
        """Adapt the slice size to the last slice's duration, by at most 50%."""
        fitting = self._slice_items[op] * min(max(SLICE_S / max(took_s, SLICE_S / 2), 0.5), 1.5)
        is_held = self.backpressure.share(time.monotonic()) < SHARE
        least = HELD_SLICE_ITEMS_LEAST if is_held else SLICE_ITEMS_LEAST
        self._slice_items[op] = min(max(int(fitting), least), SLICE_ITEMS_MOST)

    def _stage_slice(self, request: ChangeRequest, items_max: int) -> None:
        first_result = len(request.results)
        changes: list[Change] = []
        unsure: list[int] = []  # results that depend on uncommitted changes
        count = min(items_max, request.slice_items_max)
        stop = min(request.position + count, len(request.items))
        if self._recalled is not None:
            stop = self._recalled.stop_before_known(request.op.value, request.key[-1], request.position, stop)
        for staged in (request.stage or self._registry.stage_many)(
            request.op, request.items[request.position : stop]
        ):
            if isinstance(staged, tuple):
                change, result = staged
                changes.append(change)
                if change.expression is not None:
                    result["revision"] = change.version
                if request.retained_max and request.op is Op.SUBSCRIBE and change.enabled:
                    request.made.append((len(request.results), change))
            elif isinstance(staged, PubSubError):
                result = {"ok": False, "error": staged.to_dict()}
                if isinstance(staged, _DEPENDENT_ERRORS) and (self._groups or changes):
                    unsure.append(len(request.results))
            else:  # an internal error fails only this item
                log.error("a change failed", exc_info=staged)
                result = {"ok": False, "error": defect("the change failed", staged).error_body()}
                staged.__traceback__ = None
            request.results.append(result)
        first_item, request.position = request.position, len(request.results)
        group: _Group | None = None
        if changes:
            group = _Group(request, first_result, len(request.results) - first_result, len(changes))
            request.outstanding += 1
            self._change_count += len(changes)
            # Cannot be full: GROUPS_OUTSTANDING_MAX is below the store's bound.
            results = request.results[first_result:]
            is_good = len(results) == len(changes)
            origin = origin_of(request.op.value, request.key[-1], first_item, results, is_good)
            self._groups[self._store.commit(changes, origin)] = group
        elif unsure and self._groups:
            group = next(reversed(self._groups.values()))
        if group is not None:
            group.dependents += [(request, result_idx) for result_idx in unsure]
            request.outstanding += len(unsure)

    def hear(self) -> None:
        """Collect commit results for `committed`."""
        self._reports += self._store.poll()

    @property
    def reported(self) -> bool:
        """Whether commit results are waiting to be applied."""
        return bool(self._reports)

    def committed(self, most: float = APPLIED_MAX) -> bool:
        """Apply up to `most` committed changes, one group or a step of a set; return whether that shows."""
        self._throttle.begin()
        is_changed = self._committed(most)
        self.backpressure.worked(self._throttle.end(), time.monotonic())
        return is_changed

    def _committed(self, most: float) -> bool:
        self.hear()
        is_applied = self._is_set_in_flight and bool(self._reports) and self._reports[0].error is None
        while is_applied and not self._registry.apply_step(self._change_count):
            if most < math.inf:
                return False
        reports = self._next_reports(most)
        self._is_set_in_flight &= not reports
        durable = [self._groups[report.group_id].change_count for report in reports if report.error is None]
        if durable and not is_applied:  # one call amortises the fixed cost
            self._registry.apply(sum(durable))
        for report in reports:
            group = self._groups.pop(report.group_id)
            self._change_count -= group.change_count
            group.request.outstanding -= 1
            if report.error is not None:
                self._failed = True
                self._refuse(group, report.error)
            asked = {id(group.request): group.request}
            for request, result_idx in group.dependents:
                request.outstanding -= 1
                asked[id(request)] = request
                if report.error is not None:
                    request.results[result_idx] = {"ok": False, "error": report.error.to_dict()}
            for request in asked.values():
                if request.finished:
                    self._finish(request)
        if self._failed and not self._groups:
            self._registry.rollback()
            self._store.resume()
            self._failed = False
        return bool(durable)

    def _next_reports(self, most: float) -> list[Committed]:
        reports: list[Committed] = []
        while self._reports:
            most -= self._groups[self._reports[0].group_id].change_count
            if reports and most < 0:
                break
            reports.append(self._reports.popleft())
        return reports

    def _refuse(self, group: _Group, error: StoreError) -> None:
        results, group.request.error = group.request.results, error
        for idx in range(group.first_result, group.first_result + group.result_count):
            if results[idx]["ok"]:
                results[idx] = {"ok": False, "error": error.to_dict()}

    def _finish(self, request: ChangeRequest) -> None:
        if (change := request.set_change) is not None:
            outcome = {"error": request.error, "applied_count": 0 if request.error else len(change.changes)}
            self._answer(request.key, {**change.report(), **outcome, "version": self._registry.version})
            self._registry.staging.leftovers += change.pools()
            return
        fields = {"results": request.results, "version": self._registry.version}
        if request.made and self._retained is not None and self._retained.active:
            answer = functools.partial(self._answer, request.key, fields)
            self._retained.ask(request.made, request.results, request.retained_max, answer)
        else:
            self._answer(request.key, fields)


def _unknown_fate(error: PubSubError) -> StoreError:
    return StoreError(
        "the result of this request from before the restart cannot be recovered",
        seen=str(error),
        remedy="Check its subscriptions with `describe` or `list`, and send the missing changes in a new "
        "request.",
    )
