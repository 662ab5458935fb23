"""Numbers the strings of an event, and knows where each is.

An event may have a million of them, so they are kept in columns, and all work is announced to the deadline.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.documents import repair_key
from pubsub_cluster.language.event_tree import DocumentValues, Node, tree_of_document
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.expression import Path
from pubsub_cluster.language.places.offsets import READING_STEP
from pubsub_cluster.language.places.text import Text
from pubsub_cluster.language.values import Value

TEXTS_KEPT_MAX = 4_096
"""Each has its words, which take a kilobyte even for a short one. Further texts are read for each term."""
# What cannot be interrupted: flattening, and making the tree. A key's cost grows with its full name.
_ITEM_S, _CONTAINER_S, _NAME_CHARACTER_S, _TREE_OBJECT_S = 1.3e-6, 2e-6, 2e-8, 5e-6
_ITEMS_PER_STEP = 1_024
_CONTAINERS = (dict, list, tuple)

_Place: TypeAlias = "tuple[_Place, str | int] | None"
"""Of an object or a list: that of its parent, and its key or position there."""


class EventStrings:
    """The strings of an event in its order. Later changes of the event have no effect.

    Raises
    ------
    EventError
        The event is not valid.

    Attributes
    ----------
    values, numbers : DocumentValues
        The flattened event, and one whose tree has each string's number, or a negative one for other values.
    attributes, canonical : list
        By number.
    by_attribute : dict
        The numbers of an attribute's strings; None has all.
    """

    def __init__(self, event: Any, reader: EventReader) -> None:
        if isinstance(event, dict):
            _announce_flattening(event, reader.limits.nesting_depth_max)
        self._reader = reader
        self.values, self.numbers = DocumentValues(reader.flatten(event)), DocumentValues()
        self.attributes: list[str] = []
        self.canonical: list[Value] = []
        self._written: list[str] = []
        self._parents: list[_Place] = []
        self._steps: list[str | int] = []
        self._others: list[Any] = []
        self._texts: dict[str, Text] = {}
        self._numbers_of: dict[str, list[int]] = {}
        self._tree_s = 0.0
        numbered = self._numbered(event, None, None)
        self.by_attribute: dict[str | None, list[int] | range] = {None: range(len(self.canonical))}
        self.by_attribute.update(self._numbers_of.items())
        # These refer to no `self`, because a cycle would keep a large event until the next collection.
        value_of = partial(_value_of, reader, self.canonical, self._others)
        self.values.build_tree = partial(_tree, numbered, value_of, self._tree_s)
        self.numbers.build_tree = partial(_tree, numbered, lambda _, number: number, self._tree_s)

    def _numbered(self, container: Any, name: str | None, place: _Place) -> Any:
        """Return a copy of an object or a list with numbers for its values."""
        check_deadline(READING_STEP)
        is_object, copy = isinstance(container, dict), list[Any]()
        own, self._tree_s = name or "", self._tree_s + _ITEM_S * len(container)
        for step, value in container.items() if is_object else enumerate(container):
            if not (len(copy) + 1) % _ITEMS_PER_STEP:
                check_deadline(READING_STEP)
            if is_object:
                own = repair_key(step) if name is None else f"{name}.{repair_key(step)}"
                self._tree_s += _TREE_OBJECT_S * str(step).count(".")
            if isinstance(value, str):
                copy.append(number := len(self.canonical))
                canonical = self._reader.scalar(own, value)
                self.canonical.append(canonical)
                self._written.append(canonical if isinstance(canonical, str) else value)
                self.attributes.append(own)
                self._parents.append(place)
                self._steps.append(step)
                self._numbers_of.setdefault(own, []).append(number)
            elif isinstance(value, _CONTAINERS):
                copy.append(self._numbered(value, own, (place, step)))
            elif value is None:
                copy.append(None)
            else:
                copy.append(~len(self._others))
                self._others.append(value)
        return dict(zip(container, copy, strict=True)) if is_object else copy

    def text(self, number: int) -> Text:
        """Return a string for the finders. Equal ones are read once."""
        if (text := self._texts.get(written := self._written[number])) is None:
            text = Text(written)
            if len(self._texts) < TEXTS_KEPT_MAX:
                self._texts[written] = text
        return text

    def path(self, number: int) -> Path:
        """Return the keys and list positions that lead to a string."""
        steps, place = [self._steps[number]], self._parents[number]
        while place is not None:
            place, step = place
            steps.append(step)
        return tuple(reversed(steps))


def _announce_flattening(event: dict[Any, Any], depth_max: int) -> None:
    """Estimate its time from an event that may be invalid, up to where flattening would refuse it."""
    worst_s = 0.0

    def add(container: Any, name_length: int, depth: int) -> bool:
        nonlocal worst_s
        is_object = isinstance(container, dict)
        worst_s += _CONTAINER_S + len(container) * (_ITEM_S + is_object * _NAME_CHARACTER_S * name_length)
        check_deadline(READING_STEP, worst_s)
        for key, value in container.items() if is_object else enumerate(container):
            if isinstance(value, _CONTAINERS):
                length = name_length + (len(key) + 1 if isinstance(key, str) else 0)
                if depth > depth_max or not add(value, length, depth + 1):
                    return False
        return True

    add(event, 0, 1)


def _value_of(reader: EventReader, strings: list[Value], others: list[Any], name: str, number: int) -> Value:
    return strings[number] if number >= 0 else reader.scalar(name, others[~number])


def _tree(numbered: Any, value_of: Callable[[str, Any], Value], worst_s: float) -> Node:
    check_deadline(READING_STEP, worst_s)
    return tree_of_document(numbered, value_of)
