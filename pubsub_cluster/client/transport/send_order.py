"""Tells the cluster in which order a client has sent the batches that it has in flight.

Each request names the latest earlier batch that is still unanswered. The name is chosen anew for each resend,
so a batch that the client has given up holds back no other. `coordinator.events.publisher_order` is the
other side.
"""

from dataclasses import dataclass

import orjson

from pubsub_cluster.base.errors import BusyError, PubSubError


@dataclass(slots=True, eq=False, repr=False)
class Place:
    """A publish request's place among the unanswered ones; `header` is its header without ``after``.

    In a stream, `needs` is the batch before it. If that fails, this one stays behind it, so that their sender
    can publish both again in order. `is_awaited` says that its caller waits for the answer, so that any later
    batch is another caller's.
    """

    request_id: str
    batch_id: str
    header: bytes
    needs: Place | None
    earlier: Place | None = None
    later: Place | None = None
    has_failed: bool = False
    is_awaited: bool = False

    @property
    def is_stranded(self) -> bool:
        """Whether the batch that it needs has failed."""
        return self.needs is not None and self.needs.has_failed

    def current_header(self) -> bytes:
        """Return the header to send now."""
        after = self.needs if self.is_stranded else self.earlier
        if after is None:
            return self.header
        return b'%b,"after":%b}' % (self.header[:-1], orjson.dumps(after.batch_id))


class SendOrder:
    """A linked list of the unanswered publish requests, which end in any order."""

    def __init__(self) -> None:
        self.last: Place | None = None

    def append(self, place: Place) -> None:
        """Add the newest request."""
        if self.last is not None:
            self.last.later, place.earlier = place, self.last
        self.last = place

    def remove(self, place: Place, has_failed: bool) -> None:
        """Take out a request that is answered or given up."""
        if place.earlier is not None:
            place.earlier.later = place.later
        if place.later is not None:
            place.later.earlier = place.earlier
        if self.last is place:
            self.last = place.earlier
        place.earlier = place.later = place.needs = None
        place.has_failed = has_failed

    def let_pass(self, place: Place | None) -> None:
        """Let other callers overtake an awaited request that must wait for room, if it is the first.

        The awaited ones behind it leave the order too. One at a time, each would cost the others a retry.
        """
        while place is not None and place.is_awaited and place.earlier is None:
            first, place = place, place.later
            self.remove(first, has_failed=False)


def is_out_of_order(error: PubSubError) -> bool:
    """Return whether a batch was refused only because of the one before it."""
    return isinstance(error, BusyError) and "after" in error.fields
