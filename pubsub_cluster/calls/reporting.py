"""Turns refused events and items into exceptions, and the linter's findings into warnings.

The clients and `Engine` share this code, so that ``strict`` means the same in both. A bulk call may fail
after a part of it has taken effect, so its exception carries the results up to that point. Such a call warns
only once for each kind of finding.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from pubsub_cluster.base.errors import PubSubError, UnknownIdError
from pubsub_cluster.base.flags import flag
from pubsub_cluster.base.user_warnings import SubscriptionWarning, warn
from pubsub_cluster.calls.changes import Subscription
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.language.lint.findings import ADVICE


def report_refused(matches: Matches, strict: bool) -> Matches:
    """Return `matches`, unless an event was refused and `strict` is set."""
    if matches.refused and flag("strict", strict):
        raise error_of_events(matches, matches)
    return matches


def error_of_events(matches: Matches, results: Any) -> PubSubError:
    """Return the error to raise for a batch with refused events."""
    at = min(matches.refused)
    return _error("event", matches.refused[at], at, len(matches.refused), matches.event_count, results)


def add_earlier_events(error: Exception, matches: Matches, results: Any) -> None:
    """Add the outcome of the earlier batches to the error that has ended a call."""
    _add_earlier(error, error_of_events(matches, results) if matches.refused else None, results)


def add_earlier_items(error: Exception, results: list[Any], is_removal: bool = False) -> None:
    """Add the results of the earlier requests, if any, to the error that has ended a bulk change."""
    if results:
        refused = RefusedItems(is_removal)
        refused.add(results)
        refused.add_to(error, results)


def _add_earlier(error: Exception, refusal: PubSubError | None, results: Any) -> None:
    if isinstance(error, PubSubError):
        error.results = results
        if refusal is not None:
            error.condition += f" (before that, {refusal.condition})"
            error.args = (error.condition,)
            error.fields["refused_count"] = refusal.fields["refused_count"]
    elif refusal is not None:  # from the caller's iterator or callback
        error.add_note(f"Before that, {refusal.condition}.")


class RefusedItems:
    """Counts the refused items of one bulk change. In a removal, an unknown id does not count."""

    def __init__(self, is_removal: bool = False) -> None:
        self._harmless = (UnknownIdError,) if is_removal else ()
        self._total = self._count = 0
        self._first: tuple[PubSubError, int] | None = None

    def add(self, results: Sequence[object]) -> None:
        """Count the next results."""
        for at, result in enumerate(results, self._total):
            if isinstance(result, PubSubError) and not isinstance(result, self._harmless):
                self._count += 1
                self._first = self._first or (result, at)
        self._total += len(results)

    def add_to(self, error: Exception, results: list[Any]) -> None:
        """Add these results, and any refusals, to the error that has ended the change."""
        refusal = self._first and _error("item", *self._first, self._count, self._total, results)
        _add_earlier(error, refusal, results)

    def raise_error(self, results: list[Any]) -> None:
        """Raise an error with these results, if any item was refused."""
        if self._first is not None:
            raise _error("item", *self._first, self._count, self._total, results)


def report_refused_items[T](results: list[T], strict: bool, is_removal: bool = False) -> list[T]:
    """Return the results of a bulk change, unless an item was refused and `strict` is set."""
    if flag("strict", strict):
        refused = RefusedItems(is_removal)
        refused.add(results)
        refused.raise_error(results)
    return results


def _error(noun: str, first: PubSubError, at: int, count: int, total: int, results: Any) -> PubSubError:
    # A copy: `results` holds the original, and that cycle would keep the caller's frames alive.
    condition = f"{count:,} of {total:,} {noun}s were refused; {noun} {at}: {first.condition}"
    error = type(first)(condition, seen=first.seen, limit=first.limit, remedy=first.remedy)
    error.fields = {**first.fields, f"{noun}_index": at, "refused_count": count}
    error.results = results
    error.add_note(
        f"The other {noun}s have taken effect. See this error's `results`, or pass strict=False to get "
        "refusals in the result."
    )
    return error


def report_findings(results: Iterable[Subscription | PubSubError], reported: set[str]) -> None:
    """Warn about findings whose codes are not yet in `reported`, so that a bulk call warns once per kind."""
    for result in results:
        if isinstance(result, Subscription) and result.warnings:
            for finding in result.warnings:
                if finding.code not in reported:
                    warn(
                        f"subscription {result.id!r}: {finding}",
                        SubscriptionWarning,
                        finding.code not in ADVICE,
                    )
            reported.update(finding.code for finding in result.warnings)
