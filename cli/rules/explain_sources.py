"""Rule sources for ``explain``: files, or the catalogue of a running cluster."""

from __future__ import annotations

import difflib
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from pubsub_cluster.base.errors import EventError, ForbiddenError, LimitError
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.sigma.options import sigma_form

if TYPE_CHECKING:
    from pubsub_cluster.calls.queue_outcomes import QueueOutcomes
    from pubsub_cluster.client import Client
    from pubsub_cluster.file_matching.event_form import EventForm
    from pubsub_cluster.file_matching.rules import BookRule, RuleBook
    from pubsub_cluster.language.expression import Expression
    from pubsub_cluster.language.schema import Schema

SUGGESTIONS_MAX = 5
OWN_DETAILS = ("owner", "valid_from", "valid_until")
PROGRESS_STEP = 1_000


class Subject(NamedTuple):
    """Display details of a rule or subscription.

    Attributes
    ----------
    id, title : str
        The title is the id where it has none.
    level : str
        May be empty.
    details : dict
        Anything else, by name.
    is_valid : bool
        Its window of validity has begun and not ended; outside it nothing matches, whatever holds.
    enabled : bool
        False for a paused subscription, which matches nothing.
    """

    id: str
    title: str
    level: str
    details: dict[str, Any]
    is_valid: bool = True
    enabled: bool = True

    @property
    def obstacle(self) -> str:
        """Why it matches nothing, whatever holds; empty if it is active."""
        return "paused" if not self.enabled else "" if self.is_valid else "not valid now"

    def __str__(self) -> str:
        """Return it on one line."""
        more = [
            part for part in (self.level, self.id if self.id != self.title else "", self.obstacle) if part
        ]
        return f"{self.title}  ({', '.join(more)})" if more else self.title


class Source(Protocol):
    """A collection of rules or subscriptions, identified by opaque keys."""

    schema: Schema
    is_sns: bool
    has_filter_criteria: bool

    def form(self, renamed: dict[str, str], logsources_file: Path | None) -> EventForm:
        """Return the form of events that they are written for."""
        ...

    def find(self, name: str) -> tuple[Subject, Expression]:
        """Return one by its id, or title; raises `UnknownIdError`."""
        ...

    def queues(self, id: str, event: dict[str, Any], holds: bool) -> QueueOutcomes | None:
        """Return what the queues would do with an event, if there are any."""
        ...

    def previous(self, event: dict[str, Any]) -> dict[str, Any]:
        """Return the watched values that an event would gain."""
        ...

    def all(self) -> Iterator[tuple[Any, Expression]]:
        """Yield every key with its expression."""
        ...

    def subjects(self, keys: Iterable[Any]) -> list[Subject]:
        """Return the display details for keys yielded by `all`."""
        ...


class RuleSource:
    """Rules read from files.

    Parameters
    ----------
    book : RuleBook
    table : LogSources
    """

    def __init__(self, book: RuleBook, table: Any) -> None:
        self.schema, self.is_sns, self.has_filter_criteria = (
            book.schema,
            book.is_sns,
            book.has_filter_criteria,
        )
        self._book, self._table = book, table

    def form(self, renamed: dict[str, str], logsources_file: Path | None) -> EventForm:
        """Return the form of events that the rules are written for; the table has the file's entries."""
        return self._book.form(renamed, self._table)

    def find(self, name: str) -> tuple[Subject, Expression]:
        """Return the rule with an id or a title; the title without regard to case.

        Raises
        ------
        UnknownIdError
            There is none.
        """
        from pubsub_cluster.base.errors import UnknownIdError
        from pubsub_cluster.language.values import fold

        rules, wanted = self._book.rules, fold(name)
        for names in ([rule.id for rule in rules], [rule.title for rule in rules]):
            found = [position for position, each in enumerate(names) if fold(each) == wanted]
            if found:
                return self.subjects(found[:1])[0], self._book.expressions[found[0]]
        for unused in (*self._book.refused, *self._book.not_applicable):
            if fold(unused.title) == wanted:
                raise UnknownIdError("this rule is not used", seen=name, remedy=unused.reason)
        titles = [rule.title for rule in rules]
        near = [title for title in titles if wanted in fold(title)][:SUGGESTIONS_MAX]
        near = near or difflib.get_close_matches(name, titles, SUGGESTIONS_MAX)
        raise UnknownIdError(
            "no rule has this id or title",
            seen=name,
            remedy=f"Similar titles: {'; '.join(near)}." if near else "`match --json` prints ids and titles.",
        )

    def queues(self, id: str, event: dict[str, Any], holds: bool) -> QueueOutcomes | None:
        """Return None: files have no queues."""
        return None

    def previous(self, event: dict[str, Any]) -> dict[str, Any]:
        """Return nothing: only a cluster remembers values."""
        return {}

    def all(self) -> Iterator[tuple[Any, Expression]]:
        """Yield position and expression of every rule."""
        yield from enumerate(self._book.expressions)

    def subjects(self, keys: Iterable[Any]) -> list[Subject]:
        """Return the display details of the rules at the given positions."""
        rules = [self._book.rules[position] for position in keys]
        now_us = time.time_ns() // 1_000
        return [
            Subject(rule.id, rule.title, rule.level, _details(rule), rule.is_valid_at(now_us), rule.enabled)
            for rule in rules
        ]


