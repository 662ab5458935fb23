"""Translates EventBridge event patterns, whose grammar SNS shares.

``$or`` is multiplied out into *combinations* of fields; a field that a combination names twice keeps its last
list, as in AWS. Any object of the pattern may be an array, so fields with a common parent go inside ``ANY``.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import groupby
from typing import Any

from pubsub_cluster.base.budget import spend_expansion
from pubsub_cluster.base.limits import Limits, check_depth, check_limit
from pubsub_cluster.language.dialects.pattern_fields import OPERATORS, Field, absent, is_ipv4_test, read_field
from pubsub_cluster.language.dialects.pattern_json import InvalidPart, Place, decode_pattern
from pubsub_cluster.language.dialects.trees import all_of, any_of
from pubsub_cluster.language.expression import ELEMENT, Atom, Expression, Quantified
from pubsub_cluster.language.names import utf8_size_bytes

type Combination = dict[str, Field]
type _Fields = list[tuple[str, Field]]

NAMES_KEPT_MAX = 1_024
_WORK_PER_NODE = 8
_BUDGET_PER_WORK = 10


def translate_pattern(given: Any, limits: Limits, prefix: str = "") -> Expression:
    """Return the tree of a pattern, with `prefix` before every name."""
    translator = Translator(limits)
    return factored([translator.conjuncts(each, prefix) for each in translator.read(given, prefix)])


def lone_atom(text: str, limits: Limits) -> Atom | None:
    """Return what `translate_pattern` does for one field with one test; None for other or wrong patterns."""
    _, value = decode_pattern(text)
    keys: list[str] = []
    while type(value) is tuple and len(value) == 1:
        ((key, value),) = value
        keys.append(key)
    if type(value) is not list or not keys or not keys[0] or keys[-1] == "$or":
        return None
    name = ".".join(keys)
    # Each value takes a character at least, so a text of this size stays within the limit on work.
    if len(text) > limits.nodes_per_subscription_max or len(keys) > limits.nesting_depth_max:
        return None
    if not 0 < utf8_size_bytes(name) <= limits.name_size_bytes_max:
        return None
    try:
        field = read_field(value, 0, (), _relative(name, 0))
    except InvalidPart:
        return None
    is_lone = len(field.accepted) == 1 and not field.may_be_null and not field.may_be_absent
    return field.accepted[0] if is_lone and not is_ipv4_test(field.accepted[0]) else None


def factored(options: list[list[Expression]]) -> Expression:
    """Return a disjunction of conjunctions, with their common conditions in front for the index."""
    if len(options) == 1:
        return all_of(options[0])
    keyed = [{repr(each): each for each in option} for option in options]  # `==` confuses true with 1
    common = {key: each for key, each in keyed[0].items() if all(key in option for option in keyed)}
    rest = (all_of(each for key, each in option.items() if key not in common) for option in keyed)
    return all_of([*common.values(), any_of(rest)])


class Translator:
    """Translates the patterns of one subscription within a bounded amount of work."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._work = 0

    def read(self, given: Any, prefix: str = "") -> list[Combination]:
        """Return the ways to satisfy a pattern, with `prefix` before every name."""
        text, root = decode_pattern(given)
        try:
            return self.combinations(root, prefix, ())
        except InvalidPart as invalid:
            raise invalid.located(text, root) from None

    def conjuncts(self, combination: Combination, prefix: str = "") -> list[Expression]:
        """Return the conditions of a combination that `read` gave for this `prefix`."""
        return list(self.conditions(sorted(combination.items()), 0, len(prefix), 0))

    def combinations(self, members: Any, prefix: str, place: Place) -> list[Combination]:
        """Return the ways to satisfy an object of the pattern, with fields by their dotted names."""
        if not isinstance(members, tuple) or not members:
            raise InvalidPart(place, "expected an object with at least one field")
        check_depth(len(place), self._limits)
        found: list[Combination] = [{}]
        for index, (key, value) in enumerate(members):
            options = self._member(prefix, key, value, (*place, index))
            self._spend(len(found) * sum(map(len, options)))
            if len(options) == 1:
                for combination in found:
                    combination.update(options[0])
            else:
                self._spend(len(options) * sum(map(len, found)))
                found = [combination | option for combination in found for option in options]
        return found

    def _member(self, prefix: str, key: str, value: Any, place: Place) -> list[Combination]:
        if not 0 < len(prefix) + len(key) <= self._limits.name_size_bytes_max:
            raise InvalidPart(place, f"a field's name needs 1 to {self._limits.name_size_bytes_max} bytes")
        if isinstance(value, tuple):
            return self.combinations(value, f"{prefix}{key}.", place)
        if not isinstance(value, list):
            raise InvalidPart(place, "expected a list or an object", "Put even a single value in brackets.")
        if key != "$or" or not any(map(_names_a_field, value)):
            self._spend(size := _size(value))
            return [{prefix + key: read_field(value, size, place)}]
        if len(value) < 2:
            raise InvalidPart(place, "$or needs at least two alternatives")
        return [one for at, each in enumerate(value) for one in self.combinations(each, prefix, (*place, at))]

    def conditions(self, fields: _Fields, scope: int, start: int, depth: int) -> Iterator[Expression]:
        """Yield the conjuncts for sorted fields whose names share `start` characters.

        The first `scope` characters name the enclosing ``ANY``.
        """
        check_depth(depth, self._limits)  # each level adds an ANY and an AND
        for parent, group in groupby(fields, lambda pair: pair[0][: pair[0].find(".", start) + 1] or pair[0]):
            yield any_of(self._options(list(group), parent, scope, depth))

    def _options(self, fields: _Fields, parent: str, scope: int, depth: int) -> Iterator[Expression]:
        """Yield one option for each field that can be the first present one below `parent`.

        AWS tests fields in the order of their names, and the first present one selects the element. Those
        before it must be absent from every element.
        """
        missing: list[Expression] = []
        for index, (name, field) in enumerate(fields):
            self._spend(field.size)
            if field.may_be_present:
                if rest := fields[index + 1 :]:
                    inner = [(name, replace(field, may_be_absent=False)), *rest]
                    conjuncts = self.conditions(inner, len(parent), len(parent), depth + 2)
                    present: Expression = Quantified((_relative(parent[:-1], scope),), all_of(conjuncts))
                else:
                    present = field.present(_relative(name, scope))
                yield all_of([*missing, present])
            if not field.may_be_absent:
                return
            missing.append(absent(_relative(name, scope)))
        yield all_of(missing)

    def _spend(self, work: int) -> None:
        self._work += work
        check_limit(
            "nodes_per_subscription_max",
            self._work,
            _WORK_PER_NODE * self._limits.nodes_per_subscription_max,
            "fields and values in a filter whose alternatives are multiplied out",
            "Split it into several subscriptions.",
        )
        spend_expansion(_BUDGET_PER_WORK * work)


def _names_a_field(item: Any) -> bool:
    return isinstance(item, tuple) and any(key not in OPERATORS for key, _ in item)


def _size(items: list[Any]) -> int:
    """Count a field's values, including those inside its operators."""
    parts = list(items)
    for part in parts:
        if isinstance(part, list | tuple):
            parts += part
    return len(parts)


@lru_cache(NAMES_KEPT_MAX)  # so that the predicates of one field share its name
def _relative(name: str, scope: int) -> str:
    name = name[scope:]
    return f"{ELEMENT}.{name}" if scope and name.partition(".")[0] in ("", ELEMENT) else name
