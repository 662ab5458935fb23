"""Represents changing rules as *layers*: a base layout, and smaller layouts with later changes.

An edit then builds only a small layer. A rule counts only in the newest layer that has its id, and a removal
is a tombstone there. A layer therefore never has to change, so a replay finds the layers of its first
attempt, and some layers can be merged while others are added.
"""

import dataclasses
import functools
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.readings import source_name
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.directory import NO_ROW, Directory, map_directory
from pubsub_cluster.storage.layout_folder import LayoutGeneration, part_attributes, part_tests_any_attribute

LAYER_FACT = "is_layer"
ADDED_FACT = "added_handles"
"""Marks a layer of `pipeline.typed`, which has the handles of the layout below it, and this many more."""
LAYERS_MAX = 16
UNUSED_CLEAR_WHEN = (
    "`clear_when` of some rules has no effect: every match gives a row. "
    "It applies only with a `key` (--key), in a stream or a backtest."
)


class PartFacts(NamedTuple):
    """What the driver needs of a part for every job."""

    attributes: frozenset[str]
    tests_any_attribute: bool
    has_directory: bool
    has_conditions: bool


class Layers(NamedTuple):
    """One generation of rules, oldest layer first. Without `has_handles`, each numbers its own from 1.

    A cluster's rules have an `origin`. While that stays the same, a new handle means a new subscription.
    Only rules that newer layers replace have one of the `replaced_names`.
    """

    layouts: tuple[LayoutGeneration, ...]
    generation: int
    has_handles: bool = False
    origin: str = ""
    replaced_names: frozenset[str] = frozenset()

    @property
    def schema(self) -> Schema:
        """That of the rules' source. Only the layers of `pipeline.typed` declare more."""
        return self.layouts[0].schema

    @property
    def limits(self) -> Limits:
        """Those under which the rules were accepted."""
        return dataclasses.replace(DEFAULT_LIMITS, **self.layouts[0].facts.get("limits", {}))

    @property
    def handle_offsets(self) -> tuple[int, ...]:
        """What to add to the handles of each layer, so that no two live rules have the same."""
        offsets, start, end = [], 0, 0
        for one in self.layouts:
            start = start if ADDED_FACT in one.facts or self.has_handles else end
            end += one.facts.get(ADDED_FACT, one.subscriptions)
            offsets.append(start)
        return tuple(offsets)

    @property
    def has_conditions(self) -> bool:
        """Whether any rule, which may be outdated, has a `clear_when`."""
        return any(one.has_conditions for one in self.part_facts())

    def part_facts(self) -> list[PartFacts]:
        """Return the facts of all parts. They are read once, because that takes longer for more rules."""
        paths = ((path, one.facts.get("build")) for one in self.layouts for path in one.paths)
        return [
            _facts_of(path, build, path.stat().st_mtime_ns if path.exists() else 0) for path, build in paths
        ]

    def directories_above(self, layer: int) -> list[Directory | None]:
        """Return the directories of the layers that are newer than one."""
        return [map_directory(path) for one in self.layouts[layer + 1 :] for path in one.paths]


Indexed: TypeAlias = LayoutGeneration | Layers


def layers_of(rules: Indexed) -> Layers:
    """Take a plain layout as one layer."""
    return rules if isinstance(rules, Layers) else Layers((rules,), rules.generation)


def is_absent(names: U8, directories: Iterable[Directory | None]) -> npt.NDArray[np.bool_]:
    """Return which names are in none of the directories of some layers."""
    found = np.ones(len(names), np.bool_)
    for one in directories:
        assert one is not None
        found &= one.rows_of(names) == NO_ROW
    return found


def is_live(
    rows: npt.NDArray[Any], own: Directory | None, newer: Sequence[Directory | None]
) -> npt.NDArray[np.bool_]:
    """Return which rows of a part have not been replaced or removed by newer layers."""
    if not newer:
        return np.ones(len(rows), np.bool_)
    assert own is not None
    return is_absent(own.name[rows], newer)


@functools.lru_cache(1_024)
def _facts_of(path: Path, *_version: object) -> PartFacts:
    attributes = frozenset(map(source_name, part_attributes(path)))
    directory = map_directory(path)
    has_conditions = directory is not None and bool((directory.status >= 0).any())
    return PartFacts(attributes, part_tests_any_attribute(path), directory is not None, has_conditions)
