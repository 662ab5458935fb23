"""Notices a key that is a number in some batches and text of digits in others, which doubles its alerts.

One code such as 007 does that to a whole column of a file. So the first event of each batch is enough.
"""

from __future__ import annotations

import logging

from pubsub_cluster.alerts.attributes import key_values
from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import KeySource
from pubsub_cluster.coordinator.queues.routing.intake import Matched

log = logging.getLogger("pubsub_cluster.coordinator")


def check_key_types(source: KeySource, keys: U8, matched: Matched) -> str | None:
    """Take note of a batch's types; return a warning the first time that they differ from earlier ones."""
    if source.key is None or not len(keyed := keys.nonzero()[0]):
        return None
    (event,) = matched.events_json([keyed.item(0)])
    for name, value in key_values(event, source.key).items():
        is_text = isinstance(value, str)
        if (value.removeprefix("-").isdecimal() if is_text else type(value) in (int, float)) and (
            name,
            is_text,
        ) not in source.types:
            source.types.add((name, is_text))
            if (name, not is_text) in source.types:
                warning = (
                    f"the key {name!r} of a queue is a number in some events and text in others, so 101 and "
                    '"101" count as two keys. Publish one type; for files, read the column as text'
                )
                log.warning("in the tenant %s, %s", tenant_of(matched.publisher), warning)
                return warning
    return None
