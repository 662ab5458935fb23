"""Validates one event and flattens it to canonical values by attribute name.

Nested keys are joined with dots, arrays become multiple values, and nulls, NaN and empty lists are missing.
Paths that join to the same name form one multi-valued attribute. A value that is not JSON, exceeds a limit or
is outside its domain raises `EventError`; nothing is coerced or truncated.
"""

from collections.abc import Iterator
from datetime import date, time, timedelta
from itertools import repeat
from typing import Any, NoReturn, TypeAlias

from msgspec.msgpack import Ext

from pubsub_cluster.base.errors import DomainError, EventError, LimitError, PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.cells import Cell, Row, unpack
from pubsub_cluster.language.documents import repair_key, repair_text
from pubsub_cluster.language.event_tree import DocumentValues, tree_of_document
from pubsub_cluster.language.names import check_name, utf8_size_bytes
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.timestamps import iso_text
from pubsub_cluster.language.values import Value, base_value, is_null, is_wide

FlatEvent: TypeAlias = dict[str, tuple[Value, ...]]

# Size of each reader's cache of validated names.
_KNOWN_NAMES_MAX = 65_536
_READERS_MAX = 16
_CONTAINERS = (dict, list, tuple)
# Size of each reader's cache of spelling suggestions.
_SUGGESTIONS_MAX = 256

# Domains whose canonical value is the value itself when it has exactly this type.
_UNCHANGED_TYPE: dict[DomainKind, type] = {
    DomainKind.INTEGER: int,
    DomainKind.FLOAT: float,
    DomainKind.STRING: str,
    DomainKind.BOOLEAN: bool,
    DomainKind.TIMESTAMP: int,
}


