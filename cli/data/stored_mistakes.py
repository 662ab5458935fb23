"""``list``: respells the stored rules that would be refused as new ones, so that ``load`` accepts them."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, for_stored_rules
from pubsub_cluster.cli.common import note
from pubsub_cluster.language.dialects import EXPRESSION_KEYS, dialect_of
from pubsub_cluster.language.lint.rules import window_mistake
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.mistakes import MISREAD_EPOCH_US
from pubsub_cluster.language.syntax.written import confirm, needs_no_confirming

if TYPE_CHECKING:
    from pubsub_cluster.client import Client
    from pubsub_cluster.language.lint.linter import Linter
    from pubsub_cluster.language.subscription import ExpressionReader

NOTES_MAX = 20


class Confirmer:
    """Checks descriptions under a cluster's schema and clock."""

    def __init__(self, client: Client) -> None:
        greeting = client.hello()
        self._schema = Schema.from_json(greeting["schema"])
        self._tags_times = bool(self._schema.attributes)
        self._checks_windows = not greeting.get("injected_clock")
        self._note_count = 0

    @cached_property
    def _checkers(self) -> tuple[ExpressionReader, Linter]:
        """Most listings need neither, and importing them takes a fifth of a short listing's time."""
        from pubsub_cluster.language.lint.linter import Linter
        from pubsub_cluster.language.subscription import ExpressionReader

        return ExpressionReader(self._schema), Linter(self._schema)

    def confirmed(self, description: dict[str, Any]) -> dict[str, Any]:
        """Change a description where it has a mistake, but not its meaning; return it."""
        for key in EXPRESSION_KEYS:
            if (given := description.get(key)) is None or dialect_of(given):
                continue
            if needs_no_confirming(given, self._tags_times):
                continue
            encoded = msgspec.json.encode(given)
            reader, linter = self._checkers
            form = reader.stored_form_of(encoded)
            try:
                linter.check(form, encoded)
            except ExpressionError as error:
                self._note(description["id"], error.condition)
                if isinstance(given, str):
                    given = expression_to_json(expression_from_any(given, for_stored_rules(DEFAULT_LIMITS)))
                description[key] = confirm(given, self._tags_times)
        start, end = description.get("valid_from"), description.get("valid_until")
        if self._checks_windows and (mistake := window_mistake(start, end)):
            self._note(description["id"], mistake.condition)
            description["valid_from"] = None
            if end is not None and end in MISREAD_EPOCH_US:
                description["valid_until"] = 0
            elif start is not None and start not in MISREAD_EPOCH_US:
                description["enabled"] = False
        return description

    def _note(self, name: str, condition: str) -> None:
        self._note_count += 1
        if self._note_count <= NOTES_MAX:
            note(f"Note: {name!r} is printed in a spelling that confirms a likely mistake: {condition}.")
        elif self._note_count == NOTES_MAX + 1:
            note("Note: further rules have such mistakes.")
