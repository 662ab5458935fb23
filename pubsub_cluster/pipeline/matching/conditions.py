"""Finds the attributes that only the decision about an alert reads, since no catalogue lists them."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.expression import Atom, full_name, paths_of, predicates_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.pipeline.directory import PAUSED, map_directory
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.storage.change_groups import RECOVERY_SEPARATOR


def condition_names(rules: Layers) -> set[str | None]:
    """Return the attributes of each `clear_when` and each paused rule. None stands for any attribute."""
    return {
        name
        for layout in rules.layouts
        for path in layout.paths
        for name in _of_part(path, layout.schema, rules.limits, layout.facts.get("build"))
    }


@functools.lru_cache(1_024)
def _of_part(path: Path, schema: Schema, limits: Limits, _build: object) -> frozenset[str | None]:
    if (directory := map_directory(path)) is None:
        return frozenset()
    numbers = np.union1d(directory.status, directory.recovery[directory.status == PAUSED])
    conditions = map(directory.condition, numbers[numbers >= 0].tolist())
    texts = {text for one in conditions for text in one.split(RECOVERY_SEPARATOR) if text}
    return frozenset(name for text in texts for name in _names(text, schema, for_stored_rules(limits)))


def _names(text: bytes, schema: Schema, limits: Limits) -> Iterator[str | None]:
    for predicate, scope in predicates_of(expression_from_any(decode_json(text), limits, schema)):
        yield from (full_name(path, scope) for path in paths_of(predicate))
        if isinstance(predicate, Atom) and predicate.attribute is None:
            yield None
