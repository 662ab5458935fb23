"""Workloads of JSON events, with rules as lists of conditions that can be spelled for any matcher."""

from collections.abc import Callable
from typing import Any, NamedTuple

import orjson

Event = dict[str, Any]
Condition = tuple[str, str, Any]
"""Attribute path, operator and constant."""
Rule = list[Condition]
"""A conjunction."""


class Draw(NamedTuple):
    """Rules, and functions that draw a further rule or an event given its number."""

    rules: list[Rule]
    rule: Callable[[int], Rule]
    event: Callable[[int], Event]


def expression(rule: Rule) -> bytes:
    """Return a rule in this project's text form."""
    return " AND ".join([_comparison(*condition) for condition in rule]).encode()


def _comparison(path: str, operator: str, constant: Any) -> str:
    if operator == "element":
        return f"ANY {path} ({expression([(name, '=', value) for name, value in constant.items()]).decode()})"
    if operator == "words":
        return f"{path} CONTAINS WORDS {orjson.dumps(constant).decode()} IGNORE CASE"
    if operator == "none of":
        return f"NOT {_comparison(path, 'in', constant)}"
    if operator == "range":
        return f"{path} BETWEEN {constant[0]} AND {constant[1]}"
    if isinstance(constant, list):
        return f"{path} {operator.upper()} ({b', '.join(map(orjson.dumps, constant)).decode()})"
    return f"{path} {operator.upper()} {orjson.dumps(constant).decode()}"
