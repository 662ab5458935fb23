"""Sigma modifiers that the expression language does not handle directly."""

import operator
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.values import fold

_TIME_PARTS = {
    "YEAR": (r"^(?:%s)-\d\d-\d\d", range(1601, 2400)),
    "MONTH": (r"^\d{4}-(?:%s)-\d\d", range(1, 13)),
    "DAY": (r"^\d{4}-\d\d-(?:%s)", range(1, 32)),
    "HOUR": (r"^\d{4}-\d\d-\d\d[T ](?:%s):", range(24)),
    "MINUTE": (r"^\d{4}-\d\d-\d\d[T ]\d\d:(?:%s)", range(60)),
}
_COMPARE = {"EQ": operator.eq, "LT": operator.lt, "LTE": operator.le, "GT": operator.gt, "GTE": operator.ge}
_TEXT_TESTS: dict[str, Callable[[str, str], bool]] = {
    "startswith": str.startswith,
    "endswith": str.endswith,
    "contains": operator.contains,
}


def time_part_pattern(part: str, comparison: str, number: float) -> str:
    """Return a pattern for the ISO 8601 times whose `part`, as written, compares so with `number`."""
    if part not in _TIME_PARTS:
        raise ExpressionError(
            "this time modifier is not supported", seen=part.lower(), limit=list(map(str.lower, _TIME_PARTS))
        )
    pattern, values = _TIME_PARTS[part]
    wanted = [f"{value:02}" for value in values if _COMPARE[comparison](value, number)]
    if not wanted:
        raise ExpressionError(
            f"no {part.lower()} satisfies the test", seen=number, limit=f"{values[0]} to {values[-1]}"
        )
    return pattern % "|".join(wanted)


class PartialReference(NamedTuple):
    """``fieldref`` with ``startswith``, ``endswith`` or ``contains``.

    Expressions compare two attributes only as a whole. So the normaliser evaluates this test and adds the
    field `name` where it holds, which requires that it knows the rules.
    """

    field: str
    test: str
    other: str

    @property
    def name(self) -> str:
        """The computed field. No rule can name it, since ``|`` ends a field name."""
        return "|".join(self)

    def holds(self, values: Iterable[Any], others: Iterable[Any]) -> bool:
        """Return whether the test holds for some pair of values, ignoring case."""
        parts = {fold(str(other)) for other in others}
        return any(
            _TEXT_TESTS[self.test](text, part) for text in map(fold, map(str, values)) for part in parts
        )


def partial_references(names: Iterable[str]) -> list[PartialReference]:
    """Return the tests behind the computed fields among `names`."""
    split = (name.split("|", 2) for name in names)
    return [PartialReference(*parts) for parts in split if len(parts) == 3 and parts[1] in _TEXT_TESTS]
