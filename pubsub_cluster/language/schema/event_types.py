"""Event types and the validation of events against them.

An event lists its types in the attribute `EVENT_TYPE`. A type lists attributes, each mandatory or optional,
and unique or multiple. The *view* of several types is the union of their attributes, where mandatory
overrides optional and multiple overrides unique. A valid event has at least one type, all mandatory
attributes, at most one value for each unique attribute, and no attribute outside the view. Source: LESUB,
event model; `docs/semantics.md`, event types.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.language.schema.declarations import check_keys, flag
from pubsub_cluster.language.values import Value

EVENT_TYPE: Final = "event_type"
TYPES_SHOWN_MAX: Final = 20
_VIEWS_MAX: Final = 4_096


class TypeAttribute(NamedTuple):
    """An attribute of an event type."""

    name: str
    is_optional: bool = False
    is_multiple: bool = False


@dataclass(frozen=True, slots=True)
class EventType:
    """An event type: its name, and the attributes that its events have.

    Attributes
    ----------
    name : str
    attributes : tuple of TypeAttribute
        Without `EVENT_TYPE`, which every event has.
    """

    name: str
    attributes: tuple[TypeAttribute, ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "attributes", tuple(TypeAttribute(*each) for each in self.attributes))
        if not isinstance(self.name, str) or not self.name:
            raise CallerError(
                "an event type is declared without a name", seen=self.name, remedy="Give it a name."
            )
        names = [each.name for each in self.attributes]
        if repeated := sorted({str(name) for name in names if names.count(name) > 1}):
            raise CallerError(f"event type {self.name!r} has an attribute twice", seen=repeated)
        if EVENT_TYPE in names:
            raise CallerError(
                f"event type {self.name!r} lists `{EVENT_TYPE}`",
                remedy="Leave it out: every event has it, and an event may be of several types.",
            )

    @property
    def names(self) -> tuple[str, ...]:
        """Names of its attributes."""
        return tuple(each.name for each in self.attributes)

    def to_json(self) -> dict[str, Any]:
        """Return the form that `read_event_type` reads, without members that have their default."""
        flags = [("optional", "is_optional"), ("multiple", "is_multiple")]
        return {
            "name": self.name,
            "attributes": [
                {"name": each.name, **{member: True for member, attr in flags if getattr(each, attr)}}
                for each in self.attributes
            ],
        }


class View(NamedTuple):
    """The union of the attributes of a set of event types.

    Attributes
    ----------
    mandatory, optional : tuple of str
        In the order of first mention; disjoint.
    multiple : frozenset of str
        Attributes that may have several values, `EVENT_TYPE` among them.
    """

    mandatory: tuple[str, ...]
    optional: tuple[str, ...]
    multiple: frozenset[str]


@dataclass(frozen=True)
class EventTypes:
    """The event types of a schema.

    Parameters
    ----------
    types : tuple of EventType
    """

    types: tuple[EventType, ...]
    _by_name: dict[str, EventType] = field(init=False, repr=False, compare=False)
    _views: dict[tuple[str, ...], View] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        by_name: dict[str, EventType] = {}
        for each in self.types:
            if each.name in by_name:
                raise CallerError("an event type is declared twice", seen=each.name)
            by_name[each.name] = each
        object.__setattr__(self, "_by_name", by_name)
        object.__setattr__(self, "_views", {})

    def get(self, name: str) -> EventType | None:
        """Return the type of this name, or None."""
        return self._by_name.get(name)

    @property
    def names(self) -> tuple[str, ...]:
        """Names of the types, in the order in which they were declared."""
        return tuple(self._by_name)

    def view(self, names: tuple[str, ...]) -> View:
        """Return the view of a set of types.

        Raises
        ------
        EventError
            There is no type of one of these names, or there are no names.
        """
        found = self._views.get(names)
        if found is None:
            found = self._made_view(names)
            if len(self._views) < _VIEWS_MAX:
                self._views[names] = found
        return found

    def _made_view(self, names: tuple[str, ...]) -> View:
        known = list(self._by_name)[:TYPES_SHOWN_MAX]
        if not names:
            raise EventError(
                f"the event has no type: `{EVENT_TYPE}` is missing",
                limit=known,
                remedy="Set it to a type name or a list of type names.",
                attribute=EVENT_TYPE,
            )
        optional: dict[str, bool] = {}
        multiple = {EVENT_TYPE}
        for name in names:
            if (found := self._by_name.get(name)) is None:
                raise EventError(
                    "there is no such event type",
                    seen=name,
                    limit=known,
                    remedy="`pubsub-cluster schema show` lists the types; `schema add-type` adds one.",
                    attribute=EVENT_TYPE,
                )
            for each in found.attributes:
                optional[each.name] = optional.get(each.name, True) and each.is_optional
                if each.is_multiple:
                    multiple.add(each.name)
        return View(
            (EVENT_TYPE, *(name for name, is_optional in optional.items() if not is_optional)),
            tuple(name for name, is_optional in optional.items() if is_optional),
            frozenset(multiple),
        )

    def check_event(self, values: Mapping[str, tuple[Value, ...]]) -> None:
        """Check one event by its canonical values; see `check`."""
        type_names = dict.fromkeys(str(value) for value in values.get(EVENT_TYPE, ()))
        self.check(tuple(type_names), {name: len(several) for name, several in values.items()})

    def check(self, names: tuple[str, ...], counts: Mapping[str, int]) -> None:
        """Check one event.

        Parameters
        ----------
        names : tuple of str
            Its types.
        counts : mapping of str to int
            How many values it has of each of its attributes; none is 0.

        Raises
        ------
        EventError
            It is not valid; the error names the attribute that is missing, has too many values, or does not
            belong to the event's types.
        """
        view = self.view(names)
        types = ", ".join(names)
        for name in view.mandatory:
            if name not in counts:
                raise EventError(
                    f"the event has no {name!r}, which is mandatory for its types", seen=types, attribute=name
                )
        allowed = {*view.mandatory, *view.optional}
        for name, count in counts.items():
            if name not in allowed:
                raise EventError(
                    f"attribute {name!r} belongs to none of the event's types",
                    seen=types,
                    remedy="Remove it, or add it to a type with `pubsub-cluster schema extend-type`.",
                    attribute=name,
                )
            if count > 1 and name not in view.multiple:
                raise EventError(
                    f"attribute {name!r} is unique for the event's types and has several values",
                    seen=count,
                    limit=1,
                    attribute=name,
                )


def read_event_type(item: Any) -> EventType:
    """Read ``{"name", "attributes": [{"name", "optional"?, "multiple"?}]}``.

    Raises
    ------
    CallerError
        The object has another shape.
    """
    name = item.get("name") if isinstance(item, dict) else None
    what = f"event type {name!r}" if isinstance(name, str) and name else "an event type's declaration"
    check_keys(item, {"name", "attributes"}, what)
    listed = item.get("attributes", [])
    if not isinstance(listed, list):
        raise CallerError(f"{what}: `attributes` is not a list", seen=listed)
    return EventType(item.get("name"), tuple([_read_type_attribute(each, what) for each in listed]))


def _read_type_attribute(item: Any, what: str) -> TypeAttribute:
    check_keys(item, {"name", "optional", "multiple"}, f"{what}: an attribute")
    name = item.get("name")
    if not isinstance(name, str) or not name:
        raise CallerError(f"{what}: an attribute has no name", seen=name)
    return TypeAttribute(
        name, *(flag(item, member, f"{what}: {name!r}") for member in ("optional", "multiple"))
    )
