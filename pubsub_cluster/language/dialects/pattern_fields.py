"""Translates the list of values and operators that an EventBridge or SNS pattern gives for one field.

The entries of the list are alternatives. The conditions follow AWS where it differs from the native
operators: to AWS a null exists, an object does not, and text is never read as a time or number.
`patterns` joins the fields.
"""

import ipaddress
import math
import re
from dataclasses import dataclass, field, replace
from typing import Any, Final

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.dialects.pattern_json import InvalidPart, Place
from pubsub_cluster.language.dialects.trees import any_of, like
from pubsub_cluster.language.expression import (
    ELEMENT,
    And,
    Atom,
    Constant,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Quantified,
    renamed,
)
from pubsub_cluster.language.readings import plain

_TEXT_OPERATORS: Final = ("prefix", "suffix", "equals-ignore-case", "wildcard")
OPERATORS: Final = (*_TEXT_OPERATORS, "anything-but", "numeric", "cidr", "exists", "exactly")
_AFFIXES: Final = {"prefix": Operator.PREFIX, "suffix": Operator.SUFFIX}
_IS_SCALAR: Final = Atom(ELEMENT, Operator.EXISTS)
_WILDCARD: Final = re.compile(r"(?:[^*\\]|\\[*\\]|\*(?!\*))*+")
_IPV6: Final = re.compile(r"(?:[0-9a-fA-F]{0,4}:){2,7}[0-9a-fA-F]{0,4}")


@dataclass(slots=True)
class Field:
    """The alternatives for one field. `present` gives its accepted atoms their final name."""

    name: str  # that the accepted atoms test; the excluded ones test `ELEMENT`
    size: int  # of its JSON, in values
    accepted: list[Atom] = field(default_factory=list)
    excluded: list[Expression] = field(default_factory=list)  # one for each anything-but
    may_be_null: bool = False
    may_be_absent: bool = False

    @property
    def may_be_present(self) -> bool:
        """Whether there is an alternative other than ``"exists": false``."""
        return self.may_be_null or bool(self.accepted)

    def present(self, name: str) -> Expression:
        """Return the condition that some value of the field is allowed."""
        options: list[Expression] = [renamed(atom, name) for atom in self.accepted if not is_ipv4_test(atom)]
        if networks := list(filter(is_ipv4_test, self.accepted)):
            options.append(_in_ipv4_networks(name, networks))
        options += [Quantified((name,), And((Not(each), _IS_SCALAR))) for each in self.excluded]
        if self.may_be_null:
            options.append(Is((name,), Presence.JSON_NULL))
        return any_of(options)


def is_ipv4_test(atom: Atom) -> bool:
    """Return whether an atom is a ``cidr`` that needs `_in_ipv4_networks`."""
    return atom.operator is Operator.IN_NETWORK and ":" not in str(atom.value)


def _in_ipv4_networks(name: str, networks: list[Atom]) -> Expression:
    """To AWS, ``::ffff:10.0.0.1`` is in none. Values are tested one by one only if some value has a colon."""
    inside, one_inside = (any_of(renamed(atom, each) for atom in networks) for each in (name, ELEMENT))
    has_colon, one_has_colon = (Atom(each, Operator.CONTAINS, ":") for each in (name, ELEMENT))
    exact = Quantified((name,), And((one_inside, Not(one_has_colon))))
    return And((inside, Or((Not(has_colon), And((has_colon, exact))))))


def absent(name: str) -> Expression:
    """Return the condition of ``"exists": false``. To AWS a null exists, and an object does not."""
    return And((Atom(name, Operator.NOT_EXISTS), Not(Is((name,), Presence.JSON_NULL))))


def read_field(items: list[Any], size: int, place: Place, name: str = ELEMENT) -> Field:
    """Return the alternatives of a list, or raise `InvalidPart`."""
    if not items:
        raise InvalidPart(place, "the list of values is empty")
    found = Field(name, size)
    values: list[Constant] = []
    for index, item in enumerate(items):
        if type(item) is str and ":" not in item:  # the usual case, and no IPv6 address
            values.append(item)
            continue
        at = (*place, index)
        if item is None:
            found.may_be_null = True
        elif isinstance(item, tuple):
            _add_operator(found, *_operator(item, at, OPERATORS), (*at, 0))
        elif isinstance(item, list):
            raise InvalidPart(at, "lists of values cannot be nested")
        elif isinstance(item, str) and _IPV6.fullmatch(item) and _is_network(item):
            found.accepted.append(Atom(name, Operator.IN_NETWORK, item))  # in any spelling
        else:
            values.append(item if isinstance(item, str | bool) else _number(item, at))
    if values:
        found.accepted.insert(0, _one_of(name, values))
    return found


