"""Normalises log events for Sigma expressions.

Any faster reader must give the same guarantees:

1. Nested objects are flattened with a dot, arrays become several values; null and empty lists are left out.
2. Every value is there as its text: a text itself, an integer in decimal (of any size), a boolean as ``true``
   or ``false``. A float is two values: itself, and its text as Python prints it.
3. A missing field that has an alias is added with the values of the field that it names, if the event has
   that one and meets the condition. Aliases are looked up in the event as it came, never in one another.
4. One value is a scalar, several are a list; the order of fields is the event's, aliases last.
5. An object that rules may test as a whole also has its compact JSON as a value.

`with_sigma_names` comes before all of this.
"""

import json
import math
import re
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from itertools import product
from operator import itemgetter
from typing import Any, TypeAlias

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.documents import repair_text
from pubsub_cluster.language.values import fold, is_null
from pubsub_cluster.readers.logs.exports import MARKERS, unwrapped
from pubsub_cluster.sigma_rules.logsources import Alias, Where, default_logsources
from pubsub_cluster.sigma_rules.modifiers import partial_references

type NormalEvent = dict[str, "str | float | list[str | float]"]

OBJECT_TEXTS_BYTES_MAX = DEFAULT_LIMITS.batch_size_bytes_max // 4
"""Of one event, if every object gets its text. Each level repeats all below it, and the event must still fit
into a batch, so outer objects come first, and one that exceeds the rest gets no text."""

type _Objects = list[tuple[int, str, Any]]  # with their depth and name
_Values: TypeAlias = dict[str, list["str | float"]]
_WORD_START = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")
_WORDS_MAX = 6
_FIELD_SETS_MAX = 1_024


