"""Fast path for EventBridge patterns and SNS policies: compiles each member once, and joins the results.

The members of the outermost object are independent conditions, and they recur as predicates do::

    {"source": ["storage"], "detail": {"size": [{"numeric": [">", 5]}]}}
     ---------------------  -------------------------------------------      two members

A new member goes through the front end and the compiler as a pattern of its own, so the meaning of patterns
is defined only there. This module raises no error. It declines the patterns with several
clauses, with checks in several members, with dotted or repeated outer keys, and those near a limit.
"""

import re
from dataclasses import replace
from operator import add, attrgetter
from typing import Any, Final, Literal, NamedTuple

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES
from pubsub_cluster.language.compiler.canonical import canonical_literal
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.dialects.patterns import lone_atom, translate_pattern
from pubsub_cluster.language.predicate import NormalForm, Predicate
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.wellformed import check_tree

MEMBERS_MAX = 16
"""Of one pattern; each gets an equal share of the limit on nodes."""
MEMBER_SIZE_BYTES_MAX = 512
LONE_KEPT_MAX = 8_192
"""Members that are one predicate, in each of two generations: those still in use move to the newer one."""
COMPOUND_KEPT_MAX = 4_096
"""Other members. They cost twenty times as much, so the lone ones must not displace them."""


class _Wrapped(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    dialect: Literal["eventbridge", "sns"]
    filter: str | dict[str, Any]


class _Compound(NamedTuple):
    """A member as a clause, with the pseudo-predicates of its check apart."""

    attribute: str  # sorts among the other members as the names of its fields do
    predicates: tuple[Predicate, ...]
    negated: bytes  # 0 or 1 for each predicate
    pseudo_predicates: tuple[Predicate, ...]


_POSITIVE: Final = [(tuple(range(0, 2 * count, 2)),) for count in range(MEMBERS_MAX + 1)]
_attribute_of: Final = attrgetter("attribute")
_MAY_BRANCH: Final = re.compile(rb"\$or|\\u00[2-7]")  # an escape could spell `$or`
_decode_wrapped: Final = msgspec.json.Decoder(_Wrapped).decode
_decode_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_encode: Final = msgspec.json.Encoder().encode


class PatternCompiler:
    """Compiles patterns of one clause for one schema and set of limits. Not thread-safe."""

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._schema = schema
        self._limits = replace(
            limits,
            nodes_per_subscription_max=limits.nodes_per_subscription_max // (MEMBERS_MAX + 1),
            nesting_depth_max=limits.nesting_depth_max - 1,  # the AND over the members is a level
            clauses_max=1,
        )
        self._lone: dict[bytes, Predicate] = {}
        self._older: dict[bytes, Predicate] = {}
        self._compound: dict[bytes, _Compound | None] = {}
        self._shared: dict[Predicate, Predicate] = {}  # one copy of each predicate in `_compound`

    def read(self, data: bytes) -> NormalForm | None:
        """Compile a wrapped pattern, encoded as JSON; return None if the general compiler is needed."""
        try:
            given = _decode_wrapped(data).filter
            text = given.encode() if isinstance(given, str) else _encode(given)
            written = _decode_members(text)
        except msgspec.MsgspecError, UnicodeError, RecursionError:
            return None
        # The decoder drops all but the last of repeated keys, and with them some quotes.
        if not 0 < len(written) <= MEMBERS_MAX or _encode(written).count(b'"') != text.count(b'"'):
            return None
        members: list[Any] = []
        for key, value in written.items():
            pattern = _encode({key: value})
            member = self._lone.get(pattern) or self._member(pattern, key)
            if member is None:
                return None
            members.append(member)
        members.sort(key=_attribute_of)
        if _Compound in map(type, members):
            return _joined(members)
        return NormalForm(tuple(members), _POSITIVE[len(members)])

    def _member(self, pattern: bytes, key: str) -> Predicate | _Compound | None:
        """Compile and cache the only member of a pattern."""
        if pattern in self._compound:
            return self._compound[pattern]
        if "." in key or '"' in key or key == "FilterPolicy":  # the last may wrap a policy
            return None
        try:
            lone = self._older.get(pattern) or self._lone_predicate(pattern)
            compound = None if lone else self._compiled(pattern, key)
        except PubSubError, UnicodeError:
            return None
        if len(pattern) > MEMBER_SIZE_BYTES_MAX:
            return lone or compound
        pattern = memoryview(pattern).tobytes()  # without the encoder's spare capacity
        if lone:
            if len(self._lone) >= LONE_KEPT_MAX:
                self._older, self._lone = self._lone, {}
            self._lone[pattern] = lone
            return lone
        if len(self._compound) >= COMPOUND_KEPT_MAX:
            self._compound, self._shared = {}, {}
        if compound is not None:
            attribute, predicates, negated, pseudo_predicates = compound
            share = self._shared.setdefault
            compound = _Compound(
                attribute,
                tuple(map(share, predicates, predicates)),
                negated,
                tuple(map(share, pseudo_predicates, pseudo_predicates)),
            )
        self._compound[pattern] = compound
        return compound

    def _lone_predicate(self, pattern: bytes) -> Predicate | None:
        if len(pattern) > self._limits.string_size_bytes_max:
            return None
        # The front end checks all else that `check_atom` does, but for lone surrogates: they fail to encode.
        atom = lone_atom(pattern.decode(), self._limits)
        literal = atom and canonical_literal(atom, self._schema)
        return literal.predicate if literal else None

    def _compiled(self, pattern: bytes, key: str) -> _Compound | None:
        if _MAY_BRANCH.search(pattern):
            return None
        tree = translate_pattern(pattern.decode(), self._limits)
        check_tree(tree, self._limits)
        predicates, clauses, _ = normalise(tree, self._schema, self._limits)
        if not clauses:
            return None
        count = sum(predicate.text_operator not in PSEUDO_PREDICATES for predicate in predicates)
        negated = bytes([literal & 1 for literal in clauses[0][:count]])
        attribute = key if pattern.endswith(b"]}") else f"{key}."
        return _Compound(attribute, predicates[:count], negated, predicates[count:])


def _joined(members: list[Predicate | _Compound]) -> NormalForm | None:
    predicates: tuple[Predicate, ...] = ()
    pseudo_predicates: tuple[Predicate, ...] = ()
    negated = b""
    for member in members:
        if isinstance(member, Predicate):
            predicates += (member,)
            negated += b"\0"
        elif member.pseudo_predicates and pseudo_predicates:
            return None
        else:
            predicates += member.predicates
            negated += member.negated
            pseudo_predicates += member.pseudo_predicates
    negated += b"\1" * len(pseudo_predicates)
    return NormalForm(
        predicates + pseudo_predicates, (tuple(map(add, range(0, 2 * len(negated), 2), negated)),)
    )