class ClusterSource:
    """The subscriptions of a running cluster.

    Parameters
    ----------
    client : Client
    is_sigma : bool
        Events are log lines, to be normalised as Sigma rules want them.
    """

    def __init__(self, client: Client, is_sigma: bool) -> None:
        from pubsub_cluster.language.schema import Schema

        self.schema = Schema.from_json(client.hello()["schema"])
        self._client, self._is_sigma = client, is_sigma
        self.is_sns = self.has_filter_criteria = False  # a cluster matches events as they are published

    def form(self, renamed: dict[str, str], logsources_file: Path | None) -> EventForm:
        """Return the form of events as the cluster would take them."""
        from pubsub_cluster.file_matching.event_form import EventForm

        if not self._is_sigma:
            return EventForm(None, renamed, schema=self.schema)
        return sigma_form(renamed, logsources_file, self.schema)

    def find(self, name: str) -> tuple[Subject, Expression]:
        """Return the subscription with an id.

        Raises
        ------
        UnknownIdError
            There is none.
        """
        from pubsub_cluster.base.errors import PubSubError, UnknownIdError

        found = self._client.describe_many([name], expressions=True)[0]
        if isinstance(found, UnknownIdError):
            found.remedy = "Run `pubsub-cluster list` to see the subscription ids."
        if isinstance(found, PubSubError):
            raise found
        return _subject(found), self._expression(found["expr"])

    def queues(self, id: str, event: dict[str, Any], holds: bool) -> QueueOutcomes | None:
        """Return what the queues would do with an event, if the account can read any."""
        try:
            return self._client.explain_queues(id, event, holds=holds)
        except (EventError, LimitError) as error:  # its conditions can still be shown
            note(f"Warning: the cluster would refuse this event: {error.condition}")
            return None

    def previous(self, event: dict[str, Any]) -> dict[str, Any]:
        """Return the watched values that an event would gain."""
        return self._client.explain_previous(event)

    def all(self) -> Iterator[tuple[Any, Expression]]:
        """Yield id and expression of every subscription, with a progress line."""
        try:
            total = self._client.status().get("subscriptions")
        except ForbiddenError:  # only operators get the status
            total = None
        with Progress("Searching", total if isinstance(total, int) else None, "subscriptions") as bar:
            for number, listed in enumerate(self._client.subscriptions(), start=1):
                yield listed.id, self._expression(listed.expression)
                if number % PROGRESS_STEP == 0:
                    bar.advance(PROGRESS_STEP)

    def subjects(self, keys: Iterable[Any]) -> list[Subject]:
        """Return the display details of the subscriptions with the given ids."""
        ids = list(keys)
        return [
            # Only the id is known of a subscription removed since the scan.
            _subject(description) if isinstance(description, dict) else Subject(name, name, "", {})
            for name, description in zip(ids, self._client.describe_many(ids), strict=True)
        ]

    def _expression(self, written: Any) -> Expression:
        from pubsub_cluster.base.limits import Limits
        from pubsub_cluster.language.syntax.json_form import expression_from_any

        return expression_from_any(written, Limits(**self._client.hello()["limits"]), self.schema)


def _subject(description: dict[str, Any]) -> Subject:
    """Convert the cluster's description of a subscription to a `Subject`."""
    from pubsub_cluster.file_matching.rules import is_valid_at

    metadata = dict(description["metadata"] or {})
    title, level = metadata.pop("title", None), metadata.pop("level", None)
    window = description["valid_from"], description["valid_until"]
    details = {"owner": description["owner"], **_windows(*window), **_metadata_details(metadata)}
    return Subject(
        description["id"],
        title if isinstance(title, str) and title else description["id"],
        level if isinstance(level, str) else "",
        details,
        is_valid_at(window, time.time_ns() // 1_000),
        description.get("enabled", True),
    )


def _details(rule: BookRule) -> dict[str, Any]:
    owner = {} if rule.owner is None else {"owner": rule.owner}
    return owner | _windows(*rule.window) | _metadata_details(rule.metadata or {})


def _metadata_details(metadata: dict[str, Any]) -> dict[str, Any]:
    """Rename the members that would override a subscription's own fields."""
    return {f"metadata {name}" if name in OWN_DETAILS else name: value for name, value in metadata.items()}


def _windows(valid_from: int | None, valid_until: int | None) -> dict[str, Any]:
    from pubsub_cluster.cli.output.timestamps import format_timestamp

    window = {"valid_from": valid_from, "valid_until": valid_until}
    return {name: format_timestamp(instant) for name, instant in window.items() if instant is not None}
