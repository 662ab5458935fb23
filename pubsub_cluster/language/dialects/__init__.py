"""Translates the filter languages of other systems, and the text of a search box, into expressions.

Users can thus keep the filters that they already have, and no matcher needs to know a dialect. Start with
`translate`, which chooses the front end.

A filter is sent and stored as ``{"dialect": ..., "filter": ...}``, a shape of the JSON form, so whatever
reads expressions reads filters too. This module has only that wrapper, and is cheap to import.

To add a dialect, follow `search_box`:

1. Write a function that takes the filter and the `Limits`, and returns an `Expression`. Register it in
   `DIALECTS`, and in `_FRONT_ENDS` in `translate`. Its name is stored with each subscription, so it cannot
   change after a release.
2. If its filters can begin with a brace, a bracket or a quote, add an exception to
   `protocol.subscription_lines`, which takes such lines of a rule file for JSON.
3. Name it in the help of ``--dialect``, the docstring of `subscribe`, the console's editor and
   ``docs/guides/dialects.md``. Run ``make docs typescript-types``.
4. Add a fuzz target to ``tests/support/input_fuzz.py``, and compare it with its reference implementation in
   ``tests/external``.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from pubsub_cluster.base.errors import ExpressionError

DIALECTS: Final = ("eventbridge", "sns", "sql", "servicebus", "search")
SQL_DIALECTS: Final = ("sql", "servicebus")
EXPRESSION_KEYS: Final = ("expr", "clear_when")
"""The members of an item that its ``dialect`` applies to."""


def check_dialect(dialect: Any) -> None:
    """Raise `ExpressionError` unless `dialect` is one of `DIALECTS`."""
    if dialect not in DIALECTS:
        raise ExpressionError(
            "unknown dialect",
            seen=dialect,
            limit=list(DIALECTS),
            remedy="JMS selectors are `sql`. Leave the dialect out for the native language.",
        )


def dialect_of(expression: Any) -> str | None:
    """Return the dialect of a wrapped filter, or None for any other expression."""
    dialect = expression.get("dialect") if isinstance(expression, dict) else None
    return dialect if isinstance(dialect, str) else None


def filters_in(expression: Any) -> Iterator[dict[str, Any]]:
    """Yield the wrapped filters of an expression in JSON form: itself, or operands at any depth."""
    pending, seen = [expression], set()
    while pending:
        node = pending.pop()
        if not isinstance(node, dict) or id(node) in seen:  # a caller's dictionary may contain itself
            continue
        seen.add(id(node))
        if dialect_of(node):
            yield node
            continue
        for key in ("and", "or", "not", "where"):
            operands = node.get(key)
            pending += reversed(operands) if isinstance(operands, list) else [operands]


def in_dialect(expression: Any, dialect: str | None) -> Any:
    """Wrap a filter. Without a dialect, or if it is wrapped already, return it unchanged."""
    if dialect is None:
        return expression
    check_dialect(dialect)
    if type(expression) is str:
        return {"dialect": dialect, "filter": expression}
    if dialect_of(expression):
        return expression
    return {"dialect": dialect, "filter": dict(expression) if isinstance(expression, Mapping) else expression}


def wrap_expressions(item: dict[str, Any], dialect: str | None) -> None:
    """Apply `in_dialect` to the expressions that an item has."""
    if "expr" in item:
        item["expr"] = in_dialect(item["expr"], dialect)
    if item.get("clear_when") is not None:
        item["clear_when"] = in_dialect(item["clear_when"], dialect)


def item_fields(expression: Any, clear_when: Any = None) -> dict[str, Any]:
    """Return stored expressions as the members of an item, with ``dialect`` if they all have the same one."""
    fields = {"expr": expression} if clear_when is None else {"expr": expression, "clear_when": clear_when}
    dialect = dialect_of(expression)
    if dialect and (clear_when is None or dialect_of(clear_when) == dialect):
        return {"dialect": dialect} | {key: wrapped["filter"] for key, wrapped in fields.items()}
    return fields