class Normaliser:
    """Normalises events.

    Parameters
    ----------
    aliases : sequence of Alias, optional
        None: those of the package's table (`logsources.default_logsources`).
    fields : collection of str, optional
        The fields that the rules read: aliases of other fields are not added. None adds them all.
    objects : collection of str or None
        The fields that get their JSON text as a value if they hold an object. None is all, for publishers,
        who do not know a cluster's rules.
    """

    def __init__(
        self,
        aliases: Iterable[Alias] | None = None,
        fields: Collection[str] | None = None,
        objects: Collection[str] | None = (),
    ) -> None:
        found = default_logsources().aliases if aliases is None else aliases
        self.aliases = tuple(alias for alias in found if fields is None or alias.name in fields)
        if objects is not None:
            objects = {*objects, *(each.source for each in self.aliases if each.name in objects)}
        self.objects = objects
        self._candidates = lru_cache(_FIELD_SETS_MAX)(self._aliases_for)
        self.references = partial_references(fields or ())

    def aliases_of(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields that aliases add to a flat event whose values are texts or normalised lists."""
        given = {}
        for alias in self._candidates(tuple(values)):
            if not alias.where or _meets(values, alias.where):
                given[alias.name] = values[alias.source]
        return given

    def _aliases_for(self, names: tuple[str, ...]) -> list[Alias]:
        """Return the aliases that may apply to an event with these fields, the preferred ones last."""
        present = set(names)
        return [
            alias
            for alias in reversed(self.aliases)
            if alias.source in present
            and alias.name not in present
            and all(name in present or False in wanted for name, wanted in alias.where.items())
        ]

    def normalise(self, event: Mapping[str, Any]) -> NormalEvent:
        """Return the normalised form of one event.

        Parameters
        ----------
        event : dict
            As a JSON decoder gives it.

        Raises
        ------
        EventError
            A key is no text, the nesting is too deep, or a value is of a type that JSON does not have.
        """
        values: _Values = {}
        whole: _Objects = []
        for name, value in event.items():
            if type(value) is str:
                values.setdefault(name, []).append(value)
            elif value is not None:
                _flatten(values, name, value, self.objects, whole)
        if whole:
            _add_texts(values, whole, OBJECT_TEXTS_BYTES_MAX if self.objects is None else math.inf)
        values.update(self.aliases_of(values))
        for test in self.references:
            if test.holds(values.get(test.field, ()), values.get(test.other, ())):
                values[test.name] = [""]
        return {name: found[0] if len(found) == 1 else found for name, found in values.items()}


def normalise(event: Mapping[str, Any]) -> NormalEvent:
    """Return an event normalised for any rules, by the package's own table; see `Normaliser`."""
    return Normaliser(objects=None).normalise(with_sigma_names(dict(event)))


def with_sigma_names(event: dict[str, Any]) -> dict[str, Any]:
    """Unwrap an exported event and add its field names without spaces; return any other event itself."""
    event = unwrapped(event)
    joined = {name.replace(" ", ""): event[name] for name in event if type(name) is str and " " in name}
    return joined | event if joined else event


def foreign_names(fields: Iterable[str]) -> list[str]:
    """Return the field names that show that `with_sigma_names` matters to rules that read `fields`."""
    names = list(MARKERS)
    for field in fields:
        if field.isalnum():
            first, *rest = _WORD_START.split(field, _WORDS_MAX - 1)
            names += [first + "".join(words) for words in product(*((word, f" {word}") for word in rest))][1:]
    return names


def value_texts(value: Any) -> list[str | float]:
    """Return what a normalised event has for one scalar: its text, and a float beside it.

    Raises
    ------
    EventError
        Not a JSON scalar.
    """
    kind = type(value)
    if kind is str:
        return [value]
    if kind is bool:
        return ["true" if value else "false"]
    if kind is int:
        return [str(value)]
    if kind is float:
        return [value, str(value)]
    raise EventError(
        "a value is not a valid JSON scalar", seen=repr(value), limit="null, strings, numbers, booleans"
    )


def _flatten(
    values: _Values, name: str, value: Any, objects: Collection[str] | None, whole: _Objects
) -> None:
    """Flatten a non-string field into `values`, and add the wanted `objects` in it to `whole`."""
    pending: list[tuple[tuple[str, ...], Any, int]] = [((name,), value, 0)]
    while pending:
        path, node, depth = pending.pop()
        if is_null(node):
            continue
        if isinstance(node, dict):
            if (full_name := _joined(path)) and (objects is None or full_name in objects):
                whole.append((depth, full_name, node))
            inner = [((*path, key), child, depth + 1) for key, child in node.items()]
        elif isinstance(node, list | tuple):
            inner = [(path, child, depth + 1) for child in node]
        else:
            values.setdefault(_joined(path), []).extend(value_texts(node))
            continue
        if depth >= DEFAULT_LIMITS.nesting_depth_max:
            raise EventError("the event is nested too deeply", limit=DEFAULT_LIMITS.nesting_depth_max)
        pending.extend(reversed(inner))


def _add_texts(values: _Values, whole: _Objects, room_bytes: float) -> None:
    """Add the compact JSON of objects to `values`."""
    for _, name, node in sorted(whole, key=itemgetter(0)):
        try:
            text = msgspec.json.encode(node)
        except UnicodeEncodeError:
            text = repair_text(json.dumps(node, ensure_ascii=False, separators=(",", ":"))).encode()
        if len(text) > room_bytes:
            continue
        room_bytes -= len(text)
        # In overlapping pieces, because a string beyond the limit would hide the event from all rules.
        size = DEFAULT_LIMITS.string_size_bytes_max
        for start in range(0, max(len(text) - size // 2, 1), size // 2):
            values.setdefault(name, []).append(text[start : start + size].decode(errors="ignore"))


def _joined(path: tuple[Any, ...]) -> str:
    if not all(isinstance(name, str) for name in path):
        raise EventError("a key in the event is not a string", seen=repr(path))
    return ".".join(path)


def _meets(values: Mapping[str, Any], where: Where) -> bool:
    """Whether an event's values meet a table's condition, as `logsources.where_tests` says it."""
    for name, wanted in where.items():
        if name not in values:
            if not any(each is False for each in wanted):
                return False
            continue
        found = [values[name]] if type(values[name]) is str else values[name]
        texts = {fold(value) for value in found if isinstance(value, str)}
        if not any(
            each if type(each) is bool else fold(str(each)) in texts or each in found for each in wanted
        ):
            return False
    return True
