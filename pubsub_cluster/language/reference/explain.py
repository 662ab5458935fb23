"""Explains why an expression does or does not match an event.

Predicates are evaluated by the naive matcher, independently of the engine. *Misses* is the minimum number of
predicates whose result must change for the expression to match; `nearest` ranks by it. A predicate that
occurs twice counts twice.
"""

import heapq
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import islice
from typing import Any

from pubsub_cluster.language.areas import corner_count
from pubsub_cluster.language.cells import KIND_OF, Cell
from pubsub_cluster.language.event_tree import element_values, flattened, members_at, tree_of
from pubsub_cluster.language.expression import (
    TEXT_OPERATORS,
    And,
    Atom,
    Comparison,
    Computed,
    Connective,
    Expression,
    Inside,
    Not,
    Quantified,
    Spatial,
    full_name,
    paths_of,
    with_full_names,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.language.lint.areas import point_finding
from pubsub_cluster.language.lint.mismatches import (
    constants_of,
    date_finding,
    missing_finding,
    numeric_text_finding,
    value_finding,
)
from pubsub_cluster.language.places.finders import WHOLE_VALUE_OPERATORS, finder_of
from pubsub_cluster.language.places.passages import excerpt_pieces
from pubsub_cluster.language.places.text import Text
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression, holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.language.syntax.text_writer import format_path
from pubsub_cluster.language.values import Value

VALUE_LENGTH_MAX = 100
HINTED_NAMES_MAX = 1_000
TAIL_LENGTH = 40
CHILDREN_SHOWN_MAX = 12
HOLDS, FAILS = "+", "-"
CONTEXT_LENGTH, PLACES_SHOWN_MAX = 40, 8

_text_of = lru_cache(8)(Text)  # predicates take turns on the same few texts


@dataclass(frozen=True, slots=True)
class Explained:
    """A node of an expression with its truth on one event.

    Attributes
    ----------
    expression : Expression
    holds : bool
    misses : int
        Least number of predicates to change until it holds; 0 when it does.
    excess : int
        Least number of predicates to change until it does not hold; 0 when it does not.
    seen : dict of str to tuple of Value
        Of a predicate: the event's values of the attributes it names; an attribute that is missing has none.
    children : tuple of Explained
        Of ANY and ALL: the condition on each element.
    hint : str or None
        A likely cause of a miss that the values alone do not show.
    found : dict of str to str
        Of a string predicate that holds: an attribute, and the first passage with what was «found» in it.
    """

    expression: Expression
    holds: bool
    misses: int
    excess: int
    seen: Mapping[str, tuple[Value, ...]]
    children: tuple[Explained, ...] = ()
    hint: str | None = None
    found: Mapping[str, str] = field(default_factory=dict)


def explain(
    expression: Expression, values: Values, schema: Schema = EMPTY_SCHEMA, scope: str | None = None
) -> Explained:
    """Return the truth of every node of an expression on the canonical values of one event.

    Raises
    ------
    DomainError, ExpressionError
        As `pubsub_cluster.language.reference.naive.compile_expression`.
    """
    if not isinstance(expression, Connective):
        test = compile_expression(expression, schema, scope)
        truth = test(values)
        elements: tuple[Explained, ...] = ()
        if isinstance(expression, Quantified):
            inner = full_name(expression.path, scope)
            found = element_values(values, expression.path, scope)
            elements = tuple(explain(expression.condition, each, schema, inner) for each in found)
        seen = {} if elements else _seen(expression, values, scope)
        hint, passage = None, {}
        if isinstance(expression, Atom):
            atom = with_full_names(expression, scope)
            hint, passage = (
                _hint(atom, truth, values, schema, scope),
                _found(atom, test, values) if truth else {},
            )
        elif isinstance(expression, Comparison | Spatial) and not truth:
            finding = numeric_text_finding(expression, values, scope)
            if finding is None and isinstance(expression, Spatial):
                name = full_name(expression.point[0], scope)
                finding = point_finding(name, values.get(f"{name}.type", ()))
            hint = None if finding is None else finding.message
        return Explained(
            expression, truth, 0 if truth else 1, 1 if truth else 0, seen, elements, hint, passage
        )
    if isinstance(expression, Not):
        child = explain(expression.child, values, schema, scope)
        return Explained(expression, not child.holds, child.excess, child.misses, {}, (child,))
    children = tuple(explain(child, values, schema, scope) for child in expression.children)
    misses = [child.misses for child in children]
    excess = [child.excess for child in children]
    if isinstance(expression, And):
        truth = all(child.holds for child in children)
        return Explained(expression, truth, sum(misses), min(excess, default=_NEVER), {}, children)
    truth = any(child.holds for child in children)
    return Explained(expression, truth, min(misses, default=_NEVER), sum(excess), {}, children)


def _found(atom: Atom, test: Test, values: Values) -> dict[str, str]:
    if atom.operator not in TEXT_OPERATORS - WHOLE_VALUE_OPERATORS or (find := finder_of(atom)) is None:
        return {}
    for name in values if atom.attribute is None else [atom.attribute]:
        for value in values[name]:
            if not (isinstance(value, str) and test({name: (value,)})):
                continue
            if spans := list(islice(find(_text_of(value)), PLACES_SHOWN_MAX)):
                pieces = excerpt_pieces(value, spans, CONTEXT_LENGTH, 1)
                return {name: "".join(f"«{one}»" if at % 2 else one for at, one in enumerate(pieces))}
    return {}


def _hint(atom: Atom, truth: bool, values: Values, schema: Schema, scope: str | None) -> str | None:
    if atom.is_guess:
        return None
    if atom.attribute is not None and atom.attribute not in values:
        finding = missing_finding(atom.attribute, list(islice(values, HINTED_NAMES_MAX)))
    else:
        finding = date_finding(atom, values) if truth else value_finding(atom, values, schema, scope)
    return None if finding is None else finding.message


def _seen(predicate: Atom | Computed, values: Values, scope: str | None) -> dict[str, tuple[Any, ...]]:
    """Return what a predicate reads. Computed ones also see nulls and containers, which are shown empty."""
    paths = paths_of(predicate)
    if isinstance(predicate, Atom):
        kinds = {KIND_OF[type(one)] for one in constants_of(predicate)}
        return {str(path[0]): _compared(values.get(full_name(path, scope), ()), kinds) for path in paths}
    tree, seen = tree_of(values), {}
    if pairs := coordinate_paths(predicate):
        paths = next((pair for pair in pairs if members_at(tree, pair[0], scope)), pairs[0])
    for path in paths:
        members = members_at(tree, path, scope)
        found = [one[0] if isinstance(one, Cell) else one for one in flattened(members)] or members
        seen[format_path(path)] = tuple(
            type(each)() if isinstance(each, dict | list) else each for each in found
        )
    return seen


def _compared(values: tuple[Value, ...], kinds: set[int]) -> tuple[Value, ...]:
    """Of a cell, show one reading: that of the constants' kind, if it has one."""
    if not isinstance(values, Cell):
        return tuple(values)
    return (next((one for one in values if KIND_OF[type(one)] in kinds), values[0]),)


_NEVER = 1 << 40
"""The distance when no change helps: making an empty OR true or an empty AND false."""


@dataclass(frozen=True, slots=True)
class NearMiss[T]:
    """A subscription that missed an event, and by how many predicates."""

    subscription: T
    explained: Explained


def nearest[T](
    subscriptions: Iterable[tuple[T, Expression]],
    values: Values,
    count: int,
    schema: Schema = EMPTY_SCHEMA,
) -> list[NearMiss[T]]:
    """Return the subscriptions that missed an event by the fewest predicates, the nearest first.

    Matching subscriptions are skipped, and ties go to the earlier one. The input is read once, keeping
    `count` (at least 1) candidates, until all of them miss by only one predicate.
    """
    best: list[tuple[int, int, T, Expression]] = []  # a heap, the farthest and latest first
    for number, (name, expression) in enumerate(subscriptions):
        misses = miss_count(expression, values, schema)
        if misses and len(best) < count:
            heapq.heappush(best, (-misses, -number, name, expression))
        elif misses and misses < -best[0][0]:
            heapq.heapreplace(best, (-misses, -number, name, expression))
        if len(best) == count and best[0][0] == -1:
            break  # no miss is closer than one predicate
    best.sort(key=lambda entry: (-entry[0], -entry[1]))
    return [NearMiss(name, explain(expression, values, schema)) for _, _, name, expression in best]


def miss_count(expression: Expression, values: Values, schema: Schema = EMPTY_SCHEMA) -> int:
    """Return `Explained.misses` alone, at a fraction of the time."""
    return _miss_count(expression, values, schema, True)


def _miss_count(node: Expression, values: Values, schema: Schema, to: bool) -> int:
    """Return the least number of predicates to change until a node is as wanted."""
    if not isinstance(node, Connective):
        return int(holds(node, values, schema) is not to)
    if isinstance(node, Not):
        return _miss_count(node.child, values, schema, not to)
    counts = [_miss_count(child, values, schema, to) for child in node.children]
    return sum(counts) if isinstance(node, And) is to else min(counts, default=_NEVER)


def missed_predicates(explained: Explained) -> list[Explained]:
    """Return a smallest set of predicates whose results must change for a match."""
    return _changes(explained, to=True)


def _changes(node: Explained, to: bool) -> list[Explained]:
    if node.holds is to:
        return []
    if not isinstance(node.expression, Connective):
        return [node]
    if isinstance(node.expression, Not):
        return _changes(node.children[0], not to)
    if isinstance(node.expression, And) is to:
        return [atom for child in node.children for atom in _changes(child, to)]
    if not node.children:
        return []
    cheapest = min(node.children, key=lambda child: child.misses if to else child.excess)
    return _changes(cheapest, to)


def tree_lines(explained: Explained, shown_max: int | None = CHILDREN_SHOWN_MAX) -> list[str]:
    """Return an explanation as indented lines: ``+`` in front of what holds, ``-`` of what does not.

    Parameters
    ----------
    explained : Explained
    shown_max : int, optional
        Children of one node that are shown; those that decide its truth come first. None: all.
    """
    lines: list[str] = []
    _add_lines(explained, 0, shown_max, lines)
    return lines


def _add_lines(node: Explained, depth: int, shown_max: int | None, lines: list[str]) -> None:
    margin = f"{'  ' * depth}{HOLDS if node.holds else FAILS} "
    if not isinstance(node.expression, Connective) and not node.children:
        lines.append(margin + atom_line(node))
        if node.hint is not None:
            lines.append(f"{'  ' * (depth + 2)}hint: {node.hint}")
        return
    children = node.children
    if isinstance(node.expression, Not):
        lines.append(f"{margin}NOT")
    elif isinstance(node.expression, Quantified):
        title = f"{'ALL' if node.expression.every else 'ANY'} {format_path(node.expression.path)}"
        lines.append(f"{margin}{title}  ({_elements_line(node)})")
    else:
        word = "AND" if isinstance(node.expression, And) else "OR"
        true_count = sum(child.holds for child in children)
        lines.append(f"{margin}{word}  ({true_count:,} of {len(children):,} hold)")
    if shown_max is not None and len(children) > shown_max:
        decisive = not isinstance(node.expression, And) and not getattr(node.expression, "every", False)
        order = sorted(range(len(children)), key=lambda i: (children[i].holds is not decisive, i))
        children = tuple(children[i] for i in sorted(order[:shown_max]))
    for child in children:
        _add_lines(child, depth + 1, shown_max, lines)
    if left := len(node.children) - len(children):
        lines.append(f"{'  ' * (depth + 1)}  ... and {left:,} more")


def atom_line(node: Explained) -> str:
    """Return a predicate with the values that the event has for it."""
    text = format_text(node.expression)
    if isinstance(node.expression, Inside):
        text = f"{text.rpartition(' ')[0]} an area of {corner_count(node.expression.area):,} positions"
    if isinstance(node.expression, Quantified) and node.children:
        return f"{_short(text)}   [{_elements_line(node)}]"
    is_cut = any(len(_literal(one)) > VALUE_LENGTH_MAX for values in node.seen.values() for one in values)
    if node.found and (is_cut or not node.seen):
        [(name, passage)] = node.found.items()
        return f'{_short(text)}   [{_short(name)} has "{_one_line(passage)}"]'
    if not node.seen:
        return _short(text)
    found = [f"{name} is {_shown(values)}" for name, values in node.seen.items()]
    return f"{_short(text)}   [{', '.join(found)}]"


def _elements_line(node: Explained) -> str:
    return f"holds for {sum(child.holds for child in node.children):,} of {len(node.children):,} elements"


def _literal(value: Any) -> str:
    if isinstance(value, dict):
        return "an object"
    return "null" if value is None else f'"{value}"' if isinstance(value, str) else repr(value)


def _shown(values: tuple[Value, ...]) -> str:
    if not values:
        return "missing"
    shown = ", ".join(_short(_literal(value)) for value in values)
    return shown if len(values) == 1 else f"[{shown}]"


def _one_line(text: str) -> str:
    return text.replace("\r", "\\r").replace("\n", "\\n")


def _short(text: str) -> str:
    text = _one_line(text)
    if len(text) <= VALUE_LENGTH_MAX:
        return text
    # Paths and patterns often differ at their ends alone.
    return f"{text[: VALUE_LENGTH_MAX - TAIL_LENGTH - 3]}...{text[-TAIL_LENGTH:]}"


def explanation_to_json(explained: Explained) -> dict[str, Any]:
    """Return an explanation as a JSON-serialisable dict."""
    node: dict[str, Any] = {"holds": explained.holds, "misses": explained.misses}
    expression = explained.expression
    if not isinstance(expression, Connective):
        node["predicate"] = format_text(expression)
        node["seen"] = {name: list(values) for name, values in explained.seen.items()}
        if explained.found:
            node["found"] = dict(explained.found)
        if explained.hint is not None:
            node["hint"] = explained.hint
        if isinstance(expression, Quantified):
            node["quantifier"] = "all" if expression.every else "any"
            node["children"] = [explanation_to_json(element) for element in explained.children]
        return node
    node["connective"] = (
        "not" if isinstance(expression, Not) else "and" if isinstance(expression, And) else "or"
    )
    node["children"] = [explanation_to_json(child) for child in explained.children]
    return node
