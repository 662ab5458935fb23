"""A subscription as the console's editor holds it."""

from __future__ import annotations

import re
from typing import Any, Self

import msgspec

from pubsub_cluster.base.errors import ExpressionError, WindowError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.gateway.api.models import Name, RequestBody
from pubsub_cluster.gateway.api.subscriptions import present_state
from pubsub_cluster.gateway.api.times import time_text
from pubsub_cluster.gateway.console import expression_text
from pubsub_cluster.gateway.console.search_form import SearchForm
from pubsub_cluster.language.record import WINDOW_KEYS, State, about_clear_when
from pubsub_cluster.language.syntax.python_form import to_json
from pubsub_cluster.language.timestamps import parse_timestamp

READING = "dialect", "settings"
"""The fields of a draft that say how its texts are read."""


class Draft(RequestBody):
    """The editor's fields. None keeps a stored value, and empty text clears it."""

    text: str
    dialect: str = ""
    settings: dict[str, Any] | None = None
    filter: str = ""
    clear_when: str | None = None
    queue: str | None = None
    id: Name = ""
    owner: Name = ""
    valid_from: str | None = None
    valid_until: str | None = None
    metadata: str | None = None
    enabled: bool | None = None
    revision: int | None = None
    state: State | None = None
    set: str | None = None

    @classmethod
    def of(cls, found: dict[str, Any], limits: Limits) -> Self:
        """Return the draft of a description with its expression."""
        fields = {name: found[name] for name in ("id", "owner", "enabled", "revision", "set")}
        for name in WINDOW_KEYS:
            fields[name] = "" if found[name] is None else time_text(found[name]) or str(found[name])
        metadata = (
            b"" if found["metadata"] is None else msgspec.json.format(msgspec.json.encode(found["metadata"]))
        )
        fields["queue"] = ", ".join(found["queue"] or ())
        fields |= expression_text.editable_pair(found["expr"], found.get("clear_when"), limits)
        return cls(**fields, metadata=metadata.decode(), state=present_state(found))

    def expression(self) -> Any:
        """Return the expression as the client takes it."""
        return self._parsed(self.text, self.filter)

    def _parsed(self, text: str, filter_text: str = "") -> Any:
        if self.dialect != "search":
            return expression_text.parse(text, self.dialect)
        rest = to_json(filter_text) if filter_text.strip() else None
        return SearchForm(text, self.settings or {}, rest).expression()

    def differs(self, other: Draft, *names: str) -> bool:
        """Return whether one of these fields is not that of `other`."""
        return any(
            _as_in_browser(getattr(self, name)) != _as_in_browser(getattr(other, name)) for name in names
        )

    def condition(self) -> Any:
        """Return ``clear_when`` as the client takes it."""
        if not self.clear_when or self.clear_when.isspace():
            return None
        try:
            return self._parsed(self.clear_when)
        except ExpressionError as error:
            raise about_clear_when(error) from None

    def fields(self) -> dict[str, Any]:
        """Return the other given fields as the client takes them; raises `CallerError`."""
        fields: dict[str, Any] = {} if self.enabled is None else {"enabled": self.enabled}
        for name in WINDOW_KEYS:
            if (text := getattr(self, name)) is not None:
                fields[name] = parse_timestamp(f"`{name}`", text.strip() or None)
        start, end = map(fields.get, WINDOW_KEYS)
        if start is not None and end is not None and end <= start:
            raise WindowError("`valid_until` must be later than `valid_from`")
        if self.queue is not None:
            fields["queue"] = self.queue.replace(",", " ").split() or None
        if self.metadata is not None:
            try:
                fields["metadata"] = msgspec.json.decode(
                    self.metadata.strip() or "null", type=dict[str, Any] | None
                )
            except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
                remedy = 'Write it like {"title": "Late flights"}, or leave it empty.'
                raise ExpressionError(f"the metadata is not a JSON object: {error}", remedy=remedy) from None
        return fields


def _as_in_browser(value: object) -> object:
    """A text area returns every line end as a line feed."""
    return re.sub("\r\n?", "\n", value) if isinstance(value, str) else value
