"""The spelling of a rule for each peer."""

from collections.abc import Callable, Mapping
from typing import Any

import orjson

from benchmarks.workloads.conditions import Rule

Operators = Mapping[str, Callable[[Any], Any]]

QUAMINA_OPERATORS: Operators = {
    "=": lambda value: [value],
    "in": list,
    "element": lambda members: {name: [value] for name, value in members.items()},
    "not in": lambda values: [{"anything-but": values}],
    "prefix": lambda text: [{"prefix": text}],
    "suffix": lambda text: [{"wildcard": f"*{text}"}],
    "contains": lambda text: [{"wildcard": f"*{text}*"}],
    "like": lambda text: [{"wildcard": text}],
}
RULER_OPERATORS: Operators = {
    **QUAMINA_OPERATORS,
    "suffix": lambda text: [{"suffix": text}],
    "range": lambda ends: [{"numeric": [">=", ends[0], "<=", ends[1]]}],
}


def phrase(rule: Rule) -> bytes | None:
    """Return the phrase of a rule that only looks for words in ``text``; otherwise None."""
    (path, operator, constant), *others = rule
    return constant.encode() if (path, operator, others) == ("text", "words", []) else None


def regex(accepts: Callable[[str], bool], rule: Rule) -> bytes | None:
    """Return the pattern of a rule that is one regular expression, if the peer accepts it; otherwise None."""
    (_, operator, constant), *others = rule
    return constant.encode() if operator == "matches" and not others and accepts(constant) else None


def pattern(operators: Operators, rule: Rule) -> bytes | None:
    """Return a rule as a peer's JSON pattern, or None if the peer lacks one of its operators."""
    root: dict[str, Any] = {}
    for path, operator, constant in rule:
        if operator not in operators:
            return None
        *parents, leaf = path.split(".")
        node = root
        for parent in parents:
            node = node.setdefault(parent, {})
        node[leaf] = operators[operator](constant)
    return orjson.dumps(root)
