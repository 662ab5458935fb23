"""Extends the schema of a running cluster.

An extension neither changes the meaning of a stored subscription nor invalidates past events, so it needs no
rebuild. It is persisted and then sent to every component. Processes handle messages in order, so any batch
accepted after the reply is validated against the new schema.
"""

from dataclasses import dataclass

import orjson

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.listeners.multicast.groups import GroupManager
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut, SendWorker
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.transport.backend import Backend
from pubsub_cluster.language.schema.extensions import extended
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.workers import messages as worker_wire


@dataclass(kw_only=True, eq=False, repr=False)
class SchemaHandler:
    """Persists a schema extension and passes it to every component that reads events or expressions."""

    config: ClusterConfig
    store: ChangeLog
    registry: Registry
    groups: GroupManager
    retained: RetainedService
    backend: Backend
    scheduler: Scheduler
    carry_out: CarryOut

    def extend(self, action: str, definition: object) -> None:
        """Apply one of the `RULES` of `language.schema.extensions`.

        Raises
        ------
        SchemaConflictError, LimitError, CallerError
            The rule cannot be applied; nothing is changed.
        StoreError
            The schema cannot be saved; nothing is changed.
        """
        schema = extended(self.registry.schema, action, definition, self.config.limits)
        self.store.keep_schema(orjson.dumps(schema.to_json()).decode())
        self.registry.take_schema(schema)
        self.groups.take_schema(schema)
        self.retained.take_schema(schema)
        changed = schema.to_json()
        self.backend.send_tuner(tuner_wire.SchemaExtended(changed))
        message = worker_wire.SchemaExtended(changed)
        self.carry_out(
            [SendWorker(idx, message) for idx, one in self.scheduler.workers.items() if one.greeted]
        )
