"""Lets the columns of the events count as declared, so that `shipped = placed` needs no backquotes."""

from __future__ import annotations

from collections.abc import Iterable

from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema

BARE_WORD = "bare_word"
"""The warning that a name may be a string without quotes. A job on a table reports unknown names."""


def column_linter(schema: Schema, columns: Iterable[str]) -> Linter:
    """Return the linter that has the last word on a refused rule. Its warnings do not apply.

    It needs to know only that a name is declared. Types are for `pipeline.typed` to check.
    """
    names = {each for name in columns if name for each in (name, name.lower(), name.upper())} - {
        *schema.names
    }
    return Linter(Schema((*schema.attributes, *[Attribute(name, DomainKind.STRING) for name in names])))
