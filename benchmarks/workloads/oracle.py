"""A plain evaluator of the benchmark's rules that shares no code with the systems it checks."""

import fnmatch
import functools
import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import orjson

from benchmarks.workloads.conditions import Rule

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
    "matches": lambda value, pattern: _is_found(pattern, value),
    "words": lambda value, phrase: f" {phrase} " in f" {' '.join(_words(value))} ",
}


@functools.cache
def _regex(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.ASCII)  # RE2's classes and word boundaries are ASCII


def _is_found(pattern: str, text: str) -> bool:
    return _regex(pattern).search(text) is not None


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
    """Rules numbered from 0, grouped by leading equalities, words or list members, to check a million."""

    def __init__(self, rules: Iterable[Rule]) -> None:
        self.rules: list[Rule] = []
        self._groups: dict[tuple[tuple[str, str], ...], dict[tuple[Any, ...], list[int]]] = defaultdict(dict)
        self.add(rules)

    def add(self, rules: Iterable[Rule]) -> None:
        """Append rules."""
        for rule in rules:
            choices = {
                (path, operator): [constant] if operator == "=" else _words(constant)[:1]
                for path, operator, constant in rule[:2]
                if operator in ("=", "words")
            }
            if not choices and rule[0][1] == "in":
                choices = {(rule[0][0], "="): rule[0][2]}
            for key in itertools.product(*choices.values()):
                self._groups[tuple(choices)].setdefault(key, []).append(len(self.rules))
            self.rules.append(rule)

    def match(self, event: bytes) -> list[int]:
        """Return the sorted numbers of the rules that a JSON document satisfies."""
        values: dict[str, set[Any]] = defaultdict(set)
        document = orjson.loads(event)
        for path, value in (*leaves(document), *_elements(document)):
            values[path].add(value)
        candidates = {
            number
            for tests, groups in self._groups.items()
            for key in itertools.product(*(_keys(values[path], operator) for path, operator in tests))
            for number in groups.get(key, ())
        }
        return sorted(number for number in candidates if _satisfies(values, self.rules[number]))


def _keys(values: set[Any], operator: str) -> set[Any]:
    return values if operator == "=" else {word for text in values for word in _words(text)}


def _satisfies(values: dict[str, set[Any]], rule: Rule) -> bool:
    for path, operator, constant in rule:
        if operator == "none of":
            if not values[path].isdisjoint(constant):
                return False
        elif not any(HOLDS[operator](value, constant) for value in values[path]):
            return False
    return True
