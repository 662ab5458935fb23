"""Turns refusals and the linter's findings into Python warnings, for the clients and `Engine`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeVar

from pubsub_cluster.api.changes import Subscription
from pubsub_cluster.api.matches import Matches
from pubsub_cluster.base.errors import PubSubError, UnknownIdError
from pubsub_cluster.base.user_warnings import (
    RefusedEventWarning,
    RefusedItemWarning,
    SubscriptionWarning,
    is_named_as_error,
    warn,
)
from pubsub_cluster.language.lint.findings import ADVICE_CODES

T = TypeVar("T")


def report_refused(matches: Matches, strict: bool) -> Matches:
    """Return `matches` after a warning about its refused events; with `strict`, raise the first error."""
    if matches.refused:
        first, count = min(matches.refused), len(matches.refused)
        error = matches.refused[first]
        summary = f"{count:,} of {matches.event_count:,} events were refused"
        if strict:
            error.fields.update(event_index=first, refused_count=count)
            error.add_note(f"This is event {first}. {summary}; the others were matched.")
            raise error
        warn(f"{summary} (see Matches.refused). Event {first}: {error}", RefusedEventWarning)
    return matches


class RefusedItems:
    """Counts the refused items of one bulk change. In a removal, an unknown id does not count."""

    def __init__(self, is_removal: bool = False) -> None:
        self._harmless = (UnknownIdError,) if is_removal else ()
        self._total = self._count = 0
        self._first = ""

    def add(self, results: Sequence[object]) -> None:
        """Count the next results."""
        for at, result in enumerate(results, self._total):
            if isinstance(result, PubSubError) and not isinstance(result, self._harmless):
                self._count += 1
                self._first = self._first or f"Item {at}: {result}"
        self._total += len(results)

    def report(self) -> None:
        """Warn if any item was refused. A broad filter does not raise it, as that would lose the results."""
        if self._count:
            summary = f"{self._count:,} of {self._total:,} items were refused"
            may_raise = is_named_as_error(RefusedItemWarning)
            warn(f"{summary} (see the results). {self._first}", RefusedItemWarning, may_raise)


def report_refused_items(results: list[T], is_removal: bool = False) -> list[T]:
    """Return all results of a bulk change after a warning about its refused items."""
    refused = RefusedItems(is_removal)
    refused.add(results)
    refused.report()
    return results


def report_findings(results: Iterable[Subscription | PubSubError], reported: set[str]) -> None:
    """Warn about findings whose codes are not yet in `reported`, so that a bulk call warns once per kind."""
    for result in results:
        if isinstance(result, Subscription) and result.warnings:
            for finding in result.warnings:
                if finding.code not in reported:
                    warn(
                        f"subscription {result.id!r}: {finding}",
                        SubscriptionWarning,
                        finding.code not in ADVICE_CODES,
                    )
            reported.update(finding.code for finding in result.warnings)
