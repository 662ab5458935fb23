"""Reads the conditions that end alerts. Only a decision tests them, so no catalogue has them."""

import functools
from collections.abc import Iterator
from pathlib import Path

import numpy as np

from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.expression import (
    And,
    Atom,
    Expression,
    Not,
    Operator,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.gaps import DERIVED, decoded_ending, encoded_ending
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.pipeline.directory import PAUSED, map_directory
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.pipeline.matching.invalid_values import INVALID, checksum_of
from pubsub_cluster.pipeline.matching.needs import prefixes_of
from pubsub_cluster.storage.change_groups import RECOVERY_SEPARATOR
from pubsub_cluster.workers.clear_when import compile_condition

CONDITIONS_KEPT = 16_384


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
    return frozenset(
        name for one in conditions for tree in _trees_of(one, schema, limits) for name in _names(tree)
    )


def _names(tree: Expression) -> Iterator[str | None]:
    for predicate, scope in predicates_of(tree):
        yield from (full_name(path, scope) for path in paths_of(predicate))
        if isinstance(predicate, Atom) and predicate.attribute is None:
            yield None


def without_invalid(trees: list[Expression]) -> Expression:
    """Return the test that no column of some expressions was invalid. Otherwise they end no alert."""
    columns = {column for tree in trees for name in _names(tree) if name for column in prefixes_of(name)}
    return Not(Atom(INVALID, Operator.IN, tuple(sorted(map(checksum_of, columns))))) if columns else And(())


@functools.lru_cache(CONDITIONS_KEPT)
def compile_ending(condition: bytes, schema: Schema, limits: Limits) -> tuple[Test, list[Expression]]:
    """Return the test of a stored condition or an ending, and the expressions that it evaluates."""
    holds, trees = compile_condition(condition, schema, limits), _trees_of(condition, schema, limits)
    is_valid = compile_expression(guard := without_invalid(trees))
    return lambda event: holds(event) and is_valid(event), [*trees, guard]


def ending_of(engine: PartsEngine, part: int, row: int) -> bytes:
    """Return the condition that ends the alerts of a rule without a `clear_when`."""
    own = engine.parts[part]
    assert own.directory is not None
    if (number := own.directory.recovery.item(row)) >= 0:
        return own.directory.condition(number)
    return encoded_ending(own.catalogue.normal_form(row))


def _trees_of(condition: bytes, schema: Schema, limits: Limits) -> list[Expression]:
    """Return the expressions in a stored condition or an ending."""
    if condition.startswith(DERIVED):
        return [decoded_ending(condition)]
    texts = filter(None, condition.split(RECOVERY_SEPARATOR))
    return [expression_from_any(decode_json(text), for_stored_rules(limits), schema) for text in texts]
