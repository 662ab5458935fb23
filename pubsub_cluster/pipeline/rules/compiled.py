"""Takes the rules that a cluster on this host has compiled, so that a stream need not compile them again.

The cluster lists the rules that the account may see, each with its row in the shared catalogue. A row never
changes, so it fits the listed texts even if the rule is edited meanwhile. Only those rows are copied. The
cluster's index is not: it has constants of other tenants and of removed rules, and lacks the newest ones.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np
from pyspark.sql import SparkSession

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import CallerError, ClusterError, SegmentError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.client import Client
from pubsub_cluster.client.following import row_pages
from pubsub_cluster.embedded.shared.coordinator_run import CoordinatorRun
from pubsub_cluster.language.record import record_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.building import generations
from pubsub_cluster.pipeline.building.fragments import FRAGMENT_ROWS, FRAGMENT_SIZE_BYTES
from pubsub_cluster.pipeline.building.job import part_count_for
from pubsub_cluster.pipeline.building.parts import index_part, merge
from pubsub_cluster.pipeline.layers import LAYER_FACT
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.storage.files import Location, writing_into
from pubsub_cluster.protocol.paths import default_data_dir
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_rows
from pubsub_cluster.shm.catalogue.rows import clause_ranges
from pubsub_cluster.shm.catalogue.tenants import without_tenant
from pubsub_cluster.shm.index.state import IndexState
from pubsub_cluster.shm.segments.owner import SegmentName
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change, column_of, decode_changes, text_size_bytes
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.layout_folder import (
    ChangesInfo,
    LayoutGeneration,
    compiled_format,
    map_changes,
    write_changes,
)
from pubsub_cluster.storage.recompile import recompile

_NO_ROWS = np.zeros(0, np.int32)


class NotSharedError(Exception):
    """The stream must compile the rules itself; the message says why."""


class CompiledRules:
    """The catalogue of the cluster that `client` is connected to, mapped; raises `NotSharedError`."""

    def __init__(self, cluster: RunningCluster, client: Client) -> None:
        if cluster.data_dir is None and cluster.endpoint is not None:
            raise NotSharedError("the cluster's data directory is not given")
        self._client, self._data_dir = client, Path(cluster.data_dir or default_data_dir())
        try:
            self._run = CoordinatorRun(self._data_dir)
            self.state = self._read_state()
            name = SegmentName(self._run.owner, "catalogue", self.state.segments.catalogue)
            self.catalogue = CatalogueReader.attach(str(name))
        except (ClusterError, SegmentError) as error:
            raise NotSharedError(error.condition) from None
        self.catalogue.close()
        if self._run.run_id != client.hello().get("life"):
            raise NotSharedError("the data directory is that of another cluster")

    def groups(self, limits: Limits) -> Iterator[tuple[I4, list[Change]]]:
        """Yield each page's catalogue rows with a change for each, numbered from 1; or `NotSharedError`."""
        seen, epoch = set[str](), self.state.segments.catalogue
        for page in row_pages(self._client):
            if page.header["format"] != compiled_format():
                raise NotSharedError("the cluster is of another release")
            self.state = self._read_state()  # after the page, so that its counts cover the rows
            if not epoch == page.header["epoch"] == self.state.segments.catalogue:
                raise NotSharedError("the cluster has compacted its rules meanwhile")
            stored = decode_changes(bytes(page.buffers[0]), self._data_dir)
            rows, changes = [], []
            for row, change in zip(page.header["rows"], stored, strict=True):
                # A rule that is removed and added meanwhile is listed twice. The next changes have it again.
                if change.subscription_id not in seen:
                    seen.add(change.subscription_id)
                    rows.append(row)
                    changes.append(_as_described(change, len(seen), limits))
            if not rows:
                continue
            handles = self.catalogue.columns.handle[: self.state.counts.rows]
            if max(rows) >= len(handles) or handles[rows].tolist() != column_of(changes, "handle"):
                raise NotSharedError("the shared catalogue lacks listed rules")
            yield np.array(rows, np.int32), changes

    def packed(self, rows: I4) -> PackedCatalogue:
        """Return a copy of some listed rows, as their tenant knows them."""
        return without_tenant(pack_rows(self.catalogue.columns, self.state.counts, rows))

    def _read_state(self) -> IndexState:
        if (found := self._run.read()) is None:
            raise NotSharedError("the cluster has stopped sharing its rules")
        return found[1]


