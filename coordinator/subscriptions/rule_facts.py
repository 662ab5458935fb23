"""What keyed digests need to know about the subscriptions."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.events.event_keys import event_keys
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.subscriptions.rule_texts import RuleTextCache
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.blocks import Block, Row
from pubsub_cluster.protocol.queues import Key
from pubsub_cluster.registry.registry import Registry

_TAGGED_INFINITY = b'"$float"'  # a stored event with one is not the event that was matched
TESTS_KEPT = 64
STEP_TESTS = 16


class RuleFacts:
    """Checks stored matches against the present subscriptions."""

    def __init__(self, resources: Resources, registry: Registry, texts: RuleTextCache) -> None:
        self._resources, self._registry, self._texts = resources, registry, texts
        self._schema = registry.schema
        self._tests: dict[bytes, Callable[[Any], bool]] = {}  # of edited subscriptions, by expression

    def current(self, tenant: str, block: Block, rows: Sequence[Row]) -> list[Row]:
        """Return stored notifications without the subscriptions that are gone, or edited and not matching.

        Testing is slow, so after an edit it may return only the first few; call it again for the others.
        """
        registry = self._registry
        places = np.array(registry.rows_of([qualified(tenant, one) for row in rows for one in row.ids]))
        handles = np.array([handle for row in rows for handle in row.handles], np.uint64)
        is_kept = (places >= 0) & (registry.catalogue.columns.handle[places] == handles)
        live = np.flatnonzero(is_kept)
        edited = live[registry.row_versions.versions_of(places[live]) > block.version]
        if len(edited) and block.cleared:  # the events of clearings never matched
            edited = edited[np.array([not block.is_cleared(row) for row in rows for _ in row.ids])[edited]]
        if len(edited) > STEP_TESTS:
            ends = np.cumsum([len(row.ids) for row in rows])
            rows = rows[: ends.searchsorted(edited[STEP_TESTS - 1], "right") + 1]
            edited = edited[edited < ends[len(rows) - 1]]
        if len(edited):
            events = [block.events[row.event_index] for row in rows for _ in row.ids]
            with contextlib.suppress(PubSubError):  # a stale notification is better than a missing one
                texts = filter(None, self._texts.of(self._resources.catalogue_reader, places[edited]))
                for at, (_, expression) in zip(edited.tolist(), texts, strict=True):
                    is_kept[at] = _TAGGED_INFINITY in events[at] or self._holds(expression or b"", events[at])
        if is_kept.all():
            return list(rows)
        flags, result = iter(is_kept.tolist()), []
        for row in rows:
            own = [at for at in range(len(row.ids)) if next(flags)]
            handles_left, ids = tuple(row.handles[at] for at in own), tuple(row.ids[at] for at in own)
            result.append(msgspec.structs.replace(row, handles=handles_left, ids=ids))
        return result

    def _holds(self, expression: bytes, event: bytes) -> bool:
        schema, limits = self._registry.schema, self._registry.limits
        header, buffers, _ = payload_from_documents("json", [event])
        (values,) = exact_values(header, buffers, [0], schema, limits)
        if schema is not self._schema or len(self._tests) >= TESTS_KEPT:
            self._schema, self._tests = schema, {}
        if expression not in self._tests:
            from pubsub_cluster.language.reference.naive import compile_expression  # slow to import
            from pubsub_cluster.language.syntax.json_form import expression_from_any

            tree = expression_from_any(decode_json(expression), limits, schema)
            self._tests[expression] = compile_expression(tree, schema)
        return self._tests[expression](values)

    def keys(self, events: Sequence[bytes], key: Key) -> U8:
        """Return the hashes of the keys of stored events."""
        header, buffers, _ = payload_from_documents("json", list(events))
        return event_keys(header, buffers, (), key)
