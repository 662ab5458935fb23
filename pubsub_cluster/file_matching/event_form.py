"""Brings decoded events into the form that the rules expect.

Fields are renamed as the user asked. For Sigma rules, an event is also unwrapped from its export, flattened
and normalised. ``match``, ``explain`` and ``publish --sigma`` share this code, so that all three see the same
event.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.file_matching.projection import (
    roots_of,
)
from pubsub_cluster.language.cells import Row
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.reference.naive import Values
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.readers.blocks import parse_line
from pubsub_cluster.sigma_rules.events import Normaliser, foreign_names, with_sigma_names

if TYPE_CHECKING:
    pass

_OBJECT_START = re.compile(rb'"\s*+:[\s[]*+\{')
_NESTED = frozenset({dict, list})

Event = dict[str, Any]


class EventForm:
    """Flattens, renames and normalises decoded events for matching.

    Parameters
    ----------
    normaliser : Normaliser, optional
        Of Sigma rules; without one an event is what a publisher would send.
    renamed : mapping of str to str, optional
        Attributes to rename, where the event has no attribute of the new name.
        ``a.*`` to ``*`` strips a prefix.
    limits : Limits
    schema : Schema
        Of the cluster that would take the events.

    Attributes
    ----------
    renamed : dict of str to str
    unused : set of str
        The old names that no event has had so far.
    """

    def __init__(
        self,
        normaliser: Normaliser | None = None,
        renamed: Mapping[str, str] | None = None,
        limits: Limits = DEFAULT_LIMITS,
        schema: Schema = EMPTY_SCHEMA,
    ) -> None:
        self._normaliser = normaliser
        self.renamed = dict(renamed or {})
        self.schema = schema
        self.is_sigma = normaliser is not None
        self.unused = set(self.renamed)
        self._prefixes = {
            old[:-1]: new[:-1] for old, new in self.renamed.items() if old.endswith("*") and new.endswith("*")
        }
        self._reader = EventReader(schema, limits)
        self._flattener = EventReader(limits=limits)
        self._parents = {root for pair in self.renamed.items() for name in pair for root in roots_of(name)}
        objects = set((normaliser and normaliser.objects) or ())
        objects.update([old for old, new in self.renamed.items() if new in objects])
        for old, new in self._prefixes.items():
            objects.update([old + name.removeprefix(new) for name in objects if name.startswith(new)])
        has_all = normaliser is not None and normaliser.objects is None
        self._plain = Normaliser(aliases=(), objects=None if has_all else objects)
        self._object_keys = {name.rpartition(".")[2].encode() for name in objects}

    @property
    def takes_tables(self) -> bool:
        """Whether events are matched as they are, so that columns need not become rows."""
        return self._normaliser is None and not self.renamed

    def sources(self) -> dict[str, tuple[str, ...]]:
        """Return the attributes that an aliased one depends on, by the name of the latter."""
        found: dict[str, tuple[str, ...]] = {}
        for alias in self._normaliser.aliases if self._normaliser is not None else ():
            found[alias.name] = (*found.get(alias.name, ()), alias.source, *alias.where)
        for test in self._normaliser.references if self._normaliser is not None else ():
            found[test.name] = (
                test.field,
                test.other,
                *found.get(test.field, ()),
                *found.get(test.other, ()),
            )
        return found

    def special_names(self, fields: Sequence[str]) -> list[str]:
        """Return the attributes whose presence means that `fields` cannot be read from the raw line."""
        names = list(self.renamed)
        for old, new in self._prefixes.items():
            names += [old + name.removeprefix(new) for name in fields if name.startswith(new)]
        return names if self._normaliser is None else names + foreign_names(fields)

    def may_have_object(self, line: bytes) -> bool:
        """Return whether a line may hold an object whose text a rule reads; raw projections lack it."""
        for found in _OBJECT_START.finditer(line) if self._object_keys else ():
            key = line[line.rfind(b'"', 0, found.start()) + 1 : found.start()]
            if key.rpartition(b".")[2] in self._object_keys:
                return True
        return False

    def unwrapped(self, event: Event) -> Event:
        """Return a new event if this one is an export that Sigma rules cannot read as it is."""
        return event if self._normaliser is None else with_sigma_names(event)

    def flat(self, line: bytes) -> Event | None:
        """Return the event of a line, renamed; None for a blank line.

        It is flat for Sigma rules. Other rules may need its nulls, objects and arrays, which are kept.

        Raises
        ------
        EventError
            The line is no event.
        """
        event = parse_line(line)
        if isinstance(event, Row):
            event = dict(event) if self.is_sigma else event.with_readings()
        if event is None or self.takes_tables:
            return event
        if self.is_sigma:
            return self.flattened(self.unwrapped(event))
        try:
            return renamed_event(event, self._parents, self._mapped)
        except RecursionError:
            raise EventError("the event is nested too deeply") from None

    def flattened(self, event: Event) -> Event:
        """Return an event flat and renamed.

        Raises
        ------
        EventError
            It exceeds a limit.
        """
        if any(map(_is_deep, event.values())):
            event = self._without_objects(event)
        return self._mapped(event)

    def _mapped(self, event: Event) -> Event:
        for old, new in self.renamed.items():
            self._rename(event, old, new, old)
        for old, new in self._prefixes.items():
            for name in [name for name in event if name.startswith(old)]:
                self._rename(event, name, new + name.removeprefix(old), f"{old}*")
        return event

    def seen(self, event: Event) -> Event:
        """Return a flat event, or a part of one, as rules see it."""
        if self._normaliser is None:
            return event
        if self._normaliser.references:
            return dict(self._normaliser.normalise(event))
        found: Event = {}
        for name, value in event.items():
            if type(value) is str:
                found[name] = value
            elif type(value) is int:
                found[name] = str(value)
            elif value is not None:
                return dict(self._normaliser.normalise(event))
        found.update(self._normaliser.aliases_of(found))
        return found

    def values(self, event: Mapping[str, Any]) -> Values:
        """Return the canonical values of a flat event, or of a part of one."""
        return self._reader.flatten(self.seen(dict(event)))

    def _rename(self, event: Event, old: str, new: str, mapping: str) -> None:
        if event.get(old) is not None or (old in event and not self.is_sigma):
            self.unused.discard(mapping)
            if event.get(new) is None:
                event[new] = event.pop(old)

    def _without_objects(self, event: Event) -> Event:
        if self._normaliser is not None:
            return self._plain.normalise(event)
        flat = self._flattener.flatten(event)
        return {name: found[0] if len(found) == 1 else list(found) for name, found in flat.items()}


def _is_deep(value: Any) -> bool:
    """Return whether a value is an object or a list with nested containers."""
    kind = type(value)
    return kind is dict or (kind is list and not _NESTED.isdisjoint(map(type, value)))


def renamed_event(event: Event, parents: Container[str], rename: Callable[[Event], Event]) -> Event:
    """Rename the attributes of a nested event, and keep its objects and arrays.

    `rename` takes a flat event, and `parents` names the containers to look into. A value stays in the
    innermost object that its new name is under, and so in its array element.
    """
    leaves = list(_leaves(event, parents))
    values = {name: name for name, value in leaves if value is not None}
    nulls = {name: name for name, _ in leaves if name not in values}  # a renamed value replaces these
    moves = {old: new for new, old in (rename(nulls) | rename(values)).items() if old != new}
    return _moved(event, "", parents, moves, []) if moves else event


def _leaves(event: Event, parents: Container[str]) -> Iterator[tuple[str, Any]]:
    members = list(event.items())
    for name, value in members:
        if name in parents and isinstance(value, dict):
            members += [(f"{name}.{key}", inner) for key, inner in value.items()]
        elif name in parents and isinstance(value, list):
            members += [(name, inner) for inner in value]
        else:
            yield name, value


def _moved(
    node: Any, prefix: str, parents: Container[str], moves: Mapping[str, str], leaving: list[tuple[str, Any]]
) -> Any:
    """Return a container after the moves, and add the values that belong outside it to `leaving`."""
    if isinstance(node, list):
        return [_moved(each, prefix, parents, moves, leaving) for each in node]
    if not isinstance(node, dict):
        return node
    kept: Event = {}
    moving: list[tuple[str, Any]] = []
    for key, value in node.items():
        name = prefix + key
        if name in moves and not (name in parents and isinstance(value, dict)):
            moving.append((moves[name], value))
        else:
            kept[key] = _moved(value, f"{name}.", parents, moves, moving) if name in parents else value
    arrived: dict[str, list[Any]] = {}
    for name, value in moving:
        if name.startswith(prefix):
            arrived.setdefault(name.removeprefix(prefix), []).append(value)
        else:
            leaving.append((name, value))
    for key, values in arrived.items():
        if kept.get(key) not in (None, {}):
            values.insert(0, kept[key])
        kept[key] = values[0] if len(values) == 1 else values
    return kept
