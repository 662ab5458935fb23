"""Forgets the newest values of `order_by` that release 0.4.0 may have stored too high.

It read a time without an offset as UTC, whatever the declared zone. East of Greenwich, the next hours'
readings would be late. The values are stored under hashes, so their order gets another token instead.
"""

from msgspec.structs import replace

from pubsub_cluster.alerts.ordering import is_ahead_of_utc, zone_of
from pubsub_cluster.coordinator.queues.backlog.queues import MARKED_ORDER
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.language.schema import Schema


def forget_misread_times(outbox: OutboxStore, schema: Schema) -> None:
    """Call this before the first commit of a start; raises `StoreError`."""
    if outbox.catalogue is not None:  # only later releases store that mark, and their values are right
        return
    renewed = [
        replace(one, order_token=MARKED_ORDER + one.order_token)  # queues that shared a token still do
        for _, one in outbox.queues()
        if one is not None
        and one.settings.order_by is not None
        and not one.order_token.startswith(MARKED_ORDER)
        and is_ahead_of_utc(zone_of(one.settings.order_by, schema))
    ]
    outbox.add_queues(renewed)
