"""A round-robin queue of tasks, fair among publishers."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Sequence


class FairQueue:
    """Batch numbers in one FIFO line per publisher, served round-robin.

    Coalesced groups share the line None; `PublishQueue` ensures fairness among their publishers.
    """

    def __init__(self) -> None:
        self._lines: OrderedDict[str | None, deque[int]] = OrderedDict()
        self._returned: deque[int] = deque()

    def __bool__(self) -> bool:
        """Return whether any batch is queued."""
        return bool(self._returned or self._lines)

    def __contains__(self, line: str | None) -> bool:
        """Return whether a line has a queued batch."""
        return line in self._lines

    @property
    def head(self) -> int:
        """The next batch; the queue must not be empty."""
        return self._returned[0] if self._returned else next(iter(self._lines.values()))[0]

    def append(self, line: str | None, batch_no: int) -> None:
        """Add a batch to a line."""
        self._lines.setdefault(line, deque()).append(batch_no)

    def append_urgent(self, batch_no: int) -> None:
        """Add a batch ahead of all lines."""
        self._returned.append(batch_no)

    def put_back(self, batch_nos: Sequence[int]) -> None:
        """Requeue batches at the front, oldest first."""
        self._returned.extendleft(reversed(batch_nos))

    def pop(self) -> int:
        """Remove and return the next batch."""
        if self._returned:
            return self._returned.popleft()
        line, batch_nos = next(iter(self._lines.items()))
        batch_no = batch_nos.popleft()
        if batch_nos:
            self._lines.move_to_end(line)
        else:
            del self._lines[line]
        return batch_no

    def remove(self, batch_no: int) -> None:
        """Remove a batch from its line."""
        if batch_no in self._returned:
            self._returned.remove(batch_no)
            return
        for line, batch_nos in self._lines.items():
            if batch_no in batch_nos:
                batch_nos.remove(batch_no)
                if not batch_nos:
                    del self._lines[line]
                return
        raise ValueError(f"batch {batch_no} is not queued")
