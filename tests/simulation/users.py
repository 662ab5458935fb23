"""The programs of a tenant: publishers, consumers, and a steward who edits rules and tends queues."""

import contextlib
import itertools
import math

import orjson

from pubsub_cluster.base.errors import (
    BusyError,
    ClusterError,
    DuplicateIdError,
    PoisonBatchError,
    QuotaError,
    StoreError,
    UnknownIdError,
)
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.messages import Op
from tests.simulation.actors import pause
from tests.simulation.oracle import Batch
from tests.simulation.violation import require

PASSING_ERRORS = (BusyError, ClusterError, PoisonBatchError, StoreError)
RETRY_S = 0.15
LEASE_S = 1.0
BATCH_SIZES = (1, 1, 2, 3, 5, 10)
EXPIRY_LOOKS = 20  # a pass may still be running
DELAYS_S = (0, 0.2, 0.45)  # the longest outlasts the next burst


async def retried(call, *arguments, **options):
    while True:
        with contextlib.suppress(StoreError):
            return await call(*arguments, **options)
        await pause(RETRY_S)


class User:
    def __init__(self, world, tenant):
        self.world, self.tenant, self.random, self.oracle = world, tenant, world.random, world.oracle
        self.session = world.session(tenant)
        self.calls = self.session.calls


class Publisher(User):
    """Keeps several batches in flight, and retries them in order under the same ids, as the bridge does."""

    def __init__(self, world, tenant, name):
        super().__init__(world, tenant)
        self._name = name
        self._batches = []
        self._numbers = itertools.count()
        self.last_error = None

    async def run(self):
        while await self.world.next_burst():
            if self.random.random() < 0.7:
                await self.publish(self.random.randint(1, 5))
            elif self._batches:
                late = self.random.choice(self._batches)
                await self.session.finish(await self._send(late, None))

    def _some_readings(self):
        random = self.random
        return [(random.randrange(3), random.randrange(10)) for _ in range(random.choice(BATCH_SIZES))]

    def _new_batch(self, readings):
        name = f"{self._name}-{len(self._batches)}"
        events = [
            {
                "event_type": "reading",
                "batch": name,
                "n": next(self._numbers),
                "room": f"{self._name}{room}",
                "v": value,
            }
            for room, value in readings
        ]
        batch = self.oracle.batches[name] = Batch(
            name, self.tenant, events, self._batches[-1] if self._batches else None
        )
        self._batches.append(batch)
        return batch

    async def _send(self, batch, needs):
        header, buffers, _ = payload_from_documents("json", list(map(orjson.dumps, batch.events)))
        fields = {"batch": header, "batch_id": batch.id, "publisher": self._name}
        return await self.session.send(Op.PUBLISH, fields, buffers, needs)

    async def publish(self, count, readings=None):
        """Publish so many batches. `readings` are pairs of a room's number and a value; random by default."""
        waiting = [self._new_batch(readings or self._some_readings()) for _ in range(count)]
        while waiting:
            requests = []
            for batch in waiting:
                requests.append(await self._send(batch, requests[-1].place if requests else None))
                await pause(self.random.choice((0.0, 0.0, 0.001)))
            errors = [(await self.session.finish(request)).error for request in requests]
            for error in filter(None, errors):
                require(
                    isinstance(error, (*PASSING_ERRORS, QuotaError)),
                    "only faults and quotas refuse a batch",
                    error,
                )
            del waiting[: next((at for at, error in enumerate(errors) if error), len(errors))]
            if waiting:
                self.last_error = next(filter(None, errors))
                if isinstance(self.last_error, PoisonBatchError):
                    self._rename(waiting)
                # As clients do: resent sooner, the later batches would use up the quota of the first.
                is_quota = isinstance(self.last_error, QuotaError)
                await pause(max(RETRY_S, self.last_error.fields.get("retry_after_s", 0) if is_quota else 0))

    def _rename(self, waiting):
        """Give a poison batch a new id, since its refusal is final."""
        batch = waiting[0]
        if batch.counted is not None:
            del waiting[0]
            return
        batch.id += "+"
        self.oracle.batches[batch.id] = batch


