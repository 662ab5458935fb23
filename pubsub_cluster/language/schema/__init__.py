"""Schemas, in which users declare attributes and event types.

A schema is optional. It lets the system refuse mistaken rules and events, and gives timestamps, enumerations
and hierarchies their order. Start with `model`. `attribute` converts the values of one attribute, and
`extensions` lets a schema grow without changing the meaning of stored rules.
"""

from pubsub_cluster.language.schema.model import EMPTY_SCHEMA, Attribute, Domain, DomainKind, Schema

__all__ = ["EMPTY_SCHEMA", "Attribute", "Domain", "DomainKind", "Schema"]
