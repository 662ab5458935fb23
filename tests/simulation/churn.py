"""A tenant whose queues are redefined and deleted in mid-use.

No model follows its notifications. Its requests must end without a defect, its space must return, and the
other tenants, with which it shares the table of pairs, must not notice.
"""

import contextlib

from pubsub_cluster.base.errors import CallerError, DuplicateIdError, PreconditionError, UnknownIdError
from pubsub_cluster.protocol.queues import whole_settings
from tests.simulation.users import PASSING_ERRORS, User

TENANT, QUEUE = "churn", "changing"


class Churn(User):
    def __init__(self, world, kinds):
        super().__init__(world, TENANT)
        self._kinds = kinds
        self.session.connection.waits_for_full_queue = False

    async def set_up(self):
        await self._put()
        for _ in range(4):
            await self._subscribe()

    def programs(self):
        """Return some that run side by side."""
        calls = [["_publish"], ["_consume"], ["_put", "_put", "_delete", "_subscribe"], ["_tend", "_consume"]]
        return [Churn(self.world, self._kinds)._run(names) for names in calls]

    async def _run(self, names):
        while await self.world.next_burst():
            for name in self.random.choices(names, k=2):
                with contextlib.suppress(
                    *PASSING_ERRORS, CallerError, DuplicateIdError, PreconditionError, UnknownIdError
                ):
                    await getattr(self, name)()

    async def _put(self):
        choice = self.random.choice
        settings = {"backlog_max": choice((8, None)), "on_full": choice(("refuse", "drop_oldest"))} | choice(
            self._kinds
        )
        if "key" in settings:
            settings |= {
                "key": choice(("room", "room", ["room", "n"], "absent")),
                "key_ttl_s": choice((1, None)),
                "hold_s": choice((None, 0, 0.2)),
                "order_by": choice((None, "n", "v")),
            }
        settings |= {"owners": choice((None, ["o0"])), "attempts_max": choice((1, 3))}
        await self.calls.queue_put(QUEUE, **whole_settings(settings))

    async def _delete(self):
        await self.calls.queue_delete(QUEUE)
        await self._put()

    async def _subscribe(self):
        number, above = self.random.randrange(4), self.random.randrange(8)
        options = {"id": f"r{number}", "owner": f"o{number % 3}", "clear_when": "v < 3" if number else None}
        await self.calls.subscribe(f"v > {above}", replace=True, **options)

    async def _publish(self):
        some = self.random.randrange
        events = [
            {"event_type": "reading", "batch": "", "room": str(some(4)), "n": some(2), "v": some(10)}
            for _ in range(1 + some(12))
        ]
        await self.calls.publish(events)

    async def _consume(self):
        items = await self.calls.queue_receive(QUEUE, max=5, wait_s=self.random.choice((0, 0.05)), lease_s=1)
        await self.random.choice((self.calls.queue_ack, self.calls.queue_nack))(QUEUE, items)

    async def _tend(self):
        calls = self.calls
        if self.random.random() < 0.2:
            await calls.queue_discard(QUEUE, all_owners=True)
        await calls.queue_skip(QUEUE, await calls.queue_waiting(QUEUE, owner="o0"))
        await self.random.choice(
            (calls.queue_replay, calls.queue_purge, calls.queue_resume, calls.queue_dead_letters)
        )(QUEUE)
