"""Keeps outages and pauses from counting towards `silence_s`.

A timer runs by the `RunningClock`, which is stored every few seconds. A pause changes no timer, since a rule
may have millions. Its times are noted instead, and a timer that runs out too early is postponed. A queue
that is suspended to catch up has a pause of its own, which counts for all its rules. So has one with
`outage_s` that hears no key at all: that pause is entered afterwards, from the time of the last match.
"""

import contextlib
import math
from collections import OrderedDict, deque
from collections.abc import Callable
from itertools import islice, zip_longest
from typing import NamedTuple

import numpy as np
from msgspec.structs import replace

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.transitions import Alarm, Now, is_cooling, seconds_of
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.backlog.queues import Definition, Queues
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.notes import decode_heard, encode_note
from pubsub_cluster.coordinator.queues.store.silence_times import OUTAGES, SUSPENSIONS, Pauses, SilenceTimes
from pubsub_cluster.coordinator.queues.store.state.jobs import Waits
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.storage.change_groups import Change

STORED_EVERY_US = 5_000_000  # a crash delays a report by at most that
# During a pause, a timer waits for at least these shares of `silence_s` and of the pause so far.
SILENCE_SHARE, PAUSE_SHARE = 0.1, 0.01
UNCOMMITTED_US_MAX = 600_000_000  # the age of a timer that is not yet in `Waits`
STEP_RULES, RETRY_S = 256, 1.0
TASK_QUEUE = TaskQueue("sweep", name="silence")


class _Counted(NamedTuple):
    """How long a key has been silent until some running time, without pauses and outages."""

    silent_us: int
    until_us: int


def latest_running_us(stored: SilenceTimes, waits: Waits) -> int:
    """Return where the running clock continues after a start."""
    return max(
        [stored.running_us, *[last for (_, alarm), (_, last) in waits.items() if alarm == Alarm.LISTENING]]
    )


