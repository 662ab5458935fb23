"""Compares the ledgers with the coordinator's own notifications and stored alerts, after each commit.

A loss is thus found where it happens, and even if a later event would have made up for it.
"""

from functools import cache, partial

import orjson

from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.coordinator.queues.backlog.shares import SETTLED
from pubsub_cluster.coordinator.queues.store.outbox_format import OutboxState
from pubsub_cluster.coordinator.queues.store.state.schema import IS_VISIBLE, as_json, read_rows
from pubsub_cluster.coordinator.storage.sqlite_checks import read_state
from pubsub_cluster.protocol.batch.payload import payload_from_documents


class Accounting:
    """`ledgers` has each `QueueLedger` by name."""

    def __init__(self, cluster, ledgers):
        self._cluster, self._ledgers = cluster, ledgers
        self._have_alerts_changed = False  # since the last check

    def check(self, has_changed_alerts):
        """Call this once the ledgers have taken in a commit."""
        self._have_alerts_changed |= has_changed_alerts
        if self._cluster.coordinator is None or not self._cluster.coordinator.was_ready:
            return
        queues, stored = self._cluster.parts.durable.outbox.queues, cache(self._stored_alerts)
        for ledger in self._ledgers.values():
            if (queue := queues.named(ledger.tenant, ledger.name)) is not None:
                if ledger.replaces and self._have_alerts_changed:
                    ledger.check_alerts(partial(self._is_stored, stored, queue))
                ledger.check_settled(lambda sequence, queue=queue: queue.state(sequence) == SETTLED)
        self._have_alerts_changed = False

    def _stored_alerts(self):
        connection = self._cluster.disk.connection
        open_storms = read_state(connection, OutboxState).alerts.open_storms
        alerts = unpack(read_rows(connection, IS_VISIBLE, [as_json(open_storms)]).packs)
        return set(zip(alerts.queue.tolist(), alerts.key.tolist(), alerts.handles().tolist(), strict=True))

    def _is_stored(self, stored, queue, room, handle):
        sources = self._cluster.parts.durable.alert_state.policies.sources[queue.tenant]
        [source] = [one for one in sources if queue.number in one.queues]
        return (queue.number, source.salted(_hashed(room, source.key)).item(), handle) in stored()


@cache
def _hashed(room, key):
    header, buffers, _ = payload_from_documents("json", [orjson.dumps({"room": room})])
    return event_keys(header, buffers, (), key)
