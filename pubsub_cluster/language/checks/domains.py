"""Checks the attributes of a computed predicate against the schema.

Arithmetic on an attribute that is declared as text could never match, and neither could an attribute that a
closed schema lacks. Such a rule is refused when it is compiled, so that its author learns of the mistake.
"""

from dataclasses import replace
from typing import assert_never

from pubsub_cluster.base.errors import DomainError
from pubsub_cluster.language.expression import (
    Comparison,
    Computed,
    Is,
    Quantified,
    Reading,
    Reference,
    Spatial,
    full_name,
    paths_of,
    point_references,
    references,
)
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema

_NUMERIC = frozenset({DomainKind.INTEGER, DomainKind.FLOAT, DomainKind.TIMESTAMP})


def check_domains(node: Computed, schema: Schema, scope: str | None) -> None:
    """Raise `DomainError` for an attribute that a closed schema lacks, or whose domain does not suit."""
    if schema.closed:
        for path in paths_of(node):
            if not schema.has_members(name := full_name(path, scope)):
                schema.resolve(name)
    allowed, read = _NUMERIC, []
    if isinstance(node, Spatial):
        read = point_references(node)
    elif isinstance(node, Comparison):
        read = list(references(node.left, node.right))
        if read == [node.left, node.right] and not any(each.as_number for each in read):
            allowed |= {DomainKind.STRING, DomainKind.BOOLEAN}
    elif not isinstance(node, Quantified | Is):
        assert_never(node)
    for reference in read:
        declared = schema.get(full_name(reference.path, scope))
        if reference.as_number:
            check_number_source(declared)
        elif declared is not None and declared.domain not in allowed:
            raise _no_number(declared)


def check_number_source(declared: Attribute | None) -> None:
    """Raise `DomainError` unless ``NUMBER`` can read an attribute."""
    if declared is not None and declared.domain not in _NUMERIC | {DomainKind.STRING}:
        raise _no_number(declared)


def _no_number(declared: Attribute) -> DomainError:
    return DomainError(
        f"a number is needed, and attribute {declared.name!r} has domain {declared.domain}",
        remedy="NUMBER(name) reads a number from a string.",
        attribute=declared.name,
        domain=str(declared.domain),
    )


def with_declared_strings[Node: Computed](node: Node, schema: Schema, scope: str | None) -> Node:
    """Return a predicate that needs no schema: a declared string is compared as it is."""
    if not isinstance(node, Comparison):
        return node
    bare = [one for one in (node.left, node.right) if isinstance(one, Reference) and not one.as_number]
    is_plain = schema.has_string(*[full_name(one.path, scope) for one in bare])
    return replace(node, reading=Reading.PLAIN) if is_plain else node
