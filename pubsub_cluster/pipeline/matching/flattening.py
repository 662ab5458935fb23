"""Keeps subscriptions from testing structure that a prepared table no longer has.

`prepare events` stores only the values of each attribute. It records what is lost in each column's
metadata, which Spark keeps in Parquet footers and DataFrames.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.checks.storage import SHAPE, expression_of_shape
from pubsub_cluster.language.expression import (
    Atom,
    Computed,
    Is,
    Presence,
    Quantified,
    Within,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.pipeline.matching.needs import TableColumn
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.files.layout_folder import LayoutGeneration, map_part

LOST_KEY = "pubsub_cluster.lost"
NESTING, NULLS = "nesting", "nulls"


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


def check_structure(columns: Iterable[TableColumn], generation: LayoutGeneration) -> None:
    """Raise `CallerError` if a subscription depends on something that a column has lost."""
    if not (flattened := [column for column in columns if column.lost]):
        return
    for predicate, scope in _checked_predicates(generation):
        for column in flattened:
            if _is_affected(predicate, scope, column):
                raise CallerError(
                    "a subscription tests structure that `prepare events` has flattened",
                    seen=f"column {column.name} has lost its {' and '.join(column.lost)}",
                    remedy="Match the original files, which have what ANY, ALL, IS and positions need.",
                )


def _checked_predicates(generation: LayoutGeneration) -> Iterator[tuple[Atom | Computed, str | None]]:
    """Yield the predicates of all checks, with zero for their constants, and their scopes."""
    for path in generation.paths:
        catalogue = map_part(path).catalogue
        for at in np.flatnonzero(catalogue.columns.predicate_operator == TEXT_OPERATOR_NAMES.index(SHAPE)):
            yield from predicates_of(expression_of_shape(catalogue.predicate(int(at)), int))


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
    paths = paths_of(predicate)
    if isinstance(predicate, Within):
        paths = tuple(path for pair in coordinate_paths(predicate) for path in pair)
    return any(contains(full_name(path, scope)) for path in paths if int in map(type, path))