def _add_operator(found: Field, name: str, operand: Any, place: Place) -> None:
    if name == "exists":
        if not isinstance(operand, bool):
            raise InvalidPart(place, "expected true or false")
        found.accepted += [Atom(found.name, Operator.EXISTS)] if operand else []
        found.may_be_null |= operand
        found.may_be_absent |= not operand
    elif name == "anything-but":
        found.excluded.append(_excluded(operand, place))
        found.may_be_null = True
    elif name == "numeric":
        found.accepted.append(plain(_numeric(found.name, operand, place)))
    elif name in ("prefix", "suffix") and isinstance(operand, tuple):
        _, text = _operator(operand, place, ("equals-ignore-case",))
        found.accepted.append(replace(_text_test(found.name, name, text, (*place, 0)), ignore_case=True))
    else:
        found.accepted.append(_text_test(found.name, name, operand, place))


def _operator(members: tuple[tuple[str, Any], ...], place: Place, known: tuple[str, ...]) -> tuple[str, Any]:
    if len(members) != 1:
        raise InvalidPart(place, "expected an object with exactly one operator")
    if members[0][0] not in known:
        raise InvalidPart((*place, 0), "unknown operator", f"Allowed here: {', '.join(known)}.")
    return members[0]


def _text_test(attribute: str, name: str, text: Any, place: Place) -> Atom:
    if not isinstance(text, str):
        raise InvalidPart(place, "expected a string")
    if name == "exactly":
        return plain(Atom(attribute, Operator.EQ, text))
    if name == "wildcard":
        if not _WILDCARD.fullmatch(text):
            advice = "Two * cannot be adjacent, and a backslash escapes only * or another backslash."
            raise InvalidPart(place, "invalid wildcard", advice)
        return like(attribute, text.replace("?", r"\?"))
    if name == "cidr":
        if not text.partition("/")[2].isdecimal() or not _is_network(text):
            raise InvalidPart(place, "invalid network", "Write it as 10.0.0.0/8 or 2001:db8::/32.")
        return Atom(attribute, Operator.IN_NETWORK, text)
    if name in _AFFIXES:
        return Atom(attribute, _AFFIXES[name], text)
    return Atom(attribute, Operator.EQ, text, ignore_case=True)


def _excluded(operand: Any, place: Place) -> Expression:
    if isinstance(operand, tuple):
        name, texts = _operator(operand, place, _TEXT_OPERATORS)
        tests = []
        for text, at in _one_or_more(texts, (*place, 0)):
            if text == "" and name in ("prefix", "suffix"):
                raise InvalidPart(at, f"an excluded {name} cannot be empty")
            tests.append(_text_test(ELEMENT, name, text, at))
        return any_of(tests)
    values: list[Constant] = []
    for value, at in _one_or_more(operand, place):
        is_text = isinstance(value, str)
        if type(value) not in (str, int, float) or (values and isinstance(values[0], str) != is_text):
            raise InvalidPart(at, "anything-but takes either strings or numbers")
        values.append(value if is_text else _number(value, at))
    return _one_of(ELEMENT, values)


def _numeric(attribute: str, operand: Any, place: Place) -> Atom:
    match operand:
        case list(["=" | "<" | "<=" | ">" | ">=" as sign, bound]):
            return Atom(attribute, Operator(sign), _number(bound, (*place, 1)))
        case list([">" | ">=" as above, lo, "<" | "<=" as below, hi]):
            if _number(lo, (*place, 1)) >= _number(hi, (*place, 3)):
                raise InvalidPart((*place, 3), "the upper end of a range must be above the lower end")
            return Atom(attribute, Operator.BETWEEN, lo=lo, hi=hi, lo_open=above == ">", hi_open=below == "<")
    raise InvalidPart(place, "invalid comparison", 'Write ["=", 5], ["<", 5] or [">", 0, "<=", 5].')


def _number(value: Any, place: Place) -> float:
    if type(value) is int and INT64_MIN <= value <= INT64_MAX:
        return value
    if type(value) is float and math.isfinite(value):
        return value
    raise InvalidPart(place, "expected a number (a 64-bit integer or a finite double)")


def _one_or_more(operand: Any, place: Place) -> list[tuple[Any, Place]]:
    if not isinstance(operand, list):
        return [(operand, place)]
    if not operand:
        raise InvalidPart(place, "the list of values is empty")
    return [(each, (*place, index)) for index, each in enumerate(operand)]


def _one_of(attribute: str, values: list[Any]) -> Atom:
    """Return the test for some values."""
    if len(values) == 1:
        return plain(Atom(attribute, Operator.EQ, values[0]))
    return plain(Atom(attribute, Operator.IN, tuple(values)))


def _is_network(text: str) -> bool:
    try:
        ipaddress.ip_network(text, strict=False)
    except ValueError:
        return False
    return True
