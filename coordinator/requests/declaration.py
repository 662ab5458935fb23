"""What a request's declaration consists of."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property
from types import ModuleType
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, get_args

import msgspec

from pubsub_cluster.coordinator.access.rules import Permission, Principal, Rule
from pubsub_cluster.coordinator.requests.fields import HeaderReader
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import Fields, Message, Op

if TYPE_CHECKING:  # the gateway reads the declarations too
    from pubsub_cluster.coordinator.components import Components


class Effect(enum.Enum):
    """What a request changes, which decides what happens when it is resent after a lost reply."""

    REPEATABLE = enum.auto()  # it reads, or has the same effect when carried out twice
    COMMAND = enum.auto()  # `CommandReplies` sends the first reply again
    WORK = enum.auto()  # its handler uses the `ReplyCache`; it is refused while the cluster stops


class Call(NamedTuple):
    """What a handler has beside its request's fields. `identity` addresses the connection."""

    parts: Components
    who: Principal
    identity: bytes
    message: Message
    now_s: float
    stop: Callable[[], None]


class Request[Fields](msgspec.Struct, frozen=True):
    """The fields of a request; see `requests.fields`. The type argument is its reply."""

    declared: ClassVar[Declaration]

    def handle(self, call: Call) -> Reply | Fields | Steps[Fields] | None:
        """Return the reply, the steps that compute it, or None if a component sends it.

        This runs in the poll loop, so it must not block. It must keep to ``call.who.scope``.
        """
        raise NotImplementedError


@dataclass(eq=False)
class Declaration:
    """The decorator of a `Request`.

    Attributes
    ----------
    rule : Rule
        Who may send it.
    variants : mapping of str to Rule
        The exceptions, by the value of the field `variant_in` or, without that, by a field that is present.
    reading : tuple of str
        The variants of a command that change nothing.
    needs_figures : bool
        The counters are brought up to date first. Frequent requests that read none turn this off.
    starts_work : bool
        The loop then looks at all components. Frequent requests that use only the queues turn this off.
    """

    op: Op
    rule: Rule
    effect: Effect
    _: KW_ONLY
    variant_in: str | None = None
    variants: Mapping[str, Rule] = field(default_factory=dict)
    reading: tuple[str, ...] = ()
    needs_figures: bool = True
    starts_work: bool = True

    def __call__[Kind: type[Request[Any]]](self, kind: Kind) -> Kind:
        if kind.handle is Request.handle:
            raise TypeError(f"the request `{self.op}` has no handler")
        self.kind: type[Request[Any]] = kind
        kind.declared = self
        return kind

    @cached_property
    def _reader(self) -> HeaderReader[Request[Any]]:
        return HeaderReader(self.kind)

    @cached_property
    def _permission(self) -> Permission:
        return Permission(self.op.value, self.rule)

    @property
    def fields(self) -> Fields:
        """The names of its header fields."""
        return self._reader.fields

    @property
    def reply(self) -> Any:
        """The type of its reply's header fields."""
        return get_args(vars(self.kind)["__orig_bases__"][0])[0]

    def read(self, header: dict[str, Any]) -> Request[Any]:
        """Return the request; raise `CallerError` for an invalid value."""
        return self._reader.read(header)

    def permission(self, header: Mapping[str, Any]) -> Permission:
        """Return what its sender needs. The header's values need not be valid."""
        for variant, rule in self.variants.items():
            if variant in header if self.variant_in is None else header.get(self.variant_in) == variant:
                return Permission(f"{self.op} {variant}", rule)
        return self._permission

    def is_command(self, header: Mapping[str, Any]) -> bool:
        """Return whether a resend must get the first reply."""
        return self.effect is Effect.COMMAND and header.get(self.variant_in or "") not in self.reading


def declarations(*modules: ModuleType) -> dict[str, Declaration]:
    """Return the declarations by op; raise `TypeError` unless each op has exactly one."""
    found = {
        one.declared
        for module in modules
        for one in vars(module).values()
        if isinstance(one, type) and issubclass(one, Request) and "declared" in vars(one)
    }
    ops = [one.op for one in found]
    if wrong := [op.value for op in Op if ops.count(op) != 1]:
        raise TypeError(f"these requests are not declared exactly once: {wrong}")
    return {one.op.value: one for one in found}