def _as_described(change: Change, version: int, limits: Limits) -> Change:
    """Spell the JSON as `described_rows` does. A keyed stream would take other bytes for an edit."""
    metadata, clear_when, decode = change.metadata, change.clear_when, msgspec.json.decode
    try:
        if metadata or clear_when:
            item = {
                "metadata": metadata and decode(metadata),
                "clear_when": clear_when and decode(clear_when),
            }
            record = record_of(item, limits)
            metadata, clear_when = record.metadata, record.clear_when
        expression = msgspec.json.encode(decode(change.expression or b""))
    except CallerError, msgspec.MsgspecError, RecursionError:  # an earlier release may have accepted it
        raise NotSharedError("a rule is no longer valid") from None
    return msgspec.structs.replace(
        change,
        version=version,
        operation=SUBSCRIBE,
        expression=expression,
        metadata=metadata,
        clear_when=clear_when,
        since=0,  # this and the checksum belong to the cluster's log
        checksum=0,
    )


class _Run(NamedTuple):
    """A file of changes, the cluster's rows of its rules, and the rules that had to be compiled instead."""

    file: ChangesInfo
    rows: I4
    expired: PackedCatalogue | None


def copy_rules(
    rules: CompiledRules,
    schema: Schema,
    limits: Limits,
    root: Location,
    spark: SparkSession,
    keep: Callable[[list[Change]], None],
) -> int:
    """Write a layer's layout, pass all its rules to `keep`, and count them; raises `NotSharedError`.

    The driver holds only some of the texts at once.
    """
    number, target = generations.begin(root)
    with writing_into(target) as folder:
        runs, groups, next_handle = list[_Run](), rules.groups(limits), 1
        while some := _next_groups(groups):
            for _, changes in some:
                keep(changes)
                next_handle = changes[-1].handle + 1
            runs.append(_write_run(rules, some, folder / f"changes-{len(runs):05d}.packed", schema))
            del some  # before the next ones are read
        count, parts, summaries = sum(one.file.subscriptions for one in runs), [], []
        for at, (own, packed) in enumerate(_parts(rules, runs, spark)):
            stored = (group for one in own for _, group in map_changes(folder / one.file.file).groups)
            part, summary = index_part(packed, stored, folder / f"part-{at:05d}.packed", count)
            parts.append(part)
            summaries.append(summary)
    facts = generations.facts_of(count, next_handle, limits, summaries)
    facts |= {LAYER_FACT: True, "parts_by": "ranges of handles"}
    files = tuple(one.file for one in runs)
    generations.publish(root, LayoutGeneration(folder, number, schema, tuple(parts), facts, files))
    return count


def _next_groups(groups: Iterator[tuple[I4, list[Change]]]) -> list[tuple[I4, list[Change]]]:
    """Take the groups for one file."""
    taken, count, size_bytes = [], 0, 0
    for rows, changes in groups:
        taken.append((rows, changes))
        count, size_bytes = count + len(rows), size_bytes + sum(map(text_size_bytes, changes))
        if count >= FRAGMENT_ROWS or size_bytes >= FRAGMENT_SIZE_BYTES:
            break
    return taken


def _write_run(
    rules: CompiledRules, groups: Sequence[tuple[I4, list[Change]]], path: Path, schema: Schema
) -> _Run:
    columns, rows = rules.catalogue.columns, np.concatenate([rows for rows, _ in groups])
    changes, details = [one for _, group in groups for one in group], Details()
    details.follow(changes)
    file = write_changes(path, (group for _, group in groups), columns.handle[rows], details)
    # A cluster drops the clauses of expired rules, but a stream may match at an earlier time.
    is_expired = np.array([one.enabled and one.valid_until is not None for one in changes])
    is_expired &= clause_ranges(columns, rows)[1] == 0
    expired = list(itertools.compress(changes, is_expired))
    return _Run(file, rows[~is_expired], recompile([expired], len(expired), schema) if expired else None)


def _parts(
    rules: CompiledRules, runs: Sequence[_Run], spark: SparkSession
) -> Iterator[tuple[Sequence[_Run], PackedCatalogue]]:
    """Yield the runs and the catalogue of each part. There are several if an executor cannot hold all."""
    whole = _catalogue_of(rules, runs)
    count = min(part_count_for(spark, sum(one.nbytes for one in whole.columns.values())), len(runs))
    if count <= 1:
        yield runs, whole
        return
    del whole
    for at in range(count):
        own = runs[at * len(runs) // count : (at + 1) * len(runs) // count]
        yield own, _catalogue_of(rules, own)


def _catalogue_of(rules: CompiledRules, runs: Sequence[_Run]) -> PackedCatalogue:
    copied = rules.packed(np.concatenate([_NO_ROWS, *[one.rows for one in runs]]))
    expired = [one.expired for one in runs if one.expired is not None]
    return merge([(one, None) for one in (copied, *expired)]) if expired else copied
