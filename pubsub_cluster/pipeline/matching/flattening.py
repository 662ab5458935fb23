"""Keeps subscriptions from testing structure that a prepared table no longer has.

`prepare events` stores only the values of each attribute. It records what is lost in each column's
metadata, which Spark keeps in Parquet footers and DataFrames.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.checks.storage import SHAPE, expression_of_shape
from pubsub_cluster.language.expression import (
    Atom,
    Computed,
    Is,
    Presence,
    Quantified,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.pipeline.directory import map_directory
from pubsub_cluster.pipeline.layers import Indexed, is_live, layers_of
from pubsub_cluster.pipeline.matching.engine import rows_using
from pubsub_cluster.pipeline.matching.needs import TableColumn
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.files.layout_folder import map_part

LOST_KEY = "pubsub_cluster.lost"
NESTING, NULLS = "nesting", "nulls"
_IDS_SHOWN_MAX = 5
_REMEDY = "Match the original files, which have what ANY, ALL, IS and positions need."


def losses_of(value: Any, name: str) -> Iterator[tuple[str, str]]:
    """Yield what flattening a member loses, `NESTING` or `NULLS`, each with the path where it happens."""
    if isinstance(value, dict):
        if not value:
            yield from ((NESTING, name), (NULLS, name))
        for key, member in value.items():
            yield from losses_of(member, f"{name}.{key}")
    elif value is None or value == []:
        yield NULLS, name
    elif isinstance(value, list):
        for item in value:
            if item is None or isinstance(item, dict | list):
                yield NESTING, name
                yield from losses_of(item, name)


class Affected(NamedTuple):
    """The subscriptions that depend on something that a column has lost: all handles, and the first ids."""

    handles: tuple[int, ...]
    ids: tuple[str, ...]
    column: TableColumn

    def __str__(self) -> str:
        more = f" and {len(self.handles) - len(self.ids):,} more" if self.handles[len(self.ids) :] else ""
        lost = " and ".join(self.column.lost)
        return f"{', '.join(map(repr, self.ids))}{more}; column {self.column.name} has lost its {lost}"

    def note(self) -> str:
        """Say that they were left out."""
        return (
            f"rules that test structure that `prepare events` has flattened are left out: {self}. {_REMEDY}"
        )


def affected_rules(columns: Iterable[TableColumn], generation: Indexed) -> Affected | None:
    """Return the subscriptions that would give wrong matches on these columns, if there are any."""
    flattened = [column for column in columns if column.lost]
    handles: list[int] = []
    ids: list[str] = []
    causes: list[TableColumn] = []
    layers = layers_of(generation)
    paths = [(layer, path) for layer, one in enumerate(layers.layouts) for path in one.paths]
    for layer, path in paths if flattened else ():
        catalogue, shapes = map_part(path).catalogue, []
        for at in np.flatnonzero(catalogue.columns.predicate_operator == TEXT_OPERATOR_NAMES.index(SHAPE)):
            tests = list(predicates_of(expression_of_shape(catalogue.predicate(int(at)), int)))
            if hit := [one for one in flattened if any(_is_affected(*test, one) for test in tests)]:
                shapes.append(at)
                causes.append(hit[0])
        if shapes:
            rows = rows_using(catalogue, shapes)
            rows = rows[is_live(rows, map_directory(path), layers.directories_above(layer))]
            handles += (
                catalogue.columns.handle[rows].astype(np.int64) + layers.handle_offsets[layer]
            ).tolist()
            ids += map(catalogue.subscription_id, rows[: _IDS_SHOWN_MAX - len(ids)].tolist())
    return Affected(tuple(handles), tuple(ids), causes[0]) if handles else None


def check_structure(columns: Iterable[TableColumn], generation: Indexed) -> None:
    """Raise `CallerError` if a subscription depends on something that a column has lost."""
    if (affected := affected_rules(columns, generation)) is not None:
        raise CallerError(
            f"a subscription tests structure that `prepare events` has flattened: {affected}", remedy=_REMEDY
        )


def _is_affected(predicate: Atom | Computed, scope: str | None, column: TableColumn) -> bool:
    def contains(name: str) -> bool:
        return f"{column.name}.".startswith(f"{name}.")

    if isinstance(predicate, Is) and NULLS in column.lost and contains(full_name(predicate.path, scope)):
        is_leaf = column.name == full_name(predicate.path, scope)
        if not is_leaf or predicate.presence in (Presence.PRESENT, Presence.JSON_NULL):
            return True
    if NESTING not in column.lost:
        return False
    if isinstance(predicate, Quantified) and column.name.startswith(f"{full_name(predicate.path, scope)}."):
        return True
    paths = [path for pair in coordinate_paths(predicate) for path in pair] or paths_of(predicate)
    return any(contains(full_name(path, scope)) for path in paths if int in map(type, path))