class EventReader:
    """Flattens events for one schema and set of limits, caching validated names."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self.schema = schema
        self.limits = limits
        self._values_max = limits.values_per_event_max
        self._known_names: set[str] = set()
        self._declared = {
            each.name: (each, None if each.is_scaled else _UNCHANGED_TYPE.get(each.domain))
            for each in schema.attributes
        }
        self._numbers = {each.name: _numbers_of_values(each) for each in schema.attributes if each.values}
        self._suggestions: dict[str, str | None] = {}

    def flatten(self, event: Any) -> FlatEvent:
        """Return the values of `event` by attribute; see `flatten_event`."""
        if not isinstance(event, dict):
            raise EventError("the event is not an object", seen=type(event).__name__, limit="a JSON object")
        if type(event) is Row:
            event = event.with_readings()
        unpacked = {}
        if Ext in map(type, event.values()):
            unpacked = {name: unpack(value) for name, value in event.items() if type(value) is Ext}
            event = event | {name: shown for name, (shown, _) in unpacked.items()}
        found: dict[str, list[Value]] = {}
        # One iterator over (name, value) for each open object or array.
        stack = [self._members("", event)]
        while stack:
            for name, value in stack[-1]:
                if isinstance(value, _CONTAINERS):
                    if len(stack) > self.limits.nesting_depth_max:
                        _refuse_depth(self.limits)
                    is_object = isinstance(value, dict)
                    stack.append(self._members(f"{name}.", value) if is_object else zip(repeat(name), value))
                    break
                if not is_null(value):
                    if name not in self._known_names:
                        self.check_name(name)
                    found.setdefault(name, []).append(self.scalar(name, value))
            else:
                stack.pop()
        value_count = sum(map(len, found.values()))
        if value_count > self._values_max:
            refuse_count(value_count, self.limits)
        if value_count > len(found):
            for name, values in found.items():
                if len(values) > 1 and name in self._declared and self._declared[name][0].unique:
                    refuse_several(name, len(values))
        flat = DocumentValues(zip(found, map(tuple, found.values()), strict=True))
        for name, (_, readings) in unpacked.items():
            # A declared attribute has a type, and so only one reading.
            if len(flat.get(name, ())) == 1 and name not in self._declared:
                cell = Cell(self.scalar(name, one) for one in readings if one is not None)
                flat[name] = event[name] = cell
        flat.build_tree = lambda: tree_of_document(event, self.scalar)
        if self.schema.types is not None:
            self.schema.types.check_event(flat)
        return flat

    def _members(self, prefix: str, members: Any) -> Iterator[tuple[str, Any]]:
        """Check the keys of an object; return its values with their full names."""
        if not self._known_names.issuperset(members):
            members = {repair_key(key): value for key, value in members.items()}
            for key in members:
                self.check_name(key)
        return zip(map(prefix.__add__, members), members.values(), strict=True)

    def scalar(self, name: str, value: Any) -> Value:
        """Return the canonical form of one value that is not null, or raise `EventError`."""
        if type(value) is str:
            if not value.isascii() or len(value) > self.limits.string_size_bytes_max:
                value = repair_text(value)
                self.check_text(name, value)
        elif isinstance(value, date) and value == value:  # pandas.NaT is a datetime
            value = iso_text(value)
        elif type(value) is not int:
            if type(value) not in (float, bool) and (plain := base_value(value)) is not value:
                return self.scalar(name, plain)
            self.check_scalar(name, value)
        return self._declared_value(name, value)

    def check_name(self, name: Any) -> None:
        """Raise `EventError` unless `name` can name an attribute of an event."""
        try:
            if name != "":
                check_name(name, limits=self.limits, error=EventError)
        except LimitError as found:
            raise as_event_error(found) from None
        if len(self._known_names) < _KNOWN_NAMES_MAX:
            self._known_names.add(name)

    def check_text(self, name: str, text: str) -> None:
        """Raise `EventError` for a text with a lone surrogate or beyond the limit."""
        size_bytes = utf8_size_bytes(text)
        if size_bytes < 0:
            raise EventError(
                f"attribute {name!r} has a string that is not valid Unicode",
                limit="no lone surrogates",
                attribute=name,
            )
        if size_bytes > self.limits.string_size_bytes_max:
            raise EventError(
                f"attribute {name!r} has a string that is too long, in UTF-8 bytes",
                seen=size_bytes,
                limit=self.limits.string_size_bytes_max,
                attribute=name,
                limit_name="string_size_bytes_max",
            )

    def check_scalar(self, name: str, value: Any) -> None:
        """Raise `EventError` unless `value` is a JSON scalar within the limits of its kind (not null)."""
        kind = type(value)
        if kind is str:
            self.check_text(name, value)
        elif kind not in (bool, int, float):
            raise EventError(
                f"attribute {name!r} has a value of an unsupported type",
                seen=kind.__name__,
                limit="null, booleans, numbers, strings, lists and objects",
                remedy=_remedy_of(value),
                attribute=name,
            )

    def _declared_value(self, name: str, value: Value) -> Value:
        """Return the canonical form of a checked scalar, or raise `EventError`."""
        declared = self._declared.get(name)
        if declared is None:
            if self.schema.closed:
                self.refuse_undeclared(name)
            return value
        attribute, unchanged_type = declared
        if type(value) is unchanged_type and not is_wide(value):
            return value
        return self.canonical(attribute, value)

    def unchanged_type(self, name: str) -> type | None:
        """Return the type whose values a declared attribute takes as they are, if there is one."""
        return self._declared[name][1]

    def canonical(self, attribute: Attribute, value: Value) -> Value:
        """Return the canonical form of a checked scalar of a declared attribute, or raise `EventError`."""
        numbers = self._numbers.get(attribute.name)
        if numbers is not None and type(value) is str:
            number = numbers.get(value)
            if number is None:
                # No suggestion here: looking for one takes milliseconds, and a batch has many events.
                raise EventError(
                    f"attribute {attribute.name!r} has domain {attribute.domain}: not a declared value",
                    seen=value,
                    attribute=attribute.name,
                    domain=str(attribute.domain),
                )
            return number
        try:
            return attribute.canonical_value(value)
        except DomainError as found:
            raise as_event_error(found) from None

    def refuse_undeclared(self, name: str) -> NoReturn:
        """Raise the `EventError` of an attribute that a closed schema does not declare."""
        if name not in self._suggestions and len(self._suggestions) < _SUGGESTIONS_MAX:
            self._suggestions[name] = self.schema.suggestion(name)
        near = self._suggestions.get(name)
        raise EventError(
            f"attribute {name!r} is not declared and the schema is closed",
            remedy=f"Did you mean {near!r}?" if near else "Declare it, or open the schema.",
            attribute=name,
        )


def flatten_event(event: Any, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> FlatEvent:
    """Return the canonical values of an event by attribute name.

    Parameters
    ----------
    event : object
        A dictionary with text keys, of JSON values as Python has them. A `date` or `datetime` counts as
        its ISO string.
    schema : Schema
        Values of declared attributes are brought to their canonical form.
    limits : Limits

    Returns
    -------
    dict of str to tuple of Value
        Never an empty tuple: what is missing has no entry.

    Raises
    ------
    EventError
        The event is refused; the caller adds ``event_index``.
    """
    return event_reader(schema, limits).flatten(event)


def event_reader(schema: Schema, limits: Limits) -> EventReader:
    """Return a reader cached by the identity of `schema` and `limits`."""
    key = (id(schema), id(limits))
    reader = _READERS.get(key)
    if reader is None:
        if len(_READERS) >= _READERS_MAX:
            _READERS.clear()
        # The reader keeps both objects alive, so their ids cannot be reused.
        reader = _READERS[key] = EventReader(schema, limits)
    return reader


_READERS: dict[tuple[int, int], EventReader] = {}


def _numbers_of_values(attribute: Attribute) -> dict[str, Value]:
    """Return the canonical numbers of all values of an enumerated or hierarchical attribute."""
    return {path: attribute.canonical_value(path) for path in attribute.texts}


def as_event_error(found: PubSubError, **fields: Any) -> EventError:
    """Convert a domain or limit error to an `EventError`."""
    return EventError(
        found.condition, seen=found.seen, limit=found.limit, remedy=found.remedy, **{**found.fields, **fields}
    )


def refuse_several(name: str, count: int) -> NoReturn:
    """Raise the `EventError` of several values of an attribute that is declared unique."""
    raise EventError(
        f"attribute {name!r} is declared unique and the event has several values",
        seen=count,
        limit=1,
        attribute=name,
    )


def refuse_count(value_count: int, limits: Limits) -> NoReturn:
    """Raise the error of an event with more values than the limit allows."""
    raise EventError(
        "the event has too many entries",
        seen=value_count,
        limit=limits.values_per_event_max,
        remedy="Publish fewer values, or raise `values_per_event_max`.",
        limit_name="values_per_event_max",
    )


def _refuse_depth(limits: Limits) -> NoReturn:
    raise EventError(
        "the event is nested too deeply",
        limit=limits.nesting_depth_max,
        remedy="Flatten it before it is published.",
        limit_name="nesting_depth_max",
    )


def _remedy_of(value: Any) -> str | None:
    # Compare type names to avoid importing NumPy.
    if isinstance(value, date | time | timedelta) or type(value).__name__ in ("datetime64", "timedelta64"):
        return (
            "Send timestamps as RFC 3339 text with an offset or as integer microseconds, and durations as "
            "numbers."
        )
    return None
