"""Reads rule files and backups on the driver.

It uses the readers of ``apply`` and `Engine.load`, so a Spark job understands the same files as a cluster or
an engine. Declarations of queues are ignored, because queues belong to a cluster.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Any, NamedTuple

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.embedded import saving
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.io.paths import local_path
from pubsub_cluster.pipeline.storage.files import Location
from pubsub_cluster.readers import BadLine, Note, ReadOptions, SubscriptionReader
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.readers.rules.queue_column import cell_of_queue
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.storage.packed_file import MAGIC

PARQUET_ENDINGS = (".parquet", ".parq", ".pq")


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


class Rules(NamedTuple):
    """Rules on the driver, as rows with the keys of `fragments.COLUMNS`, and what reading them remarked."""

    rows: list[dict[str, Any]]
    schema: Schema = EMPTY_SCHEMA
    limits: Limits = DEFAULT_LIMITS
    notes: tuple[str, ...] = ()
    bad: tuple[BadLine, ...] = ()  # each also has a row


class FileContents(NamedTuple):
    """What rule files hold: each item after its file and number, and what could not be read."""

    items: list[tuple[str, int, dict[str, Any]]]
    bad: list[BadLine]
    notes: list[Note]


def read_files(
    local: Path, files: RuleFiles, parameters: Parameters | None = None, options: ReadOptions | None = None
) -> FileContents:
    """Read the rules at `local`, which is the path of `files` or a copy of it."""
    found = FileContents([], [], [])
    reader = SubscriptionReader(
        local,
        options,
        on_bad=found.bad.append,
        on_note=found.notes.append,
        dialect=files.dialect,
        on_queue=lambda *_: None,  # queues belong to a cluster
        shared_parameters=parameters,
    )
    for block, number, item in reader.items(id_prefix=f"{files.name}/" if files.name else ""):
        if files.owner_from_id:
            item.setdefault("owner", item["id"])
        found.items.append((block.path, number, item))
    return found


def is_backup(path: Path) -> bool:
    """Return whether a file starts like a cluster's backup or a saved engine."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(MAGIC)) == MAGIC


def backup_schema(paths: Iterable[str]) -> Schema:
    """Return the schema of the first local backup among some paths; without one, the empty schema."""
    for local in map(local_path, paths):
        if local is not None and is_backup(local):
            return saving.settings_of(saving.read(local)[1].facts).schema
    return EMPTY_SCHEMA


def read_backup(path: Path) -> Rules:
    """Read a saved engine, or a backup that has only the default tenant's rules."""
    file, snapshot = saving.read(path)
    if saving.settings_of(snapshot.facts).rows_max is None:  # a saved engine has no tenants
        snapshot = saving.of_tenant(file, snapshot, None)
    return saved_rules(*snapshot)


def saved_rules(facts: dict[str, Any], groups: Iterable[list[Change]]) -> Rules:
    """Return the rules of a `saving.Snapshot`, with their handles."""
    schema, limits, _ = saving.settings_of(facts)
    return Rules([row for group in groups for row in rows_of_changes(group)], schema, limits)


def rows_of_changes(changes: Iterable[Change]) -> list[dict[str, Any]]:
    """Return the rows for `Rules` that some changes subscribe."""
    return [
        {
            "id": one.subscription_id,
            "owner": one.owner,
            "expr": one.expression and one.expression.decode(),
            "valid_from": one.valid_from,
            "valid_until": one.valid_until,
            "metadata": one.metadata and one.metadata.decode(),
            "enabled": one.enabled,
            "clear_when": one.clear_when and one.clear_when.decode(),
            "queue": cell_of_queue(one.queue),
            "handle": one.handle,
        }
        for one in changes
    ]


def is_parquet_table(place: Location) -> bool:
    """Return whether a path is a Parquet file, or a folder whose visible files are all Parquet."""
    if place.is_file():
        return place.name.endswith(PARQUET_ENDINGS)
    visible = visible_files(place)
    return bool(visible) and all(file.name.endswith(PARQUET_ENDINGS) for file in visible)


def visible_files(folder: Location) -> list[PurePath]:
    """Return the relative paths of the files that Spark would read."""
    files = filter(Path.is_file, folder.rglob("*")) if isinstance(folder, Path) else folder.files()
    below = (PurePath(str(file).removeprefix(str(folder)).lstrip("/")) for file in files)
    return [file for file in below if not any(part.startswith(("_", ".")) for part in file.parts)]
