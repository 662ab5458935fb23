"""Runs all work that may take more than one turn of the poll loop, so that it holds up no other client.

A *task* is a generator of `Steps`. The tasks of one *task queue* run in order, so work that must not overlap
needs no lock. The task queues take turns, a step each. They share one time budget, so a turn of the loop does
not grow with their number or their size. A tenant's task queues of one kind also share their turn, so a
tenant gains nothing by having many task queues.
"""

import logging
import math
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, TypeAlias

from pubsub_cluster.base.errors import BusyError, PubSubError
from pubsub_cluster.coordinator.steps import Condition, Steps
from pubsub_cluster.coordinator.throttle import Throttle
from pubsub_cluster.coordinator.transport.reply_cache import defect_error

WORK_S = 0.0025  # of a turn, for tasks that go on; a step that has begun is finished
START_S = 0.02  # of a turn, for new tasks. Most have one step, and their clients are waiting
SHARE = 2 / 3  # of the loop's time, while others publish
# A publication needs several turns. So that it meets one slice and not three, the rest after a slice may last
# so many times its length, and so long, while a tenant without tasks waits for a reply.
PRIORITY_RATIO, PRIORITY_S_MAX = 2, 0.005
WAITING_SIZE_BYTES_MAX = 32 << 20  # of one kind and tenant, behind the first of a task queue
ENTRY_SIZE_BYTES = 4 << 10
RETRY_AFTER_S = 0.05

Kind: TypeAlias = Literal["delivery", "queue", "receive", "scan", "sweep", "summaries", "compaction"]
type OnError = Callable[[PubSubError], None]
CAUSES: dict[Kind, str] = {
    "delivery": "queues",
    "queue": "queues",
    "receive": "queues",
    "scan": "scans",
    "sweep": "timers",
    "summaries": "timers",
    "compaction": "index",
}
"""What the status names as the cause of a long turn."""

log = logging.getLogger("pubsub_cluster.coordinator")


class TaskQueue(NamedTuple):
    """Names a task queue. Only work that no client waits for has no `tenant`."""

    kind: Kind
    tenant: str = ""
    name: Hashable = None


def check_waiting_size(size_bytes: int) -> None:
    """Raise `BusyError` if a tenant that has so much waiting may add no more."""
    if size_bytes > WAITING_SIZE_BYTES_MAX:
        raise BusyError(
            "too many bytes of this tenant's earlier requests are waiting",
            seen=size_bytes,
            limit=WAITING_SIZE_BYTES_MAX,
            remedy="Retry after `retry_after_s`.",
            retry_after_s=RETRY_AFTER_S,
        )


@dataclass(slots=True)
class _Task:
    steps: Steps[object]
    size_bytes: int
    on_error: OnError | None
    waits_for: Condition | None = None
    due_s: float = -math.inf

    def wait_s(self, now_s: float) -> float:
        return max(self.due_s - now_s, 0.0) if self.waits_for is None or self.waits_for() else math.inf