class Consumer(User):
    def __init__(self, world, queue):
        super().__init__(world, queue.tenant)
        self.queue = queue

    async def run(self):
        random, calls, name = self.random, self.calls, self.queue.name
        diligence = random.choice((0.1, 0.6, 1.0))
        while await self.world.next_burst():
            if random.random() > diligence:
                continue
            items = await self.receive(max=random.choice((2, 10, 100)), wait_s=random.choice((0, 0, 0.1)))
            choice = random.random()
            if items and 0.6 < choice < 0.8:
                items = await self.receive(ack=items, wait_s=0.1 * (choice < 0.65))
            if not items or choice < 0.05:
                continue
            if choice < 0.25:
                hand_back = calls.queue_nack if choice < 0.17 else calls.queue_release
                await hand_back(name, items, delay_s=random.choice(DELAYS_S))
            else:
                if choice < 0.35:
                    await calls.queue_extend(name, items, lease_s=LEASE_S)
                await self._acknowledge(items if choice < 0.9 else items[::2])
                if "restarts" in self.world.faults and random.random() < 0.1:
                    self.world.ask_for_restart()  # before a checkpoint has the acknowledgement

    async def receive(self, ack=(), **options):
        with self.queue.receiving(self.oracle.confirmed_version):
            items = await retried(
                self.calls.queue_receive, self.queue.name, lease_s=LEASE_S, ack=ack, **options
            )
        self._count(ack)
        return items

    async def _acknowledge(self, items):
        await self.calls.queue_ack(self.queue.name, items)
        self._count(items)

    def _count(self, items):
        self.oracle.seen.update("cleared" if item.state == "cleared" else "notified" for item in items)

    async def check_remembered(self):
        if self.queue.model is None:
            return
        least, most = self.queue.remembered_bounds()
        for _ in range(EXPIRY_LOOKS):
            if (count := (await self.calls.queue_get(self.queue.name))["remembered"]) <= most:
                break
            await pause(RETRY_S)
        require(count <= most, "state expires", self.queue, count, most)
        require(count >= least, "state lasts until it expires", self.queue, count, least)

    async def drain(self):
        while True:
            items = ()
            while items := await self.receive(max=1_000, ack=items):
                pass
            if not (await self.calls.queue_get(self.queue.name))["dead_letters"]:
                return
            await retried(self.calls.queue_replay, self.queue.name)


