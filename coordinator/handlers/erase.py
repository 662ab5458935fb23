"""The `erase` request, which removes all that the queues have of an owner whose subscriptions are gone."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.tenants import Scope, unqualified
from pubsub_cluster.coordinator.handlers.queues import TASK_SIZE_BYTES, QueueHandler
from pubsub_cluster.coordinator.handlers.receivers import ReceiverHandler
from pubsub_cluster.coordinator.maintenance.scrub import ScrubSchedule
from pubsub_cluster.coordinator.queues.backlog.stored import Command
from pubsub_cluster.coordinator.queues.consuming.erasure import erase_some
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.runner import Line
from pubsub_cluster.coordinator.steps import Steps, awaited
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.replies import Erased

REQUEST_S_MAX = 1.0  # then the client asks for the rest
AT_ONCE_ALERTS_MAX = 20_000  # in a larger alert state, many erasures share a later pass
Place = Sequence[int]
"""A queue's number, the last sequence that has been looked at, and the last to look at."""


@dataclass(kw_only=True, eq=False, repr=False)
class EraseHandler:
    """It goes through all queues of the tenant, also for a bound account: the notifications are its own."""

    durable: DurableService
    queues: QueueHandler
    receivers: ReceiverHandler
    schedule: ScrubSchedule

    def start(
        self, identity: bytes, request: str, scope: Scope, owner: str, after: Place | None, digest: str
    ) -> None:
        """Begin or continue to erase a qualified owner, and answer later; raises `BusyError`."""
        durable, line = self.durable, Line("queue", scope.tenant, object())

        def steps() -> Steps[None]:
            if (result := durable.earlier_result(digest)) is None:
                result = dict((yield from self._erase(scope, owner, after)))
                durable.outbox.carried_out(Command(digest, result))
                yield from awaited(durable.after_checkpoint)
            self.queues.reply(identity, Reply(result).frames(request))

        def refuse(error: PubSubError) -> None:
            self.queues.reply(identity, Reply({}, error=error).frames(request))

        durable.runner.check_room(line)
        durable.runner.start(line, steps(), TASK_SIZE_BYTES, refuse)

    def _erase(self, scope: Scope, owner: str, after: Place | None) -> Steps[Erased]:
        durable, queues, name = self.durable, self.durable.outbox.queues, unqualified(owner)
        if after is None:
            yield durable.accepted_are_answered(scope.tenant)  # or they would refill the queues
            yield durable.timers.have_reported(scope.tenant)
        result = Erased(notifications=0, queues_kept=[], next=None)
        (first, *rest), end_s = after or (0, 0, 0), time.monotonic() + REQUEST_S_MAX
        named = [one for one in queues.of_tenant(scope.tenant) if one.definition and one.waiting_count]
        named.sort(key=lambda one: one.number)
        for queue in [one for one in named if one.number >= first and one.defined.sole_owner in (None, name)]:
            sequence, through = rest if queue.number == first else (0, queue.kept)
            while sequence < through and queue in queues:
                leases, before = durable.consumers.of(queue).leases, sequence
                count, sequence = yield from erase_some(leases, durable.cache, name, sequence, through)
                result["notifications"] += count
                if sequence > before:
                    if time.monotonic() >= end_s:
                        result["next"] = [queue.number, sequence, through]
                        return result
                    yield None
        for queue in queues.naming(owner):
            if queue.definition is not None:
                if not (yield from self.queues.remove_owner(queue, name, scope)):
                    result["queues_kept"].append(queue.name)
            elif queue.is_open and queue in queues:
                result["notifications"] += queue.waiting_count
                yield from awaited(partial(self.receivers.delete, queue))
        if durable.memory.table.size > AT_ONCE_ALERTS_MAX:
            durable.expiry.request()
        elif durable.memory.table.size:
            yield from durable.expiry.delete_all()
        self.schedule.request()  # last, so that a scrub that has begun meanwhile does not count
        return result