class Runner:
    """The task queues that are not empty.

    Parameters
    ----------
    is_in_use : callable
        Says whether publications are being served; see `Throttle`.
    did : callable
        Is told the cause of each step; see `TurnTimer`.
    others_publish : callable
        Says whether any tenant but the given ones has an unanswered publication.
    """

    def __init__(
        self,
        is_in_use: Callable[[float], bool] = lambda _: False,
        did: Callable[[str], None] = lambda _: None,
        others_publish: Callable[[set[str]], bool] = lambda _: False,
    ) -> None:
        self._others_publish, self._priority_until_s = others_publish, -math.inf
        self._task_queues: dict[TaskQueue, deque[_Task]] = {}
        self._order: dict[
            tuple[Kind, str], dict[TaskQueue, None]
        ] = {}  # at both levels, the next to be served first
        self._size_bytes: Counter[tuple[Kind, str]] = Counter()
        self.step_counts: Counter[TaskQueue] = Counter()  # since each was last empty; a sign of progress
        self._throttle, self._did = Throttle(SHARE, SHARE, is_in_use), did
        self.begin_turn(time.monotonic())

    def __bool__(self) -> bool:
        return bool(self._task_queues)

    def __contains__(self, task_queue: TaskQueue) -> bool:
        return task_queue in self._task_queues

    def tenants(self) -> set[str]:
        """Return the tenants that wait for a task."""
        return {tenant for _, tenant in self._size_bytes if tenant}

    def have_ended(self, kind: Kind, tenant: str) -> Condition:
        """Return the condition that a tenant's present task queues of one kind are empty."""
        present = list(self._order.get((kind, tenant), ()))
        return lambda: self._task_queues.keys().isdisjoint(present)

    def check_room(self, task_queue: TaskQueue) -> None:
        """Raise `BusyError` if the task queue's tenant has too much work of this kind waiting."""
        if self._task_queues:
            tasks = self._task_queues.get(task_queue)
            check_waiting_size(self._size_bytes[task_queue[:2]] - (tasks[0].size_bytes if tasks else 0))

    def start(
        self,
        task_queue: TaskQueue,
        steps: Steps[object],
        size_bytes: int = 0,
        on_error: OnError | None = None,
    ) -> None:
        """Append a task, and take its first step now if its task queue is free and the turn has time left.

        The task holds `size_bytes` while it waits. If it raises, `on_error` must answer its request. Without
        that, the exception ends the coordinator: only a restart could tell what state the task has left.
        """
        tasks = self._task_queues.setdefault(task_queue, deque())
        self._order.setdefault(task_queue[:2], {})[task_queue] = None
        tasks.append(task := _Task(steps, size_bytes + ENTRY_SIZE_BYTES, on_error))
        self._size_bytes[task_queue[:2]] += task.size_bytes
        if len(tasks) == 1 and self._spent_s < START_S:
            self._step(task_queue)

    def begin_turn(self, now_s: float) -> None:
        """Renew the budget."""
        self._turn_s, self._spent_s = now_s, 0.0

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until `work` has something to do, unless a message comes first."""
        if not self._task_queues:
            return math.inf
        return max(min([tasks[0].wait_s(now_s) for tasks in self._task_queues.values()]), self._rest_s(now_s))

    def work(self) -> None:
        """Take steps until the turn's budget is spent; at least one, if any is due."""
        if not self._task_queues or self._rest_s(time.monotonic()) or (task_queue := self._next()) is None:
            return
        self._throttle.begin()
        end_s = self._spent_s + WORK_S  # whatever new tasks have taken, or they could starve the others
        while task_queue is not None:
            self._step(task_queue)
            self._did(CAUSES[task_queue.kind])
            task_queue = self._next() if self._spent_s < end_s else None
        self._priority_until_s = min(PRIORITY_RATIO * self._throttle.end(), PRIORITY_S_MAX) + time.monotonic()

    def _rest_s(self, now_s: float) -> float:
        rest_s, longer_s = self._throttle.rest_s(now_s), self._priority_until_s - now_s
        if longer_s > rest_s and (tenants := self.tenants()) and self._others_publish(tenants):
            return longer_s
        return rest_s

    def _next(self) -> TaskQueue | None:
        """Return a task queue that can go on. It goes to the back, with those that were passed over."""
        for key in _rotated(self._order):
            for task_queue in _rotated(self._order[key]):
                if not self._task_queues[task_queue][0].wait_s(self._turn_s):
                    return task_queue
        return None

    def _step(self, task_queue: TaskQueue) -> None:
        task, spent_s, begin_s = self._task_queues[task_queue][0], self._spent_s, time.monotonic()
        self.step_counts[task_queue] += 1
        try:
            pause = next(task.steps)
        except StopIteration:
            self._remove_first(task_queue)
        except Exception as error:
            self._remove_first(task_queue)
            if task.on_error is None:
                raise
            task.on_error(reported(error, task_queue))
        else:
            if pause is None or callable(pause):
                task.waits_for = pause
            else:
                task.waits_for, task.due_s = None, self._turn_s + pause
        self._spent_s = spent_s + time.monotonic() - begin_s  # includes the tasks that this step has started

    def _remove_first(self, task_queue: TaskQueue) -> None:
        tasks, key = self._task_queues[task_queue], task_queue[:2]
        if size_bytes := self._size_bytes.pop(key) - tasks.popleft().size_bytes:
            self._size_bytes[key] = size_bytes
        if not tasks:
            del self._task_queues[task_queue], self._order[key][task_queue], self.step_counts[task_queue]
            if not size_bytes:
                del self._order[key]


def _rotated[Key](order: dict[Key, Any]) -> Iterator[Key]:
    """Yield each key, after moving it to the end."""
    for _ in range(len(order)):
        key = next(iter(order))
        order[key] = order.pop(key)
        yield key


def reported(error: Exception, task_queue: TaskQueue) -> PubSubError:
    """Return the error for a task's client, and log it if it is a defect."""
    if isinstance(error, PubSubError):
        return error.detached()
    log.error("a %s task of the tenant %s failed", task_queue.kind, task_queue.tenant, exc_info=error)
    return defect_error("the request could not be completed", error)
