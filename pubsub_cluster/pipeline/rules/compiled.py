"""Takes the rules that a cluster on this host has compiled, so that a stream need not compile them again.

The cluster lists the rules that the account may see, each with its row in the shared catalogue. A row never
changes, so it fits the listed texts even if the rule is edited meanwhile. Only those rows are copied. The
cluster's index is not: it has constants of other tenants and of removed rules, and lacks the newest ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import CallerError, ClusterError, SegmentError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.client import Client
from pubsub_cluster.client.following import row_pages
from pubsub_cluster.embedded.shared.coordinator_run import CoordinatorRun
from pubsub_cluster.language.record import record_of
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.protocol.paths import default_data_dir
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_rows
from pubsub_cluster.shm.catalogue.tenants import without_tenant
from pubsub_cluster.shm.index.state import IndexState
from pubsub_cluster.shm.segments.owner import SegmentName
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change, column_of, decode_changes
from pubsub_cluster.storage.layout_folder import compiled_format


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
