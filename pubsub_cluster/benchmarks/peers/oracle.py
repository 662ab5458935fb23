"""A plain evaluator of the benchmark's rules that shares no code with the systems it checks."""

from __future__ import annotations

import fnmatch
import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import orjson

from pubsub_cluster.benchmarks.peers.rules import Rule

HOLDS: dict[str, Callable[[Any, Any], bool]] = {
    "=": lambda value, constant: value == constant,
    "in": lambda value, members: value in members,
    "not in": lambda value, members: value not in members,
    "range": lambda value, ends: ends[0] <= value <= ends[1],
    "element": lambda value, members: value.issuperset(members.items()),
    "prefix": str.startswith,
    "suffix": str.endswith,
    "contains": lambda value, text: text in value,
    "like": fnmatch.fnmatchcase,
    "words": lambda value, phrase: f" {phrase} " in f" {' '.join(_words(value))} ",
}


def _words(text: str) -> list[str]:
    return re.findall("[a-z0-9]+", text.lower())


def leaves(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted path and value of every scalar in a document, except nulls."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from leaves(inner, f"{path}.{name}" if path else name)
    elif isinstance(value, list):
        for inner in value:
            yield from leaves(inner, path)
    elif value is not None:
        yield path, value


def _elements(document: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the path and the set of leaves of each object in an outermost array."""
    for name, value in document.items():
        if isinstance(value, dict):
            yield from _elements(value, f"{prefix}{name}.")
        elif isinstance(value, list):
            yield from ((prefix + name, frozenset(leaves(each))) for each in value if isinstance(each, dict))


class Oracle:
    """Rules numbered from 0, grouped by leading equalities or words so that a million can be checked."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self.rules: list[Rule] = []
        self._groups: dict[tuple[tuple[str, str], ...], dict[tuple[Any, ...], list[int]]] = defaultdict(dict)
        self.add(rules)

    def add(self, rules: Iterable[Rule]) -> None:
        """Append rules."""
        for rule in rules:
            key = {
                (path, operator): constant if operator == "=" else _words(constant)[0]
                for path, operator, constant in rule[:2]
                if operator in ("=", "words")
            }
            self._groups[tuple(key)].setdefault(tuple(key.values()), []).append(len(self.rules))
            self.rules.append(rule)

    def match(self, event: bytes) -> list[int]:
        """Return the sorted numbers of the rules that a JSON document satisfies."""
        values: dict[str, set[Any]] = defaultdict(set)
        document = orjson.loads(event)
        for path, value in (*leaves(document), *_elements(document)):
            values[path].add(value)
        return sorted(
            number
            for tests, groups in self._groups.items()
            for key in itertools.product(*(_keys(values[path], operator) for path, operator in tests))
            for number in groups.get(key, ())
            if _satisfies(values, self.rules[number])
        )


def _keys(values: set[Any], operator: str) -> set[Any]:
    return values if operator == "=" else {word for text in values for word in _words(text)}


def _satisfies(values: dict[str, set[Any]], rule: Rule) -> bool:
    for path, operator, constant in rule:
        for value in values[path]:
            if HOLDS[operator](value, constant):
                break
        else:
            return False
    return True
