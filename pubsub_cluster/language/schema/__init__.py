"""Declared attributes and event types.

Start with `model`.
"""

from pubsub_cluster.language.schema.model import EMPTY_SCHEMA, Attribute, Domain, DomainKind, Schema

__all__ = ["EMPTY_SCHEMA", "Attribute", "Domain", "DomainKind", "Schema"]
