"""Writes an expression in the text form, so that people can read and edit it.

`parse_text` reads an equivalent tree from the result. The writer chooses spellings that the linter accepts,
so that a rule which was printed can be subscribed again.
"""

import math
from typing import Any, assert_never

import msgspec

from pubsub_cluster.language.expression import (
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Expression,
    Inside,
    Is,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Quantified,
    Reading,
    Reference,
    Spatial,
    Term,
    at_path,
    full_name,
    point_references,
)
from pubsub_cluster.language.syntax.geojson import to_geojson
from pubsub_cluster.language.syntax.mistakes import string_mistake
from pubsub_cluster.language.syntax.text_cursor import RESERVED
from pubsub_cluster.language.syntax.text_lexer import (
    BARE_NAME,
    quoted,
)
from pubsub_cluster.language.syntax.wellformed import (
    WITH_LIST,
)
from pubsub_cluster.language.syntax.written import is_odd, repeats_scope


def format_text(expression: Expression, scope: str | None = None) -> str:
    """Return the text form, with the spellings that the linter accepts.

    `parse_text` reads an equivalent tree from it. `scope` is the full name of an enclosing ANY or ALL.
    """
    if isinstance(expression, Atom):
        return _format_atom(expression, format_name(expression.attribute, scope), scope)
    if isinstance(expression, Computed):
        return _format_computed(expression, scope)
    if isinstance(expression, Not):
        child = expression.child
        if isinstance(child, Atom) and child.operator is Operator.EXISTS:
            # With EXISTS in front it would read as the operator NOT EXISTS.
            return f"NOT {format_name(child.attribute, scope)} EXISTS"
        if isinstance(child, Is) and child.presence is Presence.NOT_NULL:
            return f"{format_path(child.path, scope)} IS NULL"
        return f"NOT {_format_operand(child, scope)}"
    keyword, alone = ("AND", "TRUE") if isinstance(expression, And) else ("OR", "FALSE")
    if len(expression.children) == 1:
        return f"{keyword} ({format_text(expression.children[0], scope)})"
    return f" {keyword} ".join(_format_operand(child, scope) for child in expression.children) or alone


def _format_operand(expression: Expression, scope: str | None) -> str:
    # More parentheses than precedence asks for: they keep `a AND (b AND c)` apart from `a AND b AND c`.
    needs_parentheses = isinstance(expression, And | Or) and len(expression.children) >= 2
    text = format_text(expression, scope)
    return f"({text})" if needs_parentheses else text


def format_path(path: Path, scope: str | None = None) -> str:
    """Return a path such as ``items[0].sku``."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{format_name(step, scope)}" for step in path)[
        1:
    ]


def _format_computed(node: Computed, scope: str | None) -> str:
    if isinstance(node, Is):
        return f"{format_path(node.path, scope)} {node.presence.upper()}"
    if isinstance(node, Comparison):
        return f"{_format_term(node.left, scope)} {node.operator} {_format_term(node.right, scope)}"
    if isinstance(node, Spatial):
        paths = ", ".join(_format_term(one, scope) for one in point_references(node))
        point = f"POINT({paths})" if len(node.point) == 2 else paths
        if isinstance(node, Inside):
            return f"{point} INSIDE '{msgspec.json.encode(to_geojson(node.area)).decode()}'"
        return f"{point} WITHIN {node.meters!r} m OF ({node.latitude!r}, {node.longitude!r})"
    if not isinstance(node, Quantified):
        assert_never(node)
    condition, path, inner = node.condition, format_path(node.path, scope), full_name(node.path, scope)
    if isinstance(condition, Atom) and condition.other is None and at_path(node.path, condition) == node:
        return _format_atom(condition, path, inner)
    return f"{'ALL' if node.every else 'ANY'} {path} ({format_text(condition, inner)})"


def _format_term(term: Term, scope: str | None, binding: int = 0) -> str:
    """Write a term, in parentheses if it binds less tightly than `binding`."""
    if isinstance(term, Reference):
        path = format_path(term.path, scope)
        return f"NUMBER({path})" if term.as_number else path
    if not isinstance(term, Arithmetic):
        return repr(term)
    own = 1 if term.operator in "+-" else 2
    text = f"{_format_term(term.left, scope, own)} {term.operator} {_format_term(term.right, scope, own + 1)}"
    return f"({text})" if own < binding else text


def _format_atom(atom: Atom, name: str, scope: str | None) -> str:
    operator = atom.operator

    def constant(one: Any) -> str:
        full = atom.attribute and full_name((atom.attribute,), scope)
        is_tagged = isinstance(one, str) and (
            atom.reading is Reading.PLAIN or string_mistake(full, operator.value, one) is not None
        )
        return "STRING " * is_tagged + _format_constant(one)

    if atom.reading is Reading.NUMBER:
        name = f"NUMBER({name})"
        if operator is Operator.GE and atom.value == -math.inf:
            return f"EXISTS {name}"
    if operator is Operator.EXISTS or operator is Operator.NOT_EXISTS:
        return f"{operator.value.upper()} {name}"
    if operator is Operator.BETWEEN:
        lo, hi = constant(atom.lo), constant(atom.hi)
        if not atom.lo_open and not atom.hi_open:
            return f"{name} BETWEEN {lo} AND {hi}"
        return f"{name} IN {']' if atom.lo_open else '['}{lo}, {hi}{'[' if atom.hi_open else ']'}"
    if atom.other is not None:
        is_equality = operator is Operator.EQ or operator is Operator.NE
        right = quoted(atom.other, "`") if is_equality else format_name(atom.other, scope)
    elif operator in WITH_LIST and isinstance(atom.value, tuple):
        right = f"({', '.join(map(constant, atom.value))})"
    else:
        right = constant(atom.value)
    modifiers = " IGNORE CASE" * atom.ignore_case + " IGNORE ACCENTS" * atom.ignore_accents
    if atom.stemmed is not None:
        modifiers += f" STEMMED {quoted(atom.stemmed)}"
    return f"{name} {operator.value.upper()} {right}{modifiers}"


def format_name(name: str | None, scope: str | None = None) -> str:
    """Return an attribute's name as a rule writes it, quoted if necessary."""
    if name is None:
        return "ANY ATTRIBUTE"
    is_bare = BARE_NAME.fullmatch(name) and name.upper() not in RESERVED
    return name if is_bare and not is_odd(name) and not repeats_scope(name, scope) else quoted(name, "`")


def _format_constant(constant: Any) -> str:
    if isinstance(constant, str):
        return quoted(constant)
    if isinstance(constant, bool):
        return "TRUE" if constant else "FALSE"
    return repr(constant)  # round-trips floats, including inf
