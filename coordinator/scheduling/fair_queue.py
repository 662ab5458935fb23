"""Holds the tasks that wait for a worker of one shard, and serves their publishers in turn.

In a single FIFO queue, a publisher with many batches in flight would delay all others. So each publisher has
a task queue of its own, and the task queues are served round-robin. Urgent tasks, and tasks that are put
back, go ahead of all task queues.
"""

from collections import OrderedDict, deque
from collections.abc import Sequence


class FairQueue:
    """Batch numbers in one FIFO task queue per publisher, served round-robin.

    Coalesced groups share the task queue None; `PublishQueue` ensures fairness among their publishers.
    """

    def __init__(self) -> None:
        self._task_queues: OrderedDict[str | None, deque[int]] = OrderedDict()
        self._returned: deque[int] = deque()

    def __bool__(self) -> bool:
        """Return whether any batch is queued."""
        return bool(self._returned or self._task_queues)

    def __contains__(self, task_queue: str | None) -> bool:
        """Return whether a task queue has a queued batch."""
        return task_queue in self._task_queues

    @property
    def head(self) -> int:
        """The next batch; the queue must not be empty."""
        return self._returned[0] if self._returned else next(iter(self._task_queues.values()))[0]

    def append(self, task_queue: str | None, batch_no: int) -> None:
        """Add a batch to a task queue."""
        self._task_queues.setdefault(task_queue, deque()).append(batch_no)

    def append_urgent(self, batch_no: int) -> None:
        """Add a batch ahead of all task queues."""
        self._returned.append(batch_no)

    def put_back(self, batch_nos: Sequence[int]) -> None:
        """Requeue batches at the front, oldest first."""
        self._returned.extendleft(reversed(batch_nos))

    def pop(self) -> int:
        """Remove and return the next batch."""
        if self._returned:
            return self._returned.popleft()
        task_queue, batch_nos = next(iter(self._task_queues.items()))
        batch_no = batch_nos.popleft()
        if batch_nos:
            self._task_queues.move_to_end(task_queue)
        else:
            del self._task_queues[task_queue]
        return batch_no

    def remove(self, batch_no: int) -> None:
        """Remove a batch from its task queue."""
        if batch_no in self._returned:
            self._returned.remove(batch_no)
            return
        for task_queue, batch_nos in self._task_queues.items():
            if batch_no in batch_nos:
                batch_nos.remove(batch_no)
                if not batch_nos:
                    del self._task_queues[task_queue]
                return
        raise ValueError(f"batch {batch_no} is not queued")
