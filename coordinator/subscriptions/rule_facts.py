"""What queues with a key or a cooldown need to know about the subscriptions."""

from __future__ import annotations

import contextlib
import weakref
import zlib
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I4, U4, U8
from pubsub_cluster.base.errors import PubSubError, StoreError
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.delivery.durable.news.pairs import Mask
from pubsub_cluster.coordinator.delivery.durable.news.sweep import RemovedTest
from pubsub_cluster.coordinator.events.event_keys import event_keys
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.subscriptions.rule_texts import RuleTextCache, compacted
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.blocks import Block, Row
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.files.change_groups import Change

_LOW_HALF = 0xFFFFFFFF
_TAGGED_INFINITY = b'"$float"'  # a stored event with one is not the event that was matched
TESTS_KEPT = 64


class RuleFacts:
    """Identifies subscriptions in a way that outlasts restarts and compaction, and checks stored matches."""

    def __init__(
        self, resources: Resources, registry: Registry, store: ChangeLog, texts: RuleTextCache
    ) -> None:
        self._resources, self._registry, self._store, self._texts = resources, registry, store, texts
        self._of_row: U8 = np.zeros(0, np.uint64)  # filled lazily; 0 is unknown
        self._catalogue: Callable[[], CatalogueReader | None] = lambda: None
        self._schema = registry.schema
        self._tests: dict[bytes, Callable[[Any], bool]] = {}  # of edited subscriptions, by expression

    def identities(self, catalogue: CatalogueReader, rows: I4) -> U8:
        """Return a number for each row that stays the same until its expression is edited.

        Raises
        ------
        BusyError
            As `RuleTextCache.of`.
        """
        if not len(rows):
            return np.zeros(0, np.uint64)
        is_present = catalogue is self._resources.catalogue_reader
        if catalogue is not self._catalogue():
            if not is_present:
                raise compacted()
            self._of_row = np.zeros(0, np.uint64)
            self._catalogue = weakref.ref(catalogue)
        self._make_room(rows)
        if not (found := self._of_row[rows]).all():
            if is_present:
                self._learn(unknown := np.unique(rows[found == 0]))
                self._invent(unknown[self._of_row[unknown] == 0])
            if not (found := self._of_row[rows]).all():
                raise compacted()
        return found

    def _make_room(self, rows: I4) -> None:
        if (last := int(rows.max())) >= len(self._of_row):
            self._of_row = np.pad(self._of_row, (0, 2 * last + 1 - len(self._of_row)))

    def _learn(self, rows: I4) -> None:
        """Read the change log for some rows, and also learn the live rows that are stored beside them."""
        registry = self._registry
        versions = registry.row_versions.versions_of(rows).tolist()
        changes: list[Change] = []
        with contextlib.suppress(StoreError):  # the background check reports damage
            changes += self._store.changes_near(versions, skip_damaged=True)
        changes = [one for one in changes if one.expression is not None]
        near = np.array(registry.rows_of([one.subscription_id for one in changes]), np.int32)
        rows = np.append(rows, near[near >= 0])
        self._make_room(rows)
        known = {
            one.version: (one.handle & _LOW_HALF) << 32
            | (zlib.crc32(one.expression or b"", zlib.crc32(one.subscription_id.encode())) or 1)
            for one in changes
        }
        learnt = [known.get(version, 0) for version in registry.row_versions.versions_of(rows).tolist()]
        before = self._of_row[rows]  # one from `_invent` stays, or its things would be news a second time
        self._of_row[rows] = np.where(before, before, np.array(learnt, np.uint64))

    def _invent(self, rows: I4) -> None:
        """Identify live rows with unreadable changes by their versions: a repeat beats a refusal."""
        columns = self._registry.catalogue.columns
        if len(rows := rows[columns.removed_version[rows] == 0]):
            versions = self._registry.row_versions.versions_of(rows).astype(np.uint64)
            handles = columns.handle[rows].astype(np.uint64)
            self._of_row[rows] = handles << np.uint64(32) | versions % np.uint64(_LOW_HALF) + np.uint64(1)

    def removed(self) -> RemovedTest:
        """Return a test for the handles that have been removed by now."""
        catalogue = self._registry.catalogue
        columns, count = catalogue.columns, catalogue.counts().rows
        live = np.sort(columns.handle[:count][columns.removed_version[:count] == 0].astype(np.uint32))
        # Staged subscriptions have handles, but no rows yet.
        following = min(
            [self._registry.next_handle, *(one.handle for one in self._registry.staged_changes())]
        )
        live = np.append(live, np.uint32(following & _LOW_HALF))

        def is_removed(handles: U4) -> Mask:
            is_earlier = (handles - live[-1]).view(np.int32) < 0
            found: Mask = is_earlier & (live[live[:-1].searchsorted(handles)] != handles)
            return found

        return is_removed

    def current(self, tenant: str, block: Block, rows: Sequence[Row]) -> list[Row]:
        """Return stored notifications without the subscriptions that are gone, or edited and not matching."""
        registry = self._registry
        places = np.array(registry.rows_of([qualified(tenant, one) for row in rows for one in row.ids]))
        handles = np.array([handle for row in rows for handle in row.handles], np.uint64)
        is_kept = (places >= 0) & (registry.catalogue.columns.handle[places] == handles)
        live = np.flatnonzero(is_kept)
        edited = live[registry.row_versions.versions_of(places[live]) > block.version]
        if len(edited):
            events = [block.events[row.event_index] for row in rows for _ in row.ids]
            with contextlib.suppress(PubSubError):  # a stale notification is better than a missing one
                texts = self._texts.of(self._resources.catalogue_reader, places[edited])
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

    def keys(self, events: Sequence[bytes], attribute: str) -> U8:
        """Return the hashes of the keys of stored events."""
        header, buffers, _ = payload_from_documents("json", list(events))
        return event_keys(header, buffers, (), attribute)
