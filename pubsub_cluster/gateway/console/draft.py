"""A subscription as the console's editor holds it."""

import re
from typing import Any, Self

import msgspec

from pubsub_cluster.base.errors import CallerError, ExpressionError, WindowError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.gateway.api.models import Name, RequestBody
from pubsub_cluster.gateway.api.subscriptions import present_state
from pubsub_cluster.gateway.api.times import time_text
from pubsub_cluster.gateway.console import expression_text
from pubsub_cluster.gateway.console.search_form import SearchForm
from pubsub_cluster.language.lint.findings import COST_CODE, Finding
from pubsub_cluster.language.record import WINDOW_KEYS, State, about_clear_when
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.python_form import to_json
from pubsub_cluster.language.timestamps import read_time, validity_us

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

    def expression(self, schema: Schema, limits: Limits) -> tuple[Any, list[Finding]]:
        """Return the expression as the client takes it, and the warnings about its filter's text."""
        if not self.filter.strip():
            return self._parsed(self.text), []
        if self.dialect != "search":
            remedy = "Choose the dialect “Search box”, or move the filter into the expression."
            raise ExpressionError("only a search has a `filter`", remedy=remedy)
        try:
            rest, findings = _checked(expression_text.parse(self.filter, ""), schema, limits)
        except CallerError as error:
            error.condition = f"in `filter`: {error.condition}"
            raise
        return self._parsed(self.text, rest), findings

    def _parsed(self, text: str, rest: dict[str, Any] | None = None) -> Any:
        if self.dialect != "search":
            return expression_text.parse(text, self.dialect)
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
                fields[name] = _instant_us(name, text.strip())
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


def _checked(written: Any, schema: Schema, limits: Limits) -> tuple[dict[str, Any], list[Finding]]:
    """Check a filter as it was typed, since many mistakes show only in the text; return its JSON form."""
    from pubsub_cluster.preview.run import Candidate  # slow: loads the tuner's cost model

    candidate = Candidate(expression_json(written), schema, limits)
    findings = [one for one in candidate.findings if one.code != COST_CODE]  # the search may be indexed
    return to_json(candidate.tree) if isinstance(written, str) else written, findings


def _instant_us(name: str, text: str) -> int | None:
    """A number stands only for a stored time that has no text; otherwise it is a year, or in another unit."""
    if re.fullmatch(r"-?[0-9]{17,19}", text) and time_text(int(text)) is None:
        return int(text)
    if text and read_time(text) is None:
        remedy = "Write it like 2030-01-31 or 2030-01-31T12:00Z."
        raise WindowError(f"`{name}` is neither a date nor a time", seen=text, remedy=remedy)
    instant_us: int | None = validity_us(f"`{name}`", text or None)
    return instant_us


def _as_in_browser(value: object) -> object:
    """A text area returns every line end as a line feed."""
    return re.sub("\r\n?", "\n", value) if isinstance(value, str) else value
