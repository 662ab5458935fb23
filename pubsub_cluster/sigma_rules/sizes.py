"""Counts what a rule expands to before it is expanded: a few modifiers or references can give billions."""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from pubsub_cluster.base.limits import Limits, check_expression_size, check_limit

MODIFIERS_MAX: Final = 8
_VALUES_PER_NODE: Final = 2  # equal values merge later
_DASH, _DASHES_MAX, _DASH_FORMS = re.compile(r"\B[-/]\b"), 3, 5
_PLACEHOLDER: Final = re.compile(r"(?<!\\)%([^%]+)%")
_GROWTH: Final = {"base64": 4 / 3, "base64offset": 4 / 3, "wide": 2, "utf16": 2, "utf16be": 2}
_EXPANDING: Final = frozenset({*_GROWTH, "windash", "expand"})
_NESTED: Final = frozenset({list, dict})


class Tally:
    """The values of one rule so far; exceeding a limit raises `LimitError`."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._count = self._size = 0

    def add(self, count: int, size: int) -> None:
        """Count values that are about to be made, and all their characters."""
        self._count += count
        self._size += size
        check_limit(
            "nodes_per_subscription_max",
            self._count,
            _VALUES_PER_NODE * self._limits.nodes_per_subscription_max,
            "values in a rule whose modifiers and references are expanded",
            "Split it into several rules.",
        )
        check_expression_size(self._size, self._limits)

    def add_section(self, section: Any, variables: Mapping[str, Any], modifiers: Sequence[str] = ()) -> None:
        """Count a ``detection`` or ``filter`` section; `variables` has the values of placeholders."""
        if isinstance(section, dict):
            for key, value in section.items():
                own = str(key).split("|")[1:]
                check_limit("modifiers_max", len(own), MODIFIERS_MAX, "modifiers on a field", "Remove some.")
                self.add_section(value, variables, own)
        elif (
            isinstance(section, list)
            and _EXPANDING.isdisjoint(modifiers)
            and _NESTED.isdisjoint(map(type, section))
        ):
            self.add(len(section), 0)  # as large as in the file
        elif isinstance(section, list):
            for value in section:
                self.add_section(value, variables, modifiers)
        else:
            self.add(*_expanded(str(section), modifiers, variables))


def _expanded(text: str, modifiers: Sequence[str], variables: Mapping[str, Any]) -> tuple[int, int]:
    """Return how many values one value becomes at most, and their total length."""
    count, size, is_encoded = 1, len(text), False
    for name in modifiers:
        if name == "windash":  # Base64 has slashes of its own
            count *= _DASH_FORMS ** (
                _DASHES_MAX if is_encoded else min(len(_DASH.findall(text)), _DASHES_MAX)
            )
        elif name == "base64offset":
            count *= 3
        elif name == "expand":
            for values in map(variables.get, _PLACEHOLDER.findall(text)):
                if isinstance(values, list) and values:
                    count = min(count * len(values), 1 << 60)
        if name in _GROWTH:
            size, is_encoded = math.ceil(size * _GROWTH[name]), True
    return count, count * size
