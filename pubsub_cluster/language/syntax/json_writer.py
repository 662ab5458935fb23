"""Writes an expression in the JSON form, which `json_form` describes.

A tree that was built in Python is sent and stored in this form. Members that have their default value are
left out, which keeps the result short.
"""

import math
from typing import Any, assert_never

from pubsub_cluster.language.expression import (
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Constant,
    Expression,
    Inside,
    Is,
    Not,
    Path,
    Quantified,
    Reading,
    Reference,
    Spatial,
    Term,
    point_references,
)
from pubsub_cluster.language.syntax.geojson import to_geojson


def expression_to_json(expression: Expression) -> dict[str, Any]:
    """Return the JSON form; members that have their default are left out."""
    if isinstance(expression, Atom):
        return _atom_to_json(expression)
    if isinstance(expression, Computed):
        return _computed_to_json(expression)
    if isinstance(expression, Not):
        return {"not": expression_to_json(expression.child)}
    connective = "and" if isinstance(expression, And) else "or"
    return {connective: [expression_to_json(child) for child in expression.children]}


def _computed_to_json(node: Computed) -> dict[str, Any]:
    if isinstance(node, Is):
        return {"attr": _path_to_json(node.path), "op": node.presence.value}
    if isinstance(node, Comparison):
        return {
            "op": node.operator.value,
            "left": _term_to_json(node.left),
            "right": _term_to_json(node.right),
        } | ({"reading": node.reading.value} if node.reading else {})
    if isinstance(node, Spatial):
        paths = [
            _term_to_json(one) if one.as_number else _path_to_json(one.path) for one in point_references(node)
        ]
        point = {"point": paths} if len(paths) == 2 else {"attr": paths[0]}
        if isinstance(node, Inside):
            return {**point, "op": "inside", "area": to_geojson(node.area)}
        return {**point, "op": "within", "meters": node.meters, "lat": node.latitude, "lon": node.longitude}
    if not isinstance(node, Quantified):
        assert_never(node)
    where = expression_to_json(node.condition)
    return {"attr": _path_to_json(node.path), "op": "all" if node.every else "any", "where": where}


def _term_to_json(term: Term) -> Any:
    if isinstance(term, Reference):
        return {"$number" if term.as_number else "$attr": _path_to_json(term.path)}
    if isinstance(term, Arithmetic):
        return {term.operator: [_term_to_json(term.left), _term_to_json(term.right)]}
    return _constant_to_json(term)


def _path_to_json(path: Path) -> Any:
    return path[0] if len(path) == 1 else list(path)


def _atom_to_json(atom: Atom) -> dict[str, Any]:
    obj: dict[str, Any] = {"any": True} if atom.attribute is None else {"attr": atom.attribute}
    obj["op"] = str(atom.operator)
    value = atom.value
    if atom.other is not None:
        obj["value"] = {"$attr": atom.other}
    elif isinstance(value, tuple):
        obj["value"] = list(map(_constant_to_json, value))
    elif value is not None:
        obj["value"] = _constant_to_json(value)
    if obj["op"] == "between":
        obj.update(lo=_constant_to_json(atom.lo), hi=_constant_to_json(atom.hi))
    if atom.lo_open or atom.hi_open or atom.ignore_case or atom.ignore_accents:
        flags = "lo_open", "hi_open", "ignore_case", "ignore_accents"
        obj.update({flag: True for flag in flags if getattr(atom, flag)})
    if atom.reading is Reading.NUMBER:
        obj["attr"] = {"$number": atom.attribute}
    elif atom.reading is not None:
        obj["reading"] = atom.reading.value
    if atom.stemmed is not None:
        obj["stemmed"] = atom.stemmed
    return obj


def _constant_to_json(constant: Constant | None) -> Any:
    if isinstance(constant, float) and math.isinf(constant):
        return {"$float": "Infinity" if constant > 0 else "-Infinity"}
    return constant
