"""The cluster's owner, who sends the remaining requests and checks that resent ones have no second effect."""

import contextlib
import itertools

from pubsub_cluster.base.errors import CallerError, ProtocolError, PubSubError, UnknownIdError
from pubsub_cluster.protocol.messages import Op
from tests.simulation import quotas
from tests.simulation.actors import pause
from tests.simulation.users import PASSING_ERRORS, User
from tests.simulation.violation import require


class Operator(User):
    def __init__(self, world):
        super().__init__(world, None)
        self._numbers = itertools.count(1)

    async def set_up(self):
        if limits := self.oracle.quotas.limits:
            await self.calls.quota(quotas.TENANT, **limits)

    async def run(self):
        chores = [
            self._look,
            self._read_rules,
            self._apply,
            self._listen,
            self._webhook,
            self._rebuild,
            self._resize,
            self._scrub,
        ]
        chores += [self._resend_account, self._resend_tune, self._resend_schema, self._resend_job]
        while await self.world.next_burst():
            if self.random.random() < 0.4:
                with contextlib.suppress(*PASSING_ERRORS):
                    await self.random.choice(chores)()

    async def _look(self):
        calls = self.calls
        for call in (calls.ping, calls.whoami, calls.sample, calls.history, calls.tail, calls.status):
            await call()

    async def _read_rules(self):
        await self.calls.stats(self.random.choice(("subscription", "owner")))
        await self.calls.describe_many(["r4", "r5"], expressions=True)
        await self.calls.search("v")
        for op in (Op.CHANGES, Op.ROWS, Op.ORDERS):
            await self.calls._session.ask(op, {})
        epoch = (await self.calls._session.ask(Op.BOOKMARKS, {"values": {}})).header["epoch"]
        await self.calls._session.ask(
            Op.BOOKMARKS, {"epoch": epoch, "values": {"source": str(next(self._numbers))}}
        )
        event = {"event_type": "reading", "batch": "", "room": "p0", "n": 0, "v": 9}
        await self.calls.dry_run([event])
        with contextlib.suppress(UnknownIdError):
            await self.calls.explain_previous(event)
            await self.calls.explain_queues("r4", event, holds=True)
        with contextlib.suppress(CallerError):  # only an injected clock can be read
            await self.calls._queue_request("clock", None)

    async def _apply(self):
        rules = [
            {"id": f"s{at}", "expr": f"v > {self.random.randrange(4, 9)} AND n != -{next(self._numbers)}"}
            for at in self.random.sample(range(3), 2)
        ]
        await self.calls.apply("set", rules, owner="set")
        await self.calls.sets()

    async def _listen(self):
        ask, receiver = self.session.ask, {"owner": "a1-default", "durable": "phone"}
        await ask(Op.LISTEN, {"all": True})
        header = (await ask(Op.LISTEN, receiver)).header
        await self.world.next_burst()
        await self.calls.acknowledge(header["number"], 0)
        await ask(Op.UNLISTEN, {"all": True})
        await self.calls.forget(**receiver)

    async def _webhook(self):
        """Nothing is ever posted: the simulated webhook process only starts and ends."""
        calls, settings = self.calls, {"webhook": {"url": "https://hooks.example/alerts"}}
        await calls._queue_request("check", "hook", settings=settings)
        await calls.queue_put("hook", **settings)
        await calls.queue_rotate_secret("hook")
        await self.session.ask(Op.QUEUE, {"action": "watch"})
        await calls._queue_request("suspend", "hook")
        await calls.queue_resume_all()
        await self.world.next_burst()
        await calls._queue_request("count", "hook")
        await calls.queue_delete("hook")

    async def _rebuild(self):
        await self.calls.tune_now()

    async def _scrub(self):
        await self.session.ask(Op.SCRUB, {})

    async def _resize(self):
        await self.session.ask(
            Op.RESIZE, {"shards": self.random.randint(1, 2), "replicas": self.random.randint(1, 2)}
        )

    def _step_count(self):
        """A step of the clock ages requests, so that their results may be forgotten."""
        return len(self.world.history.offsets)

    async def _resend(self, op, fields, undo, is_undone):
        """Make a request, undo its effect, and send it again, perhaps after a restart."""
        step_count = self._step_count()
        first = await self.session.finish(await self.session.send(op, fields))
        if first.error is None:
            await undo(first.reply.header)
            if self.random.random() < 0.5:
                self.world.ask_for_restart()
                await pause(0.01)
            await self.calls.ping()
            again = await self.session.ask_again(first)
            holds, error = again.error is None and await is_undone(again.reply.header), again.error
        else:
            holds, error = False, first.error
        if step_count == self._step_count() and not isinstance(error, PASSING_ERRORS):
            require(holds, f"a resent {op.value} request has no second effect", fields, error)

    async def _resend_account(self):
        name = f"user{next(self._numbers)}"

        async def add(_):
            await self.calls.account_add(name, roles=["publisher"])

        async def exists(_):
            return name in [one["name"] for one in await self.calls.account_list()]

        step_count = self._step_count()
        try:
            await add(None)
            await self._resend(Op.ACCOUNT, {"action": "revoke", "name": name}, add, exists)
        except PubSubError as error:
            require(
                step_count != self._step_count(),
                "a resent account request has no second effect",
                error,
            )

    async def _resend_tune(self):
        async def is_undone(_):
            return (await self.calls.tune_show())["settings"]["retune_interval_s"] == 50

        fields = {"action": "set", "name": "retune_interval_s", "value": 40}
        await self._resend(Op.TUNE, fields, lambda _: self.calls.tune_set("retune_interval_s", 50), is_undone)

    async def _resend_schema(self):
        name = f"extra{next(self._numbers)}"

        async def is_declared(header):
            return name in str(header["schema"])

        fields = {"action": "add_attribute", "definition": {"name": name, "domain": "integer"}}
        await self._resend(Op.SCHEMA, fields, is_declared, is_declared)

    async def _resend_job(self):
        path = self.world.cluster.data_dir / f"backup{next(self._numbers)}"
        states = []

        async def remove(header):
            states.append(await self._end_of(header["job"]))
            path.unlink(missing_ok=True)

        async def stays_removed(header):
            await self._end_of(header["job"])
            return states != ["done"] or not path.exists()

        await self._resend(Op.BACKUP, {"path": str(path), "full": False}, remove, stays_removed)

    async def _end_of(self, job):
        with contextlib.suppress(ProtocolError):  # a restart has ended it
            while (state := (await self.session.ask(Op.JOB, {"job": job})).header["state"]) not in (
                "done",
                "failed",
            ):
                await pause(0.1)
            return state
