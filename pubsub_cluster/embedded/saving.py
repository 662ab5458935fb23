"""Saved engines: the format of cluster backups, with the settings of the engine added."""

from __future__ import annotations

import dataclasses
import functools
import itertools
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import orjson

from pubsub_cluster.base.errors import CallerError, StartError, StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits, check_limit
from pubsub_cluster.base.tenants import DEFAULT_TENANT, tenant_of, unqualified
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.registry.row_table import given_window
from pubsub_cluster.shm.catalogue.rows import window_of
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.storage.backup_file import BACKUP_KIND, check_backup_path
from pubsub_cluster.storage.change_groups import (
    GROUP_CHANGES,
    SUBSCRIBE,
    Change,
    check_groups,
    read_groups,
    write_groups,
)
from pubsub_cluster.storage.packed_file import PackedFile, PackedWriter, opened
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample

if TYPE_CHECKING:
    from pubsub_cluster.embedded.cache import CacheWriter

UNCACHED_SUBSCRIPTIONS_MAX = 1_000
"""So few are compiled again sooner than the builder is imported."""


class Snapshot(NamedTuple):
    """What is saved or pickled; later changes of the engine do not affect it."""

    facts: dict[str, Any]
    groups: Iterable[list[Change]]


def snapshot_of(table: SubscriptionTable, clock_us: int) -> Snapshot:
    """Return the present state of a table."""
    defaults = dataclasses.asdict(DEFAULT_LIMITS)
    limits = dict(dataclasses.asdict(table.limits).items() - defaults.items())
    facts = {
        "version": table.registry.version,
        "next_handle": table.registry.next_handle,
        "schema": orjson.dumps(table.schema.to_json()).decode(),
        "subscriptions": table.registry.live_count,
        "clock_us": clock_us,
        "engine": {"limits": limits, "rows_max": table.live_max},
    }
    changes = _live_changes(table)
    return Snapshot(facts, iter(lambda: list(itertools.islice(changes, GROUP_CHANGES)), []))


def _live_changes(table: SubscriptionTable) -> Iterator[Change]:
    """Copy what may change now; leave the work per subscription to the iterator, which needs no lock."""
    reader, rows, details = table.reader, table.live_rows(), table.registry.details.copy()
    columns, window_count = reader.columns, table.registry.catalogue.counts().windows
    ids, sources = table.ids[rows], table.sources.copy().each(rows)
    owner_name = functools.cache(reader.owner_name)

    def change(version: int, row: int, id: str, source: bytes) -> Change:
        since, until = given_window(window_of(columns, window_count, row) if window_count else None)
        handle, owner = columns.handle.item(row), owner_name(columns.owner.item(row))
        return Change(version, SUBSCRIBE, handle, id, owner, source, since, until, *details.of(id))

    return map(change, itertools.count(1), rows.data, ids, sources)


def cache_of(table: SubscriptionTable, sample: PayloadSample) -> CacheWriter | None:
    """Return a writer of the table's present state, compiled; None if the file gets no cache."""
    if table.registry.live_count <= UNCACHED_SUBSCRIPTIONS_MAX:
        return None
    from pubsub_cluster.embedded.cache import CacheWriter, can_be_cached  # loads the builder

    return CacheWriter(table, sample) if can_be_cached(table.schema) else None


def write(path: Path, snapshot: Snapshot, cache: CacheWriter | None = None) -> None:
    """Replace a file atomically and durably; raises `StoreError`."""
    facts, groups = snapshot
    try:
        path = Path(os.path.realpath(path))  # replace the target of a link, not the link
        check_backup_path(path)
        with PackedWriter(path, BACKUP_KIND, concurrent=True, mode=0o600) as file:
            write_groups(file, groups)
            file.finish(facts if cache is None else {**facts, "cache": cache.write(file)})
    except OSError as error:
        raise StoreError(
            f"the engine could not be saved: {error.strerror}",
            seen=str(path),
            remedy="Check that the folder exists, is writable and has free space.",
        ) from error


def read(path: Path) -> tuple[PackedFile, Snapshot]:
    """Return a saved engine or a cluster's backup, with its expressions checked; raises `StoreError`."""
    with opened(path, BACKUP_KIND) as file:
        check_groups(file)
    # The file stays mapped while it is referenced.
    return file, Snapshot(file.facts, (group for _, group in read_groups(file)))


def of_tenant(file: PackedFile, snapshot: Snapshot, tenant: str | None) -> Snapshot:
    """Return one tenant's part of a cluster's backup, under the names that the tenant knows.

    Without `tenant`, that of the default tenant, unless there are others.
    """
    counts = Counter(tenant_of(one.owner) for _, group in read_groups(file) for one in group)
    others = sorted(counts.keys() - {DEFAULT_TENANT})
    if tenant is None and others:
        raise CallerError(
            "the backup has subscriptions of named tenants, which would be left out",
            seen=sorted(counts),
            remedy=f"Choose one with Engine.load(path, tenant=NAME), or tenant={DEFAULT_TENANT!r}.",
        )
    chosen = DEFAULT_TENANT if tenant is None else tenant
    if chosen != DEFAULT_TENANT and chosen not in others:
        raise CallerError("the file has no subscriptions of this tenant", seen=chosen, limit=sorted(counts))
    if not others:
        return snapshot
    groups = (
        [_unqualified(one) for one in group if tenant_of(one.owner) == chosen] for group in snapshot.groups
    )
    return Snapshot({**snapshot.facts, "subscriptions": counts[chosen]}, filter(None, groups))


def _unqualified(change: Change) -> Change:
    member = change.member and (unqualified(change.member[0]), change.member[1])
    name, owner = unqualified(change.subscription_id), unqualified(change.owner)
    return msgspec.structs.replace(change, subscription_id=name, owner=owner, member=member)


class Settings(NamedTuple):
    """The arguments of `Engine` that a snapshot has; `rows_max` is None in a cluster's backup."""

    schema: Schema
    limits: Limits
    rows_max: int | None


def settings_of(facts: dict[str, Any]) -> Settings:
    """Return the settings in the facts of a snapshot."""
    settings, known = facts.get("engine", {}), dataclasses.asdict(DEFAULT_LIMITS)
    limits = Limits(**{k: v for k, v in settings.get("limits", {}).items() if k in known})
    return Settings(Schema.from_json(orjson.loads(facts["schema"])), limits, settings.get("rows_max"))


def fill(table: SubscriptionTable, snapshot: Snapshot, file: PackedFile | None = None) -> LayoutView | None:
    """Put the subscriptions of a snapshot in an empty table; raises `LimitError` or `StoreError`.

    If its `file` is given and has a usable cache, they come from there, and its layout is returned.
    """
    facts, count = snapshot.facts, snapshot.facts["subscriptions"]
    remedy = "Load the file with a larger rows_max, or larger limits."
    check_limit("subscriptions_max", count, table.live_max, "saved subscriptions", remedy)
    table.reserve(count)
    layout = None
    if file is not None and "cache" in facts:
        from pubsub_cluster.embedded.cache import read_cache

        layout = read_cache(file, table)
    try:
        for changes in snapshot.groups if layout is None else ():
            table.restore(changes)
    except StartError as error:
        raise StoreError(error.condition, seen=error.seen, limit=error.limit, remedy=remedy) from error
    if table.registry.live_count != count:
        raise StoreError(
            "the file has another number of subscriptions than it declares",
            seen=table.registry.live_count,
            limit=count,
            remedy="It is damaged. Use another one.",
        )
    table.registry.start_at(facts["version"], facts["next_handle"])
    return layout
