"""Turns refused events and the linter's findings into Python warnings, for the clients and `Engine`."""

from __future__ import annotations

from collections.abc import Iterable

from pubsub_cluster.api.changes import Subscription
from pubsub_cluster.api.matches import Matches
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.user_warnings import RefusedEventWarning, SubscriptionWarning, warn
from pubsub_cluster.language.lint.findings import ADVICE_CODES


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
