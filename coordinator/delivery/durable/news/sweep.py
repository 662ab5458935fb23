"""Goes through all pairs, a slice at a time, to forget those that are not needed and to shorten the log."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable
from functools import partial

import numpy as np

from pubsub_cluster.base.arrays import U4
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.delivery.durable.news.memory import Change, Memory
from pubsub_cluster.coordinator.delivery.durable.news.pair_log import Entry, encode_columns
from pubsub_cluster.coordinator.delivery.durable.news.pairs import NO_PAIRS, Found, Mask
from pubsub_cluster.coordinator.runner import Line, Runner
from pubsub_cluster.coordinator.steps import Condition, Steps, awaited

SLICE_PAIRS = 1 << 16
INTERVAL_S = 600.0
PAUSE_S, SLICE_PAUSE_S = 1.0, 0.1
LINE = Line("sweep")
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
    runner : Runner
    store : callable
        ``store(change, done)``: stages and writes a change; raises `StoreError`.
    after_checkpoint : callable
        Calls its argument after the next checkpoint of the queues.
    removed : callable
        Makes a `RemovedTest` for the subscriptions that no batch can match any more, in steps.
    may_write : callable
        False while a storm has put the log ahead of the table.
    """

    def __init__(
        self,
        memory: Memory,
        runner: Runner,
        store: Callable[[Change, Done], None],
        after_checkpoint: Callable[[Done], None],
        removed: Callable[[], Steps[RemovedTest]],
        may_write: Condition,
    ) -> None:
        self._memory, self._store, self._after_checkpoint = memory, store, after_checkpoint
        self._runner, self._removed, self._may_write = runner, removed, may_write
        self._due_s = -math.inf

    def request(self) -> None:
        """Have the next sweep begin soon."""
        self._due_s = -math.inf

    def tick(self, now_s: float) -> None:
        """Begin a sweep, if one is due."""
        memory = self._memory
        rewrites = memory.log_weight > LOG_RATIO * memory.table.size + LOG_WEIGHT_MIN
        is_due = rewrites or (now_s >= self._due_s and memory.table.size)
        if is_due and LINE not in self._runner and self._may_write():
            self._due_s = now_s + INTERVAL_S
            self._runner.start(LINE, self._sweep_and_pause(rewrites))

    def _sweep_and_pause(self, rewrites: bool) -> Steps[None]:
        with contextlib.suppress(StoreError):  # the store reports it, and the next sweep starts over
            yield from self._sweep(rewrites)
        yield PAUSE_S

    def _sweep(self, rewrites: bool) -> Steps[None]:
        is_removed = yield from self._removed()
        memory = self._memory
        weight_before = memory.log_weight = min(memory.log_weight, 2.0**50)
        step = KEY_MAX // (1 + memory.table.size // SLICE_PAIRS) + 1
        for low in range(0, KEY_MAX + 1, step):
            yield self._may_write
            found = memory.table.between(low, min(low + step - 1, KEY_MAX))
            change = self._tidied(found, is_removed, rewrites)
            change.entry.begins_rewrite = rewrites and not low
            if rewrites or change.after.size:
                yield from awaited(partial(self._store, change))
            yield SLICE_PAUSE_S
        if rewrites:
            yield from awaited(self._after_checkpoint)  # the old rows are needed until their withdrawals are
            yield self._may_write
            entry = Entry(encode_columns(NO_PAIRS), ends_rewrite=True)
            end = Change(entry, Found(NO_PAIRS, []), np.zeros(0, np.bool_), NO_PAIRS, NO_PAIRS)
            yield from awaited(partial(self._store, end))
            memory.log_weight -= weight_before

    def _tidied(self, found: Found, is_removed: RemovedTest, logs_all: bool) -> Change:
        pairs, policies, now = found.pairs, self._memory.policies, self._memory.now()
        slots = policies.slots(pairs.queue)
        is_needed = policies.is_matching(pairs, slots, now.at_us) | policies.is_cooling(pairs, slots, now)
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