class Steward(User):
    def __init__(self, world, tenant):
        super().__init__(world, tenant)
        self._numbers = itertools.count(1)
        self._owners = [self._new_owner(letter) for letter in "aab"]
        self._rules = {}  # their owners, by id
        self._condition_share = self.random.choice((0.0, 0.5))

    def _new_owner(self, letter):
        return f"{letter}{next(self._numbers)}-{self.tenant}"

    def _expression(self):
        """Return one that no rule has had: going back to an earlier one is not modelled."""
        return f"v > {self.random.randrange(1, 9)} AND n != -{next(self._numbers)}"

    def _condition(self):
        return f"v < {self.random.randrange(1, 6)}" if self.random.random() < self._condition_share else None

    async def set_up(self):
        for queue in self.oracle.queues_of(self.tenant):
            await self.calls.queue_put(queue.name, **queue.settings)
            queue.deliveries.may_lack_room |= bool(self.oracle.quotas.limit(self.tenant, "durable_backlog"))
        for _ in range(self.random.randint(2, 6)):
            await self._subscribe()

    async def run(self):
        changes = [self._edit] * 4 + [self._subscribe, self._change_options, self._unsubscribe, self._leave]
        chores = [self._skip, self._discard, self._tend_dead_letters, self._put_again]
        while await self.world.next_burst():
            # The first two answer a resent change whose reply has been evicted.
            with contextlib.suppress(DuplicateIdError, UnknownIdError, StoreError):
                await (self.random.choice(changes) if len(self._rules) > 1 else self._subscribe)()
            if self.random.random() < 0.4:
                await retried(
                    self.random.choice(chores), self.random.choice(self.oracle.queues_of(self.tenant))
                )

    def _some_rule(self):
        return self.random.choice(list(self._rules))

    async def _subscribe(self):
        name = f"r{next(self._numbers)}"
        owner = self._rules[name] = self.random.choice(self._owners)
        try:
            await self.calls.subscribe(self._expression(), id=name, owner=owner, clear_when=self._condition())
        except QuotaError as error:
            del self._rules[name]
            self.oracle.quotas.refused(self.tenant, error.fields["limit_name"], error.limit)

    async def _edit(self):
        await self.calls.update(self._some_rule(), self._expression())

    async def _change_options(self):
        await self.calls.update(
            self._some_rule(), enabled=self.random.random() < 0.5, clear_when=self._condition()
        )

    async def _unsubscribe(self):
        await self.calls.unsubscribe(name := self._some_rule())
        del self._rules[name]

    @contextlib.contextmanager
    def _discarding(self, queues, erased=None):
        """The oracle sees which notifications a discard names, but an erasure takes all that come."""
        with contextlib.ExitStack() as stack:
            for queue in queues:
                stack.enter_context(queue.deliveries.ending_delays())
                if erased is not None:
                    queue.discard(erased, math.inf)
                    queue.erasing.add(erased)
                    stack.callback(queue.erasing.remove, erased)
            yield

    async def _leave(self):
        owner, queues, run_id = (
            self._rules[self._some_rule()],
            self.oracle.queues_of(self.tenant),
            self.oracle.run_id,
        )
        self._owners[self._owners.index(owner)] = self._new_owner(owner[0])
        self._rules = {name: one for name, one in self._rules.items() if one != owner}
        is_erased = self.random.random() < 0.5
        with self._discarding(queues, owner if is_erased else None):
            if is_erased:
                await retried(self.calls.erase_owner, owner)
            else:
                await retried(self.calls.unsubscribe_owner, owner, discard=True)
        self.oracle.gone.add(owner)
        self.oracle.seen["leaver"] += 1
        for queue in queues:
            items = await self.calls.queue_waiting(queue.name, owner=owner)
            # A crash brings back what was acknowledged just before it, and the recovery replays dead letters.
            is_settled = is_erased or (run_id == self.oracle.run_id and self.world.has_faults)
            if is_erased:
                items += [
                    one for one in await self.calls.queue_dead_letters(queue.name) if one.owner == owner
                ]
            require(not (items and is_settled), "nothing waits for a leaver", queue, items)

    async def _discard(self, queue):
        run_id, before = self.oracle.run_id, await self._dead_letters(queue)
        with self._discarding([queue]):
            await retried(self.calls.queue_discard, queue.name, owner=self.random.choice(self._owners))
        if before and not queue.drops:
            lost = before - await self._dead_letters(queue)
            # A crash may undo a death, and the recovery replays dead letters.
            is_comparable = run_id == self.oracle.run_id and self.world.has_faults
            require(not (lost and is_comparable), "a discard keeps dead letters", queue, lost)

    async def _dead_letters(self, queue):
        items = await self.calls.queue_dead_letters(queue.name, max=1_000)
        # A late acknowledgement settles even a dead letter.
        return {item.sequence for item in items if not queue.find(item).absences}

    async def _skip(self, queue):
        run_id, items = self.oracle.run_id, await self.calls.queue_waiting(queue.name, max=3)
        for item in items:
            queue.find(item).is_disturbed = True
        with queue.deliveries.ending_delays():
            await self.calls.queue_skip(queue.name, items)
        if items:
            waiting = {item.sequence for item in await self.calls.queue_waiting(queue.name, max=3)}
            left = [item for item in items if item.sequence in waiting]
            # The recovery replays dead letters, and a crash may undo the acknowledgement of one of them.
            is_comparable = run_id == self.oracle.run_id and self.world.has_faults
            require(not (left and is_comparable), "skipped notifications do not wait", queue, left)

    async def _tend_dead_letters(self, queue):
        purged = [queue.find(item) for item in await self.calls.queue_dead_letters(queue.name, max=2)]
        for one in purged:
            one.is_deleted = True
        await self.calls.queue_purge(queue.name, [one.sequence for one in purged])
        await self.calls.queue_replay(queue.name)

    async def _put_again(self, queue):
        attempts_max, deliveries = self.random.randint(2, 9), queue.deliveries
        deliveries.lowest_attempts_max = min(deliveries.lowest_attempts_max, attempts_max)
        await self.calls.queue_put(queue.name, **queue.settings | {"attempts_max": attempts_max})
        with deliveries.ending_delays():
            await self.calls.queue_resume(queue.name)
