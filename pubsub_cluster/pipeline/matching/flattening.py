"""Keeps subscriptions from testing structure that a prepared table no longer has.

`prepare events` stores only the values of each attribute. It records what is lost in each column's
metadata, which Spark keeps in Parquet footers and DataFrames.
"""

from collections.abc import Collection, Iterator
from typing import Any

from pubsub_cluster.language.expression import Atom, Computed, Is, Presence, Quantified, full_name, paths_of
from pubsub_cluster.language.geometry import coordinate_paths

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


def needs_lost(predicate: Atom | Computed, scope: str | None, column: str, lost: Collection[str]) -> bool:
    """Return whether a predicate would give wrong matches on a column that has `lost` something."""

    def contains(name: str) -> bool:
        return f"{column}.".startswith(f"{name}.")

    if isinstance(predicate, Is) and NULLS in lost and contains(full_name(predicate.path, scope)):
        is_leaf = column == full_name(predicate.path, scope)
        if not is_leaf or predicate.presence in (Presence.PRESENT, Presence.JSON_NULL):
            return True
    if NESTING not in lost:
        return False
    if isinstance(predicate, Quantified) and column.startswith(f"{full_name(predicate.path, scope)}."):
        return True
    paths = [path for pair in coordinate_paths(predicate) for path in pair] or paths_of(predicate)
    return any(contains(full_name(path, scope)) for path in paths if int in map(type, path))
