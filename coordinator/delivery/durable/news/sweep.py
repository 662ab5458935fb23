"""Goes through all pairs, a slice at a time, to forget those that are not needed and to shorten the log."""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Iterator
from functools import partial

import numpy as np

from pubsub_cluster.base.arrays import U4
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.delivery.durable.news.memory import Change, Memory
from pubsub_cluster.coordinator.delivery.durable.news.pair_log import Entry, encode_columns
from pubsub_cluster.coordinator.delivery.durable.news.pairs import NO_PAIRS, Found, Mask

SLICE_PAIRS = 1 << 16
INTERVAL_S = 600.0
PAUSE_S = 1.0
LOG_RATIO, LOG_WEIGHT_MIN = 2, 200_000  # the log is rewritten when it is this much longer than the table
KEY_MAX = 2**64 - 1
Done = Callable[[StoreError | None], None]
RemovedTest = Callable[[U4], Mask]
"""Says which handles, given by their low halves, belong to subscriptions that have been removed."""


class Sweeper:
    """Runs one sweep at a time, with one write at a time.

    Parameters
    ----------
    memory : Memory
    store : callable
        ``store(change, done)``: stages and writes a change; raises `StoreError`.
    after_checkpoint : callable
        Calls its argument after the next checkpoint of the queues.
    removed : callable
        Makes a `RemovedTest` for the present subscriptions, in steps.
    now_us : callable
    """

    def __init__(
        self,
        memory: Memory,
        store: Callable[[Change, Done], None],
        after_checkpoint: Callable[[Done], None],
        removed: Callable[[], Generator[None, None, RemovedTest]],
        now_us: Callable[[], int],
    ) -> None:
        self._memory, self._store, self._after_checkpoint = memory, store, after_checkpoint
        self._removed, self._now_us = removed, now_us
        self._steps: Iterator[None] | None = None
        self._is_waiting = False
        self._due_s, self._paused_until_s = -math.inf, -math.inf

    def request(self) -> None:
        """Have the next sweep begin soon."""
        self._due_s = -math.inf

    def tick(self, now_s: float) -> None:
        """Do the next step, if one is due."""
        memory = self._memory
        if self._is_waiting or now_s < self._paused_until_s:
            return
        if self._steps is None:
            rewrites = memory.log_weight > LOG_RATIO * memory.table.size + LOG_WEIGHT_MIN
            if not (rewrites or (now_s >= self._due_s and memory.table.size)):
                return
            self._steps, self._due_s = self._sweep(rewrites), now_s + INTERVAL_S
        try:
            next(self._steps)
        except (StopIteration, StoreError):
            self._steps, self._is_waiting, self._paused_until_s = None, False, now_s + PAUSE_S

    def _sweep(self, rewrites: bool) -> Iterator[None]:
        is_removed = yield from self._removed()
        memory = self._memory
        weight_before = memory.log_weight = min(memory.log_weight, 2.0**50)
        step = KEY_MAX // (1 + memory.table.size // SLICE_PAIRS) + 1
        for low in range(0, KEY_MAX + 1, step):
            found = memory.table.between(low, min(low + step - 1, KEY_MAX))
            change = self._tidied(found, is_removed, rewrites)
            change.entry.begins_rewrite = rewrites and not low
            if rewrites or change.after.size:
                yield from self._awaited(partial(self._store, change))
            else:
                yield
        if rewrites:
            yield from self._awaited(
                self._after_checkpoint
            )  # the old rows are needed until their withdrawals are
            entry = Entry(encode_columns(NO_PAIRS), ends_rewrite=True)
            end = Change(entry, Found(NO_PAIRS, []), np.zeros(0, np.bool_), NO_PAIRS, NO_PAIRS)
            yield from self._awaited(partial(self._store, end))
            memory.log_weight -= weight_before

    def _tidied(self, found: Found, is_removed: RemovedTest, logs_all: bool) -> Change:
        pairs, policies, now_us = found.pairs, self._memory.policies, self._now_us()
        slots = policies.slots(pairs.queue)
        is_needed = policies.is_matching(pairs, slots, now_us) | policies.is_cooling(pairs, slots, now_us)
        held = np.flatnonzero(
            ~is_needed & (pairs.seen > 0) & (pairs.sequence > 0) & policies.is_digest[slots]
        )
        is_needed[held] = self._memory.is_waiting(pairs.queue[held], pairs.sequence[held])
        # A digest does not need these pairs: it looks for removed subscriptions when it is leased.
        is_needed &= ~is_removed((pairs.rule >> np.uint64(32)).astype(np.uint32))
        before = pairs.take(~is_needed)
        after = before.blanked()
        logged = after
        if logs_all:  # the blank ones too, in case the rewrite is not finished
            logged = pairs._replace(seen=pairs.seen * is_needed, told=pairs.told * is_needed)
            self._memory.log_weight += pairs.size - after.size
        return Change(Entry(encode_columns(logged)), found, ~is_needed, before, after)

    def _awaited(self, begin: Callable[[Done], None]) -> Iterator[None]:
        """Begin something that ends later, and raise its error."""
        errors: list[StoreError | None] = []

        def done(error: StoreError | None) -> None:
            errors.append(error)
            self._is_waiting = False

        self._is_waiting = True
        begin(done)
        yield
        if errors[0] is not None:
            raise errors[0]
