"""A tenant whose readings arrive in any order, and repeatedly, at queues with `hold_s` and `order_by`.

It asserts the owner's view: once timers have run out, the last message gives the state of the newest reading.
"""

import contextlib
from collections import defaultdict

from tests.simulation.actors import pause
from tests.simulation.queues import require
from tests.simulation.users import PASSING_ERRORS, RETRY_S, User

TENANT, ROOMS, THRESHOLDS = "sensors", 6, range(2, 8)
WAITS_S, SETTLED_S = (0, 0.1, 0.4), 3.0


class Sensors(User):
    def __init__(self, world):
        super().__init__(world, TENANT)
        some = self.random.randrange
        self._readings = [
            {"event_type": "reading", "batch": "", "room": str(some(ROOMS)), "n": n, "v": some(10)}
            for n in range(200)
        ]
        self._queues, self._sent = ["held", "other"][: 1 + some(2)], set()

    async def set_up(self):
        for name in self._queues:
            await self._put(name)
        for above in THRESHOLDS:
            clear_when = self.random.choice((None, None, f"v < {above + 1}"))
            await self.calls.subscribe(
                f"v > {above}", id=str(above), owner=f"o{above % 2}", clear_when=clear_when
            )

    async def _put(self, name):
        hold_s, cooldown_s = self.random.choices(WAITS_S, k=2)
        await self.calls.queue_put(
            name, key="room", notify_cleared=True, order_by="n", hold_s=hold_s, cooldown_s=cooldown_s
        )

    def programs(self):
        return [self._tend(), *(self._publish(self.world.session(TENANT).calls) for _ in range(2))]

    async def _tend(self):
        while await self.world.next_burst():
            with contextlib.suppress(*PASSING_ERRORS):
                await self.random.choice((self._put, self.calls.queue_active_page))(self._queues[0])

    async def _publish(self, calls):
        while await self.world.next_burst():
            for size in self.random.choices((1, 3, 10), k=2):
                numbers = self.random.choices(range(200)[: max(self._sent, default=0) + 12][-24:], k=size)
                self._sent.update(numbers)
                while True:
                    with contextlib.suppress(*PASSING_ERRORS):
                        await calls.publish([self._readings[n] for n in numbers])
                        break
                    await pause(RETRY_S)

    async def check(self):
        await pause(SETTLED_S)
        newest = {self._readings[n]["room"]: self._readings[n]["v"] for n in sorted(self._sent)}
        warm = sorted((room, str(above)) for room, v in newest.items() for above in THRESHOLDS if v > above)
        for name in self._queues:
            told = defaultdict(list)
            for item in await self.calls.queue_waiting(name, max=10_000):
                self.oracle.seen.update(["timer"] * (item.publisher == "timer"))
                for rule in item.ids:
                    told[item.event["room"], rule].append((item.event["n"], item.state))
                    require(
                        (item.event["v"] > int(rule)) == (item.state == "matched"),
                        "a message fits its event",
                        item,
                    )
            for own in told.values():
                expected = zip(sorted({n for n, _ in own}), ["matched", "cleared"] * len(own), strict=False)
                require(
                    own == list(expected),
                    "reports and clearings alternate, in the order of the readings",
                    own,
                )
            last = sorted(pair for pair, own in told.items() if own[-1][1] == "matched")
            require(last == warm, "the last message gives the state of the newest reading", last, warm)
            listed = sorted([(one.key, one.id) async for one in self.calls.queue_active(name)])
            require(listed == warm, "the open alarms are listed", listed, warm)
            await self.calls.queue_delete(name)
