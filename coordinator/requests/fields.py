"""Reads a request's header into its struct.

A field has one of three forms:

- ``Annotated[int, check]``, where ``check(value)`` returns the typed value or raises the client's error;
- ``Annotated[SomeStruct, Inline(read)]``, for header fields that are read and passed on together;
- ``object``, for a value that is validated where it is used, such as a name against the cluster's limits.

msgspec's own validation cannot replace the checks: their codes, `seen` and `limit` are released.
"""

from collections.abc import Callable
from typing import Any, NamedTuple, get_args

import msgspec

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.protocol.messages import Fields
from pubsub_cluster.protocol.queues import read_fields

ENVELOPE = frozenset({"op", "request"})


class Inline(NamedTuple):
    """Marks a struct whose fields are those of the header itself; ``read(header)`` returns it."""

    read: Callable[[dict[str, Any]], object]


class HeaderReader:
    """The names of a struct's header fields, and the conversion of a header that has the right names."""

    def __init__(self, kind: type[msgspec.Struct]) -> None:
        self._checks: dict[str, Callable[[Any], object] | None] = {}
        self._inline: dict[str, Inline] = {}
        flat: list[msgspec.structs.FieldInfo] = []
        for field in msgspec.structs.fields(kind):
            if field.type is not object and not hasattr(field.type, "__metadata__"):
                raise TypeError(f"nothing checks the type of {kind.__name__}.{field.name}")
            inner, check = get_args(field.type) or (object, None)
            if isinstance(check, Inline):
                self._inline[field.name] = check
                flat += [one for one in msgspec.structs.fields(inner) if one.name not in ENVELOPE]
            else:
                self._checks[field.name] = check
                flat.append(field)
        required = frozenset(field.name for field in flat if field.required)
        self.fields = Fields(required, frozenset(field.name for field in flat) - required)

    def values(self, header: dict[str, Any]) -> dict[str, object]:
        """Return the struct's arguments; raises `CallerError`."""
        values = {}
        for name, check in self._checks.items():
            if name in header:
                values[name] = header[name] if check is None else check(header[name])
        for name, inline in self._inline.items():
            values[name] = inline.read(header)
        return values


def converted(kind: type[msgspec.Struct], what: str) -> Inline:
    """Let msgspec check the types and limits of `kind`."""
    return Inline(lambda header: read_fields(header, kind, what))


def integer(least: int, most: int | None, condition: str, limit: object = None) -> Callable[[Any], int]:
    """Return a check of an integer; `condition` and `limit` are those of its error."""

    def check(value: Any) -> int:
        if type(value) is not int or value < least or (most is not None and value > most):
            raise ProtocolError(condition, seen=value, limit=limit)
        return value

    return check


def in_range(name: str, least: int, most: int) -> Callable[[Any], int]:
    """Return a check of an integer whose error gives the range."""
    return integer(least, most, f"`{name}` must be an integer in range", f"{least} to {most}")


def boolean(name: str) -> Callable[[Any], bool]:
    """Return a check that refuses all but true and false."""

    def check(value: Any) -> bool:
        if type(value) is not bool:
            raise ProtocolError(f"`{name}` must be true or false", seen=value)
        return value

    return check


def is_true(value: Any) -> bool:
    """Read a flag for which any other value counts as false."""
    return value is True


def one_of(choices: tuple[str, ...], condition: str) -> Callable[[Any], str]:
    """Return a check of a choice."""

    def check(value: Any) -> str:
        if value not in choices:
            raise ProtocolError(condition, seen=value, limit=list(choices))
        return str(value)

    return check


def a_list(condition: str) -> Callable[[Any], list[Any]]:
    """Return a check of a list. Its items are not checked, because each may fail alone."""

    def check(value: Any) -> list[Any]:
        if not isinstance(value, list):
            raise ProtocolError(condition, seen=type(value).__name__)
        return value

    return check


def or_null[Value](check: Callable[[Any], Value]) -> Callable[[Any], Value | None]:
    """Return a check that also accepts null."""
    return lambda value: None if value is None else check(value)