class Silence:
    """The pauses of subscriptions whose tenants have a queue with `silence_s`; `run` stores them."""

    def __init__(
        self,
        pauses: Pauses,
        waits: Waits,
        alert_state: AlertState,
        runner: Runner,
        run: Callable[[SilenceTimes], Steps[None]],
    ) -> None:
        self._pauses, self._waits, self._alert_state = pauses, waits, alert_state
        self._runner, self._run = runner, run
        self._started_us = self._stored_us = alert_state.running.running_us
        self._ended = deque(sorted((end, handle) for handle, own in pauses.items() for end in own[1::2]))
        self._unstored: set[int] = set()
        self._heard_us: dict[int, int] = {}  # the latest match of each queue with `outage_s`
        self._unheard_us = OrderedDict[tuple[int, int], int]()  # by queue and handle, the oldest first

    def note_pause(self, change: Change) -> None:
        """Take a change that pauses a subscription, or that resumes or removes a paused one."""
        handle, tenant = change.handle % 2**32, tenant_of(change.subscription_id)
        if handle in self._pauses or tenant in self._alert_state.policies.listening_tenants:
            if change.enabled != self._is_paused(handle):
                self._add_lost(handle)
            self._add(handle, self._alert_state.now().running_us)

    def follow_queue(self, queue: int, defined: Definition | None) -> None:
        """Begin or end the pauses of a queue that has changed; `defined` is None if it is deleted."""
        is_suspended = defined is not None and defined.is_catching_up and bool(defined.settings.silence_s)
        if is_suspended != self._is_paused(SUSPENSIONS + queue):
            self._add(SUSPENSIONS + queue, self._alert_state.now().running_us)
        if defined is None or defined.settings.outage_s is None:
            self._heard_us.pop(queue, None)
            if self._is_paused(OUTAGES + queue):
                self._add(OUTAGES + queue, self._alert_state.now().running_us)
        elif queue not in self._heard_us:  # the latest timer began with the latest match
            began = self._waits.get((queue, Alarm.LISTENING), (self._alert_state.running.running_us,))
            self._heard_us[queue] = max([*began, *self._pauses.get(OUTAGES + queue, ())])

    def follow_queues(self, queues: Queues) -> None:
        """Do `follow_queue` for all queues, at a start."""
        definitions = {queue.number: queue.definition for queue in queues.filtering()}
        paused = {number % SUSPENSIONS for number in self._pauses if number >= SUSPENSIONS}
        for number in paused | definitions.keys():
            self.follow_queue(number, definitions.get(number))

    def note_heard(self, queue: int) -> None:
        """Take note that a queue has had a match, which ends any outage."""
        if queue in self._heard_us:
            now_us = self._alert_state.now().running_us
            if self._follow_outage(queue):
                self._add(OUTAGES + queue, now_us)
            self._heard_us[queue] = now_us

    def is_in_outage(self, queue: int) -> bool:
        """Return whether a queue has keys, none of which has matched for `outage_s`."""
        return self._follow_outage(queue) and self._alert_state.table.counts[queue] > 0

    def _follow_outage(self, queue: int) -> bool:
        """Begin a queue's outage if it is time; return whether there is one."""
        if (heard_us := self._heard_us.get(queue)) is None:
            return False
        outage_s = self._alert_state.policies.definitions[queue].settings.outage_s or math.inf
        if self._alert_state.running.running_us - heard_us >= outage_s * 1e6 and not self._is_paused(
            OUTAGES + queue
        ):
            self._add(OUTAGES + queue, heard_us)
        return self._is_paused(OUTAGES + queue)

    def note_unheard(self, queue: int, handle: int) -> None:
        """Take note that a watched key has had an event which its rule could not match."""
        if not self._is_paused(handle):
            self._unheard_us[queue, handle] = self._alert_state.running.running_us
            self._unheard_us.move_to_end((queue, handle))

    def _is_paused(self, handle: int) -> bool:
        return len(self._pauses.get(handle, ())) % 2 == 1

    def _add(self, handle: int, at_us: int) -> None:
        if self._is_paused(handle):
            self._ended.append((at_us, handle))
        self._pauses[handle] = (*self._pauses.get(handle, ()), at_us)
        self._unstored.add(handle)

    def _add_lost(self, handle: int) -> None:
        """The change log has its own commits, so a crash may have come between a change and its note here."""
        self._add(handle, max([self._started_us, *self._pauses.get(handle, ())]))

    def postpone(self, due: Alerts, is_active: Mask, now: Now) -> Mask:
        """Give new timers to those of some `Alarm.LISTENING` alerts that must wait longer; return which."""
        policies, handles = self._alert_state.policies, due.handles()
        for handle in set(handles[is_active].tolist()):
            if self._is_paused(handle) and self._pauses[handle][-1] <= self._started_us:
                self._add_lost(handle)
        for queue in set(due.queue.tolist()):
            self._follow_outage(queue)
        waits = np.zeros(due.size, np.bool_)
        for at, (handle, queue, stored) in enumerate(
            zip(handles.tolist(), due.queue.tolist(), due.states(), strict=True)
        ):
            policy = policies.of(queue)
            silence_us = policy.hold_us
            heard, is_paused = decode_heard(due.note[at]), self._is_paused(handle)
            # Nothing says when a rule's validity changed, so the wait then begins again.
            is_off = not (is_active[at] or is_paused)
            left_us, certain = silence_us, _Counted(0, now.running_us)
            if not (is_off or heard.was_off):
                from_us = stored.since_us if heard.counted_us is None else heard.counted_us
                earlier = _Counted(heard.silent_us, from_us)
                so_far = self._count(queue, handle, earlier, now.running_us)
                left_us -= so_far.silent_us
                # The time since the queue's last match may yet prove an outage, so it is counted again later.
                certain_us = min(self._heard_us.get(queue, now.running_us), now.running_us)
                certain = self._count(queue, handle, earlier, max(from_us, certain_us))
            if is_cooling(policy, stored, now):
                left_us = max(left_us, stored.told_us + policy.cooldown_us - now.at_us)
            if is_paused:
                paused_us = now.running_us - self._pauses[handle][-1]
                left_us = int(max(left_us, SILENCE_SHARE * silence_us, PAUSE_SHARE * paused_us))
            is_forgotten = is_off and stored.seen_s + policy.ttl_s < seconds_of(now.at_us)
            if left_us > 0 and not is_forgotten:
                waits[at], due.since[at] = True, now.running_us - max(silence_us - left_us, 0)
                due.note[at] = encode_note(
                    replace(heard, silent_us=certain.silent_us, counted_us=certain.until_us, was_off=is_off)
                )
        return waits

    def _count(self, queue: int, handle: int, earlier: _Counted, until_us: int) -> _Counted:
        """Continue the count of a key's silence. It begins again at an event that its rule has missed."""
        of_queue = SUSPENSIONS + queue, OUTAGES + queue
        silent_us = earlier.silent_us + self._unpaused_us((handle, *of_queue), earlier.until_us, until_us)
        unheard_us = self._unheard_us.get((queue, handle), 0)
        if unheard_us > until_us:
            return _Counted(0, unheard_us)
        return _Counted(min(silent_us, self._unpaused_us(of_queue, unheard_us, until_us)), until_us)

    def _unpaused_us(self, numbers: tuple[int, ...], from_us: int, until_us: int) -> int:
        """Return how much of a period lies outside all pauses of some rules and queues."""
        pauses: list[tuple[int, int]] = []
        for number in numbers:
            if times := self._pauses.get(number):
                pauses += zip_longest(times[::2], times[1::2], fillvalue=until_us)
        unpaused_us = until_us - from_us
        for start_us, end_us in sorted(pauses):
            unpaused_us -= max(min(end_us, until_us) - max(start_us, from_us), 0)
            from_us = max(from_us, end_us)  # pauses may overlap
        return unpaused_us

    # ---- storing -------------------------------------------------------------------------------

    def tick(self) -> None:
        """Begin to store the times, if that is due."""
        is_due = self._alert_state.running.running_us - self._stored_us >= STORED_EVERY_US
        if (self._unstored or (is_due and self._is_needed())) and TASK_QUEUE not in self._runner:
            self._runner.start(TASK_QUEUE, self._store())

    def final_job(self) -> SilenceTimes | None:
        """Return what a stop must store."""
        return self._take_unstored(None) if self._unstored or self._is_needed() else None

    def _is_needed(self) -> bool:
        return bool(self._ended) or self._alert_state.policies.any_listens

    def _take_unstored(self, count_max: int | None) -> SilenceTimes:
        pauses = {one: self._pauses.get(one, ()) for one in islice(self._unstored, count_max)}
        self._unstored.difference_update(pauses)
        return SilenceTimes(self._alert_state.now().running_us, pauses)

    def store_outages(self) -> Steps[None]:
        """Store new outages before the timers that they have postponed; raises `StoreError`.

        After a crash, such a timer would otherwise look like that of a recent match.
        """
        if self._heard_us and (numbers := [one for one in self._unstored if one >= OUTAGES]):
            pauses = {one: self._pauses.get(one, ()) for one in numbers}
            yield from self._run(SilenceTimes(self._alert_state.running.running_us, pauses))

    def _store(self) -> Steps[None]:
        self._forget_some()
        job = self._take_unstored(STEP_RULES)
        with contextlib.suppress(StoreError):  # the store reports it
            yield from self._run(job)
            self._stored_us = job.running_us
            return
        self._unstored.update(job.pauses)
        yield RETRY_S

    def _forget_some(self) -> None:
        """Forget pauses that ended before any present timer began."""
        firsts = [first for (_, alarm), (first, _) in self._waits.items() if alarm == Alarm.LISTENING]
        needed_from_us = min([*firsts, self._alert_state.running.running_us - UNCOMMITTED_US_MAX])
        for own, at_us in list(islice(self._unheard_us.items(), STEP_RULES)):
            if at_us < needed_from_us:
                del self._unheard_us[own]
        while self._ended and self._ended[0][0] < needed_from_us and len(self._unstored) <= STEP_RULES:
            self._unstored.add(handle := self._ended.popleft()[1])
            if rest := self._pauses.pop(handle)[2:]:
                self._pauses[handle] = rest
