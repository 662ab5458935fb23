"""The values that a user gives for what a template leaves open until it is deployed."""

import difflib
from collections.abc import Iterator, Mapping
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.readers.blocks import Note

_NAMES_COMPARED_MAX = 1_000
_PARTITIONS = {"cn-": "aws-cn", "us-gov-": "aws-us-gov"}  # by the start of the region's name


def check_parameters(given: Any) -> None:
    """Raise `CallerError` unless `given` maps names to text, numbers, truth values or lists of them."""
    if not isinstance(given, Mapping):
        raise CallerError("parameters is not a mapping", seen=given, remedy='Write {"Stage": "prod"}.')
    for name, value in given.items():
        parts = value if isinstance(value, list) else [value]
        if not (name and isinstance(name, str) and all(isinstance(one, str | int | float) for one in parts)):
            limit = "a name with text, a number, a truth value or a list of them"
            raise CallerError("invalid parameter", seen=name, limit=limit)


class Parameters:
    """Values by name for all templates of one run. It remembers which names the templates asked for."""

    def __init__(self, given: Mapping[str, Any] | None = None) -> None:
        self._given = {} if given is None else given
        check_parameters(self._given)
        self._asked: set[str] = set()

    def value(self, name: str) -> Any:
        """Return the given value, or the default of a pseudo parameter; None if there is neither."""
        self._asked.add(name)
        if name in self._given:
            return self._given[name]
        if name == "AWS::Partition":
            region = str(self.value("AWS::Region"))
            return next((one for start, one in _PARTITIONS.items() if region.startswith(start)), "aws")
        if name == "AWS::URLSuffix":
            return "amazonaws.com.cn" if self.value("AWS::Partition") == "aws-cn" else "amazonaws.com"
        return None

    def unused_notes(self) -> Iterator[Note]:
        """Yield a note for each given name that no rule needed. A misspelt one leaves a default in force."""
        open_names = sorted(self._asked - self._given.keys())[:_NAMES_COMPARED_MAX]
        for name in self._given:
            if name not in self._asked:
                similar = difflib.get_close_matches(name, open_names, 1)
                hint = f" Did you mean {similar[0]}?" if similar else ""
                yield Note(f"parameter {name}", f"no rule of a template uses it.{hint}")
