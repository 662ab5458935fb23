"""Reads rule files and backups on the driver.

It uses the readers of ``apply`` and `Engine.load`, so a Spark job understands the same files as a cluster or
an engine. Declarations of queues are ignored, because queues belong to a cluster.
"""

from __future__ import annotations

import io
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from pubsub_cluster.embedded import saving
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.paths import local_path
from pubsub_cluster.pipeline.reading.kinds import is_backup
from pubsub_cluster.pipeline.reading.rows import Rules, refused_row, row_of_line, rows_of_changes
from pubsub_cluster.pipeline.storage.files import local_copy, locate
from pubsub_cluster.readers import BadLine, Note, ReadOptions, SubscriptionReader
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.storage.change_groups import Change

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@dataclass(frozen=True)
class RuleFiles:
    """A rule folder or file, with the options that ``apply`` takes for it.

    Attributes
    ----------
    path : path or URI
    name : str, optional
        The name of the set. With ``shop``, the only rule of ``late.yaml`` is ``shop/late`` and not ``late``.
    owner_from_id : bool
        Make each rule that names no owner its own owner.
    dialect : str, optional
        For rules that name none.
    """

    path: str | Path
    name: str | None = None
    owner_from_id: bool = False
    dialect: str | None = None


@dataclass
class FileContents:
    """What rule files hold: each item after its file and number, and what could not be read.

    A backup has no items, but rules that are `saved`.
    """

    items: list[tuple[str, int, dict[str, Any]]] = field(default_factory=list)
    bad: list[BadLine] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)
    saved: Rules | None = None

    def add(self, source: Path | io.BytesIO, id_prefix: str | None, **options: Any) -> None:
        """Read more files; `options` are those of `SubscriptionReader`."""
        reader = SubscriptionReader(source, on_bad=self.bad.append, on_note=self.notes.append, **options)
        self.items += (
            (block.path, number, item) for block, number, item in reader.items(id_prefix=id_prefix)
        )

    def rules(self) -> Rules:
        """Return the items as rows, after one with the error of each record that was not read."""
        if self.saved is not None:
            return self.saved
        rows = [
            refused_row(f"record {bad.line}" if bad.line else "the file", bad.path, bad.error)
            for bad in self.bad
        ]
        rows += [row_of_line(msgspec.json.encode(item), path) for path, _, item in self.items]
        return Rules(rows, notes=tuple(map(str, self.notes)), bad=tuple(self.bad))


def read_as_applied(
    files: RuleFiles,
    spark: SparkSession | None,
    parameters: Parameters | None = None,
    options: ReadOptions | None = None,
) -> FileContents:
    """Read a backup, or a rule folder or file with the ids and owners that ``apply`` gives."""
    found = FileContents()
    with local_copy(locate(files.path, spark)) as local:
        if is_backup(local):
            return FileContents(saved=_read_backup(local))
        found.add(
            local,
            f"{files.name}/" if files.name else "",
            options=options,
            dialect=files.dialect,
            on_queue=lambda *_: None,  # queues belong to a cluster
            shared_parameters=parameters,
        )
    for _, _, item in found.items if files.owner_from_id else ():
        item.setdefault("owner", item["id"])
    return found


def read_documents(
    patterns: Sequence[str],
    spark: SparkSession,
    parameters: Parameters,
    options: ReadOptions,
    dialect: str | None = None,
) -> FileContents:
    """Read whole files, which Spark finds and opens, as ``load`` does: items may lack an id."""
    found = FileContents()
    whole = spark.read.load(list(patterns), "binaryFile", recursiveFileLookup=True)
    for path, content in whole.select("path", "content").toLocalIterator():
        file = io.BytesIO(content)
        file.name = plain_path(path)
        found.add(file, None, options=options, dialect=dialect, shared_parameters=parameters)
    return found


def backup_schema(paths: Iterable[str]) -> Schema:
    """Return the schema of the first local backup among some paths; without one, the empty schema."""
    for local in map(local_path, paths):
        if local is not None and is_backup(local):
            return saving.settings_of(saving.read(local)[1].facts).schema
    return EMPTY_SCHEMA


def _read_backup(path: Path) -> Rules:
    """Read a saved engine, or a backup that has only the default tenant's rules."""
    file, snapshot = saving.read(path)
    if saving.settings_of(snapshot.facts).rows_max is None:  # a saved engine has no tenants
        snapshot = saving.of_tenant(file, snapshot, None)
    return saved_rules(*snapshot)


def saved_rules(facts: dict[str, Any], groups: Iterable[list[Change]]) -> Rules:
    """Return the rules of a `saving.Snapshot`, with their handles."""
    schema, limits, _ = saving.settings_of(facts)
    return Rules([row for group in groups for row in rows_of_changes(group)], schema, limits)
