"""The `erase` request, which removes all that the queues have of an owner whose subscriptions are gone."""

from dataclasses import dataclass
from functools import partial

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.tenants import Scope, unqualified
from pubsub_cluster.coordinator.handlers.queues import TASK_SIZE_BYTES, QueueHandler
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.maintenance.scrub import ScrubSchedule
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.stored import Command
from pubsub_cluster.coordinator.queues.commands import Place, erase
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.coordinator.steps import Steps, awaited
from pubsub_cluster.coordinator.transport.reply_cache import Reply


@dataclass(kw_only=True, eq=False, repr=False)
class EraseHandler:
    """It goes through all queues of the tenant, also for a bound account: the notifications are its own."""

    durable: DurableService
    queues: QueueHandler
    receivers: ReceiverHandler
    schedule: ScrubSchedule

    def announce(self, owner: str) -> None:
        """Keep the removal of a qualified owner's subscriptions from clearing their alarms, until `start`."""
        if self.durable.sweep is not None:
            self.durable.sweep.erased.add(owner)

    def start(
        self, identity: bytes, request: str, scope: Scope, owner: str, after: Place | None, digest: str
    ) -> None:
        """Begin or continue to erase a qualified owner, and answer later; raises `BusyError`."""
        durable, task_queue = self.durable, TaskQueue("queue", scope.tenant, object())

        def steps() -> Steps[None]:
            if (result := durable.earlier_result(digest)) is None:
                if after is None and durable.sweep is not None:  # it deletes the owner's open alarms
                    yield from durable.sweep.sweep(scope.tenant)
                    durable.sweep.erased.discard(owner)
                erased = yield from erase(
                    durable, self.queues.feed, owner, after, partial(self._leave, owner, scope)
                )
                if erased["next"] is None:
                    self.schedule.request()  # last, so that a scrub that has begun meanwhile does not count
                result = dict(erased)
                durable.outbox.carried_out(Command(digest, result))
                yield from awaited(durable.checkpoint_now)
            self.queues.reply(identity, Reply(result).frames(request))

        def refuse(error: PubSubError) -> None:
            self.queues.reply(identity, Reply({}, error=error).frames(request))

        durable.runner.check_room(task_queue)
        durable.runner.start(task_queue, steps(), TASK_SIZE_BYTES, refuse)

    def _leave(self, owner: str, scope: Scope, queue: Queue) -> Steps[bool]:
        if queue.definition is not None:
            return (yield from self.queues.remove_owner(queue, unqualified(owner), scope))
        yield from awaited(partial(self.receivers.delete, queue))
        return True
