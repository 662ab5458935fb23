"""The interface of all matchers.

A subscription is identified by an integer handle chosen by the caller. A matcher that covers only part of
the language reports this through `supports` and refuses other subscriptions.
"""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, NoReturn, Protocol, TypeAlias

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.protocol.batch.raw_batch import RawBatch

WHY_COMPUTED = "ANY, ALL, IS, WITHIN, INSIDE, array positions and arithmetic need the default engine"

Catalogue: TypeAlias = Sequence[tuple[int, Expression]]
"""Unique non-negative handles with their expressions."""


class Matches(NamedTuple):
    """The matching handles for each event of a batch.

    Attributes
    ----------
    offsets : int64[events + 1]
        Event e has ``handles[offsets[e]:offsets[e + 1]]``.
    handles : int64[m]
        Ascending and without repeats within an event; a refused event has none.
    """

    offsets: I8
    handles: I8

    def of(self, event: int) -> I8:
        """Return the handles that one event matches."""
        return self.handles[self.offsets[event] : self.offsets[event + 1]]


class Matcher(Protocol):
    """A mutable set of subscriptions that can be matched against event batches."""

    def supports(self, expression: Expression) -> str | None:
        """Return why the matcher does not support a subscription, or None if it does."""

    def build(self, catalogue: Catalogue) -> None:
        """Replace all subscriptions.

        Raises
        ------
        CallerError
            A subscription is unsupported or a handle is duplicated. The matcher is unchanged.
        """

    def insert(self, handle: int, expression: Expression) -> None:
        """Add a subscription.

        Raises
        ------
        CallerError
            As for `build`.
        """

    def delete(self, handle: int) -> None:
        """Remove a subscription.

        Raises
        ------
        CallerError
            There is none with this handle.
        """

    def match(self, batch: RawBatch) -> Matches:
        """Match a batch."""

    def memory_bytes(self) -> int:
        """Return the bytes of all arrays that matching reads, by their lengths."""


class Entry(NamedTuple):
    """An entry of `matchers.MATCHERS`.

    Attributes
    ----------
    make : callable
        ``make(schema, **parameters)``.
    paper : str
    about : str
        One line.
    parameters : tuple of str
        The names of those that the paper leaves to the user.
    check_size : callable, optional
        Takes all subscriptions as `conjunctions.Conjunctions`, and raises `CallerError` if they are too many.
    """

    make: Callable[..., Matcher]
    paper: str
    about: str
    parameters: tuple[str, ...] = ()
    check_size: Callable[[Any], object] | None = None


def refuse_expression(name: str, handle: int, reason: str) -> NoReturn:
    """Raise for a subscription that a matcher does not support."""
    raise CallerError(
        f"{name} cannot hold subscription {handle}",
        seen=reason,
        remedy="Check with `supports` first, and use another matcher for such subscriptions.",
    )


def refuse_handle(handle: int, is_there: bool) -> NoReturn:
    """Raise for a duplicate or unknown handle."""
    if is_there:
        raise CallerError(
            "this handle is already taken", seen=handle, remedy="Delete it first, or choose another one."
        )
    raise CallerError("there is no subscription with this handle", seen=handle)


def by_event(event: I8, handle: I8, event_count: int) -> Matches:
    """Sort and deduplicate (event, handle) pairs into `Matches`.

    Parameters
    ----------
    event, handle : int64[k]
        Handles are not negative.
    event_count : int
    """
    order = np.lexsort((handle, event))
    event, handle = event[order], handle[order]
    is_new = np.ones(len(event), np.bool_)
    is_new[1:] = (event[1:] != event[:-1]) | (handle[1:] != handle[:-1])
    offsets = np.zeros(event_count + 1, np.int64)
    np.cumsum(np.bincount(event[is_new], minlength=event_count), out=offsets[1:])
    return Matches(offsets, handle[is_new])
