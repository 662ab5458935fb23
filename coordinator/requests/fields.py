"""Reads a request's header into its struct, whose annotations give the types and limits for msgspec to check.

Two kinds of field are not checked here:

- ``object``, for a value that is validated where it is used, such as a name against the cluster's limits;
- ``Annotated[SomeStruct, Inline(read)]``, for header fields that are read and passed on together.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, get_args

import msgspec

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.protocol.messages import Fields
from pubsub_cluster.protocol.queues import read_fields

ENVELOPE = frozenset({"op", "request"})


class Inline(NamedTuple):
    """Marks a struct whose fields are those of the header itself; ``read(header)`` returns it."""

    read: Callable[[dict[str, Any]], object]


class HeaderReader[Kind: msgspec.Struct]:
    """The names of a struct's header fields, and the conversion of a header that has the right names."""

    def __init__(self, kind: type[Kind]) -> None:
        self._kind = kind
        self._inline: dict[str, Inline] = {}
        flat: list[msgspec.structs.FieldInfo] = []
        for field in msgspec.structs.fields(kind):
            match get_args(field.type):
                case inner, Inline() as inline:
                    self._inline[field.name] = inline
                    flat += [one for one in msgspec.structs.fields(inner) if one.name not in ENVELOPE]
                case _:
                    flat.append(field)
        required = frozenset(field.name for field in flat if field.required)
        self.fields = Fields(required, frozenset(field.name for field in flat) - required)

    def read(self, header: dict[str, Any]) -> Kind:
        """Return the struct; raises `CallerError`."""
        inlined = {name: inline.read(header) for name, inline in self._inline.items()}
        return read_fields(header | inlined, self._kind, "request", ProtocolError)


def converted(kind: type[msgspec.Struct], what: str) -> Inline:
    """Read options that users give themselves, so that a mistake is a `CallerError` about `what`."""
    return Inline(lambda header: read_fields(header, kind, what))


def check_choice(value: object, choices: Sequence[str], condition: str) -> None:
    """Refuse an unknown choice with a list of the known ones, which msgspec's error lacks."""
    if value not in choices:
        raise ProtocolError(condition, seen=value, limit=list(choices))
