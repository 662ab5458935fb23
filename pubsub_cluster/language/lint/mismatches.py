"""Finds why a predicate misses the values that events really have, for previews and `explain`."""

from __future__ import annotations

import difflib
import unicodedata
from collections.abc import Collection, Mapping
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import shown
from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.language.lint.findings import Finding, cited
from pubsub_cluster.language.lint.rules import MISREAD_EPOCH_US
from pubsub_cluster.language.schema import DomainKind, Schema

KIND_NAMES = {bool: "boolean", int: "number", float: "number", str: "string"}
_COMPARED_MAX = 64  # constants, and values, in the search for near misses
_FLOAT32_ERROR = 2.0**-24


def nearest_name(name: str, names: Collection[str]) -> str | None:
    """Return the name that was probably meant: the same in another case or object, or a similar one."""
    known, lower = {each.lower(): each for each in names}, name.lower()
    nested = [each for each in known if each.endswith(f".{lower}") or lower.endswith(f".{each}")]
    near = [lower] if lower in known else nested or difflib.get_close_matches(lower, known, 1, 0.75)
    return known[min(near, key=len)] if near else None


def missing_finding(name: str, names: Collection[str]) -> Finding | None:
    """Suggest what was meant by an attribute that is not among `names`."""
    if (member := next((each for each in names if each.startswith(f"{name}.")), None)) is not None:
        return Finding(
            "object_attribute",
            f"{cited(name)} is an object, and only members such as {cited(member)} have values. "
            "Use IS PRESENT to test for the object.",
        )
    if (near := nearest_name(name, names)) is not None:
        return Finding("unknown_attribute", f"{cited(name)} was not seen. Did you mean {cited(near)}?")
    return None


def constants_of(atom: Atom) -> tuple[Any, ...]:
    """Return the constants of a predicate."""
    if isinstance(atom.value, tuple):
        return atom.value
    return tuple(each for each in (atom.value, atom.lo, atom.hi) if each is not None)


def value_finding(atom: Atom, seen: Mapping[str, Collection[Any]], schema: Schema) -> Finding | None:
    """Compare a predicate with the canonical values seen for its attribute."""
    name = cited(atom.attribute)
    values = seen.get(atom.attribute or "", ())
    constants = constants_of(atom) if atom.other is None else seen.get(atom.other, ())
    if not values or not constants:
        return None
    declared = schema.get(atom.attribute or "")
    if declared is not None and (declared.values or declared.domain is DomainKind.TIMESTAMP):
        if not declared.values and declared.unit is None and all(one in MISREAD_EPOCH_US for one in values):
            advice = 'its numbers count microseconds. Declare its unit, "s" or "ms", in the schema.'
            return Finding("timestamp_unit", f"{name} is in 1970: {advice}")
        return None
    if kinds_of(values).isdisjoint(kinds_of(constants)):
        value, constant = _described(next(iter(values))), _described(next(iter(constants)))
        return Finding(
            "type_mismatch", f"{name} holds {value} but is compared with {constant}; types are not converted."
        )
    if atom.operator is Operator.IN_NETWORK and ":" not in str(atom.value):
        if any(type(one) is str and one.lower().startswith("::ffff:") for one in values):
            advice = (
                'which no IPv4 network contains. Also test the mapped network, like "::ffff:10.0.0.0/104".'
            )
            return Finding("mapped_address", f"{name} holds an IPv4-mapped IPv6 address, {advice}")
    elif atom.operator in (Operator.EQ, Operator.IN) and atom.other is None:
        for constant in islice(constants, _COMPARED_MAX):
            for value in islice(values, _COMPARED_MAX):
                if (cause := _difference(value, constant, atom.ignore_case)) and value not in constants:
                    return Finding(
                        "near_miss", f"{name} holds {_described(value)}, which differs only by {cause}"
                    )
    return None


def kinds_of(values: Collection[Any]) -> frozenset[str]:
    """Return the kinds among some values."""
    return frozenset([KIND_NAMES[type(value)] for value in values])


def _difference(value: Any, constant: Any, ignore_case: bool) -> str | None:
    if type(value) is type(constant) is float and abs(value - constant) < abs(constant) * _FLOAT32_ERROR:
        return "rounding, as in a 32-bit float. Use BETWEEN."
    if type(value) is not str or type(constant) is not str:
        return None
    if unicodedata.normalize("NFC", value) == unicodedata.normalize("NFC", constant):
        return "Unicode normalisation. Normalise events and subscriptions to NFC."
    if value.strip() == constant.strip():
        return "surrounding spaces."
    return "case. Add IGNORE CASE." if not ignore_case and value.lower() == constant.lower() else None


def _described(value: Any) -> str:
    text = cited(value, '"') if type(value) is str else shown(value)
    return f"the {KIND_NAMES[type(value)]} {text}"
