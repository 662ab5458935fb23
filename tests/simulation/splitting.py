"""An owner with three rules on one key, whose digest fails until it is taken apart, while events keep coming.

Leases begin and end just after decisions. Few runs meet any of this by chance.
"""

from tests.simulation.actors import pause
from tests.simulation.queues import QueueLedger
from tests.simulation.users import Consumer, Publisher

TENANT = NAME = "split"
DIGEST_S, WRITE_S = 0.02, 0.02
SETTINGS = {"key": "room", "digest_s": DIGEST_S, "attempts_max": 2}
OPTIONS = ({}, {"cooldown_s": 5}, {"cooldown_s": 5}, {"notify_once": True})
RULES = (("v > 1", None), ("v > 3", None), ("v > 7", "v < 5"))
# By the rules that match. The third is left as it is by `BETWEEN`, and ended by the lower ones.
NONE, FIRST, TWO, BETWEEN, ALL = 0, 2, 4, 6, 9
BATCH_SIZES = (1, 12)  # the larger can be a large batch with several buckets for its key
STEPS = 4


class Splitter(Consumer):
    def __init__(self, world):
        settings = SETTINGS | world.random.choice(OPTIONS)
        super().__init__(world, QueueLedger(TENANT, NAME, settings, world.oracle.catalogue, world.history))
        self._publisher = Publisher(world, TENANT, "s")
        self._held = []

    async def run(self):
        """Leave the rest of the notifications to the recovery, which drains this queue with the others."""
        self.oracle.queues[NAME] = self.queue
        await self.calls.queue_put(NAME, **self.queue.settings)
        self.world.consumers.append(self)
        for expression, clear_when in RULES:
            await self.calls.subscribe(expression, owner="ann", clear_when=clear_when)
        await self._split()
        await self._race(self.random.choice((BETWEEN, ALL)))
        for _ in range(STEPS):
            value = self.random.choice((NONE, FIRST, TWO, TWO, BETWEEN, ALL))
            if self.random.random() < 0.5:
                await self._race(value)
            else:
                await self._publish(value)
                await self._take_turn()

    async def _publish(self, value, count=1):
        await self._publisher.publish(1, [(0, value)] * count)

    async def _split(self):
        """Spread the rules over two notifications, and use up the attempts of the whole digest."""
        await self._publish(self.random.choice((FIRST, TWO)))
        items = await self.receive(wait_s=1)
        await self._publish(ALL)
        await self.calls.queue_nack(NAME, items, delay_s=0)
        await self.calls.queue_nack(NAME, await self.receive(wait_s=1), delay_s=0)
        self._held = await self.receive(wait_s=1)
        is_split = [one.attempt for one in self._held] == [SETTINGS["attempts_max"] + 1]
        self.oracle.seen["split digest"] += is_split
        if self.random.random() < 0.7:
            await self.calls.queue_release(NAME, self._held, delay_s=0)
            self._held = []

    async def _race(self, value):
        """Begin or end a lease between a decision and its commit, or between two buckets of a large batch."""
        disk = self.world.cluster.disk
        [publisher] = self.world.begin([self._publish(value, self.random.choice(BATCH_SIZES))])
        await pause(WRITE_S, self.oracle.decisions)
        disk.is_paused = True
        self.world.clock.after(WRITE_S, setattr, disk, "is_paused", False)
        await self._take_turn()
        while not publisher.is_done or disk.is_paused:
            await pause(WRITE_S)

    async def _take_turn(self):
        """Receive, or end the lease."""
        items, self._held = self._held, []
        if not items:
            self._held = await self.receive(wait_s=DIGEST_S)
        elif self.random.random() < 0.4:
            await self._acknowledge(items)
        else:
            hand_back = self.calls.queue_nack if self.random.random() < 0.3 else self.calls.queue_release
            await hand_back(NAME, items, delay_s=0)
