"""Keeps the text of unquoted values, which YAML 1.1 would change: ``0x100`` to 256, and ``NO`` to false."""

from typing import Any

import yaml
from sigma.rule.base import SigmaYAMLLoader

_SECTIONS = ("detection", "filter")
_TYPED_TAGS = {f"tag:yaml.org,2002:{name}" for name in ("bool", "int", "float", "timestamp")}


class Unquoted(str):
    """A value as it was written. `meaning` is the number or Boolean that YAML reads in it, or the text."""

    meaning: Any


class RuleLoader(SigmaYAMLLoader):
    """Reads the numbers, Booleans and dates among the values of a detection or filter as `Unquoted`."""

    def construct_document(self, node: Any) -> Any:
        """Return the next document."""
        members = node.value if isinstance(node, yaml.MappingNode) else ()
        pending, seen = [value for key, value in members if key.value in _SECTIONS], set()
        while pending:
            if (one := pending.pop()) in seen:  # through an alias
                continue
            seen.add(one)
            if isinstance(one, yaml.MappingNode):
                pending += [value for _, value in one.value]
            elif isinstance(one, yaml.SequenceNode):
                pending += one.value
            elif one.tag in _TYPED_TAGS:
                value = Unquoted(one.value)
                value.meaning = one.value if one.tag.endswith("timestamp") else self.construct_object(one)
                self.constructed_objects[one] = value
        return super().construct_document(node)
