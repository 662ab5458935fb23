"""Warns when events give seconds or milliseconds for a timestamp that counts microseconds.

Such a number is valid and means a time in 1970, so rules would miss it without any error. Only the first
value of each attribute is looked at, so the check soon costs nothing.
"""

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.user_warnings import EventValueWarning, warn
from pubsub_cluster.language.schema import EMPTY_SCHEMA, DomainKind, Schema
from pubsub_cluster.language.syntax.mistakes import MISREAD_EPOCH_US
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.protocol.batch import Payload, check_payload
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.slicing import slice_payload

EVENTS_MAX = 256


class UnitCheck:
    """Reads a publisher's first events until it has seen each timestamp that declares no unit.

    Attributes
    ----------
    pending : frozenset of str
        The attributes not seen yet. Once it is empty, `look_at` need not be called.
    """

    def __init__(self, schema: Schema) -> None:
        self.pending = frozenset(
            each.name for each in schema.attributes if each.domain is DomainKind.TIMESTAMP and not each.unit
        )
        self._events_left = EVENTS_MAX

    def look_at(self, payload: Payload) -> None:
        """Issue an `EventValueWarning` for each attribute whose first value seems to have another unit."""
        try:
            check_payload(payload.header, payload.buffers)
        except PubSubError:  # publishing reports it
            return
        count = max(min(payload.header["event_count"], self._events_left), 0)
        self._events_left -= count
        for event in flat_events(slice_payload(payload, 0, count), EMPTY_SCHEMA, DEFAULT_LIMITS):
            if isinstance(event, PubSubError):
                continue
            for name in sorted(self.pending.intersection(event)):
                self.pending -= {name}
                if all(type(value) is int and value in MISREAD_EPOCH_US for value in event[name]):
                    warn(
                        f"{cited(name)} is {event[name][0]}, a time in 1970: its numbers count microseconds. "
                        'Declare its unit, "s" or "ms", in the schema. [timestamp_unit]',
                        EventValueWarning,
                    )
            if not self.pending:
                return
        if self._events_left <= 0:
            self.pending = frozenset()
