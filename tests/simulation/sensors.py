"""A tenant whose readings arrive in any order, and repeatedly, at queues with `hold_s` and `order_by`.

Each commit is compared with `alarms`. At the end it asserts the owner's view: once timers have run out, the
last message gives the state of the newest reading.
"""

import contextlib

from tests.simulation.actors import pause
from tests.simulation.alarms import AlarmLedger, EventTimeLedger, SilenceLedger, Waits
from tests.simulation.users import PASSING_ERRORS, RETRY_S, User
from tests.simulation.violation import require

TENANT, ROOMS, THRESHOLDS = "sensors", 6, range(2, 8)
WAITS_S, SETTLED_S = (0, 0.1, 0.4), 3.0
FIRST_READING_S = 1_600_000_000
AMPLE_BYTES = 100_000  # for all alarms at once
PENDING_BYTES_MAX = (None, None, AMPLE_BYTES, 300, 700)


def _messages_in(rows_by_queue, queue):
    rows = rows_by_queue.get(queue.name, {}).values()
    return [
        (row.event["room"], int(rule), row.event["n"], row.is_cleared) for row in rows for rule in row.ids
    ]


class Sensors(User):
    def __init__(self, world):
        super().__init__(world, TENANT)
        some = self.random.randrange
        self._readings = [
            {"event_type": "reading", "batch": "", "room": str(some(ROOMS)), "n": n, "v": some(10)}
            for n in range(200)
        ]
        names = ["held", "other"][: 1 + some(2)]
        self._queues = [AlarmLedger(name, THRESHOLDS, world.history) for name in names]
        self._timed = [EventTimeLedger(THRESHOLDS, some(4), 1 + some(20))] if world.has_event_time else []
        for reading in self._readings if self._timed else ():
            reading.update(event_type="timed", t=FIRST_READING_S + reading["n"])
        self._sent = set()  # the numbers of readings
        self._batches = {}  # by id: the readings, and when they were sent
        self._newest = {}  # the number of the newest committed reading, by room
        self._pending_bytes_max = self.random.choice(PENDING_BYTES_MAX)
        for queue in self._queues:
            queue.may_lack_room = self._pending_bytes_max not in (None, AMPLE_BYTES)
        listens = world.has_silence and self._pending_bytes_max in (None, AMPLE_BYTES)
        self._silent = [SilenceLedger(THRESHOLDS, world.history, 0.3)] * listens
        self.oracle.followers[TENANT] = self._on_commit

    async def set_up(self):
        if self._pending_bytes_max is not None:
            await self.world.session(None).calls.quota(TENANT, pending_bytes=self._pending_bytes_max)
        for queue in self._queues:
            await self._put(queue)
        for queue in self._timed:
            clock = {"order_by": "t", "event_time": True, "order_ttl_s": 7 * 86_400}
            await self.calls.queue_put(queue.name, key="room", notify_cleared=True, **clock, **queue.settings)
        for queue in self._silent:
            await self.calls.queue_put(
                queue.name, key="room", notify_cleared=True, order_by="n", silence_s=queue.silence_s
            )
        for above in THRESHOLDS:
            clear_when = self.random.choice((None, None, f"v < {above + 1}"))
            for queue in self._silent if clear_when else ():
                queue.retiring.add(above)
            await self.calls.subscribe(
                f"v > {above}", id=str(above), owner=f"o{above % 2}", clear_when=clear_when
            )

    async def _put(self, queue):
        hold_s, cooldown_s = self.random.choices(WAITS_S, k=2)
        queue.waits.append(Waits(hold_s, cooldown_s, self.world.clock.now_s))
        await self.calls.queue_put(
            queue.name, key="room", notify_cleared=True, order_by="n", hold_s=hold_s, cooldown_s=cooldown_s
        )
        for earlier in queue.waits[:-1]:
            earlier.until_s = min(earlier.until_s, self.world.clock.now_s)

    def programs(self):
        return [self._tend(), *(self._publish(self.world.session(TENANT).calls) for _ in range(2))]

    async def _tend(self):
        while await self.world.next_burst():
            with contextlib.suppress(*PASSING_ERRORS):
                if self.random.random() < 0.3:
                    await self._put(self._queues[0])
                else:
                    ended_large_batches = set(self.oracle.ended_large_batches)
                    await self.calls.queue_active_page(self._queues[0].name)
                    await self._check_room(ended_large_batches)

    async def _check_room(self, ended_large_batches):
        """The figures of two queues would be of two moments."""
        size_bytes = (await self.calls.queue_get(self._queues[0].name))["pending_bytes"]
        limit = self._pending_bytes_max or AMPLE_BYTES
        # Until a large batch has ended, the disk has both its events and those that they replace.
        is_kept = size_bytes <= limit or self.oracle.has_large_batch_besides(TENANT, ended_large_batches)
        require(size_bytes >= 0 and is_kept, "the quota pending_bytes is kept", size_bytes, limit)

    async def _publish(self, calls):
        while await self.world.next_burst():
            for size in self.random.choices((1, 3, 10), k=2):
                numbers = self.random.choices(range(200)[: max(self._sent, default=0) + 12][-24:], k=size)
                self._sent.update(numbers)
                await self._publish_until_accepted(calls, [self._readings[n] for n in numbers])

    async def _publish_until_accepted(self, calls, readings):
        while True:
            name = f"readings-{len(self._batches)}"
            self._batches[name] = readings, self.world.clock.now_s
            with contextlib.suppress(*PASSING_ERRORS):
                await calls.publish(readings, batch_id=name)
                break
            await pause(RETRY_S)
        lost = [one for one in readings if one["n"] > self._newest.get(one["room"], -1)]
        require(not lost, "only a reading behind a stored one is late", lost, self._newest)

    def _on_commit(self, batch_id, rows_by_queue):
        readings, sent_s = self._batches.get(batch_id, ((), None))
        in_time = []
        newer = []  # only these are signs of life
        for reading in sorted(readings, key=lambda one: one["n"]):
            if reading["n"] >= self._newest.get(reading["room"], -1):
                newer += [reading] * (reading["n"] != self._newest.get(reading["room"]))
                self._newest[reading["room"]] = reading["n"]
                in_time.append(reading)
        for queue in self._timed:
            queue.count(in_time, messages := _messages_in(rows_by_queue, queue))
            self.oracle.seen["event time"] += len(messages)
        for queue in self._queues + self._silent:
            messages = _messages_in(rows_by_queue, queue)
            if sent_s is None:
                self.oracle.seen["silence" if queue in self._silent else "timer"] += len(messages)
                queue.count_timers(messages)
            else:
                queue.count(newer if queue in self._silent else in_time, sent_s, messages)

    async def check(self):
        await pause(SETTLED_S)
        newest = {self._readings[n]["room"]: self._readings[n]["v"] for n in sorted(self._sent)}
        warm = sorted((room, above) for room, v in newest.items() for above in THRESHOLDS if v > above)
        for queue in self._queues:
            told = [
                (item.event["room"], int(rule), item.event["n"], item.state == "cleared")
                for item in await self.calls.queue_waiting(queue.name, max=10_000)
                for rule in item.ids
            ]
            require(told == queue.messages, "notifications arrive as stored", queue, told, queue.messages)
            last = {(room, above): is_cleared for room, above, _, is_cleared in told}
            is_open = sorted(pair for pair, is_cleared in last.items() if not is_cleared)
            require(is_open == warm, "the last message gives the state of the newest reading", is_open, warm)
            listed = sorted([(one.key, int(one.id)) async for one in self.calls.queue_active(queue.name)])
            require(listed == warm, "the open alarms are listed", listed, warm)
            figures, early_count = (
                await self.calls.queue_get(queue.name),
                queue.early_counts[self.oracle.run_id],
            )
            self.oracle.seen["reported early"] += early_count
            require(not figures["pending_bytes"], "reported alarms keep no events", figures)
            is_counted = early_count <= figures["reported_early"] <= len(told) * queue.may_lack_room
            require(is_counted, "early reports are counted", figures, early_count)
        for queue in self._silent:
            heard = {pair for pair, alarm in queue.alarms.items() if alarm.state != "normal"}
            listed = {(one.key, int(one.id)) async for one in self.calls.queue_active(queue.name)}
            require(listed == heard, "every key that has fallen silent is reported", listed, heard)
        for queue in self._queues + self._timed + self._silent:
            await self.calls.queue_delete(queue.name)
