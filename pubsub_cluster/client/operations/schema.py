"""Calls that read and extend a cluster's schema."""

from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client.session import Session
from pubsub_cluster.language.schema import Domain, Schema
from pubsub_cluster.language.schema.event_types import EventType, TypeAttribute
from pubsub_cluster.protocol.messages import Op


class SchemaCalls:
    """Calls about the schema; part of `Calls`.

    An extension is durable when the call returns and applies to every later request from any client. A
    `SchemaConflictError` leaves the schema unchanged (`docs/semantics.md`, event types).
    """

    _session: Session

    async def schema_show(self) -> Schema:
        """Return the current schema."""
        return await self._schema("show")

    async def schema_add_domain(self, domain: Domain) -> Schema:
        """Add a named domain for use in attribute declarations; return the new schema.

        Raises
        ------
        SchemaConflictError
            The schema is untyped, or the name is taken.
        """
        return await self._schema("add_domain", domain.to_json())

    async def schema_add_attribute(
        self,
        name: str,
        domain: str,
        *,
        unique: bool = False,
        unit: str | None = None,
        zone: str | None = None,
    ) -> Schema:
        """Declare an attribute for use in event types; return the new schema.

        Parameters
        ----------
        name : str
        domain : str
            A built-in domain that needs no value list (``"float"``), or a named domain.
        unique : bool
            Allow at most one value per event, in every type.
        unit, zone : str, optional
            For a timestamp; see `Attribute`.

        Raises
        ------
        SchemaConflictError
            The schema is untyped, or the name is taken.
        CallerError
            Unknown domain.
        """
        definition = {"name": name, "domain": domain, "unique": unique}
        definition |= {key: value for key, value in (("unit", unit), ("zone", zone)) if value is not None}
        return await self._schema("add_attribute", definition)

    async def schema_extend_type(self, event_type: str, attribute: str, *, multiple: bool = False) -> Schema:
        """Add an optional attribute to an event type; return the new schema.

        Raises
        ------
        SchemaConflictError
            The schema is untyped, the type is unknown, or the attribute is undeclared, already in the type,
            or both unique and `multiple`.
        """
        definition = {"type": event_type, "name": attribute, "multiple": multiple}
        return await self._schema("extend_type", definition)

    async def schema_add_type(
        self,
        name: str,
        *,
        mandatory: tuple[str, ...] = (),
        optional: tuple[str, ...] = (),
        multiple: tuple[str, ...] = (),
    ) -> Schema:
        """Add an event type; return the extended schema.

        Parameters
        ----------
        name : str
        mandatory, optional : tuple of str
            Names of declared attributes.
        multiple : tuple of str
            The attributes among them that may have several values.

        Raises
        ------
        SchemaConflictError
            The schema is untyped, the name is taken, or an attribute is undeclared or both unique and
            multiple.
        CallerError
            An attribute is listed twice, or only in `multiple`.
        """
        event_type = event_type_of(name, mandatory, optional, multiple)
        return await self._schema("add_type", event_type.to_json())

    async def _schema(self, action: str, definition: dict[str, Any] | None = None) -> Schema:
        fields: dict[str, Any] = {"action": action}
        if definition is not None:
            fields["definition"] = definition
        return Schema.from_json((await self._session.ask(Op.SCHEMA, fields)).header["schema"])


def event_type_of(
    name: str, mandatory: tuple[str, ...], optional: tuple[str, ...], multiple: tuple[str, ...]
) -> EventType:
    """Build an event type from lists of attribute names.

    Raises
    ------
    CallerError
        An attribute is in both of the first two lists, or in the third alone.
    """
    if alone := sorted(set(multiple) - {*mandatory, *optional}):
        raise CallerError(
            f"event type {name!r}: attributes are listed as multiple, but are neither mandatory nor optional",
            seen=alone,
            remedy="List them as mandatory or optional too.",
        )
    listed = [(each, False) for each in mandatory] + [(each, True) for each in optional]
    attributes = tuple(TypeAttribute(each, is_optional, each in multiple) for each, is_optional in listed)
    return EventType(name, attributes)
