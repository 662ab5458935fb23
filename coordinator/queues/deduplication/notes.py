"""What is stored of an alarm's event, as `Alerts.note`."""

from collections.abc import Callable
from typing import NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.alerts.attributes import key_json
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.transitions import Alarm
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies


class Note(msgspec.Struct, array_like=True, gc=False):
    """A pending or updated alert's latest event in its stored form, or the JSON of an open alarm's key.

    It counts while its queue has these `key_changes`. The event was matched at this `version`; see `Block`.
    """

    key_changes: int
    text: bytes
    version: int = 0


class Heard(Note):
    """The note of an alert that is `Alarm.LISTENING`; `at_us` is the cluster's time of the match.

    If its timer was postponed, it had been silent for `silent_us` at the running time `counted_us`.
    With `was_off`, its rule could not match then, although it was not paused.
    """

    at_us: int = 0
    silent_us: int = 0
    counted_us: int | None = None
    was_off: bool = False


encode_note, decode_note = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(Note).decode
decode_heard = msgspec.msgpack.Decoder(Heard).decode


class NoteSource(NamedTuple):
    """What notes are made of; the fields are those of `Matched`."""

    events_json: Callable[[list[int]], list[bytes]]
    version: int
    matched_at: int


def add_notes(decision: Decision, events: I8, source: NoteSource, policies: QueuePolicies) -> None:
    """Fill in the notes that a decision asks for, given each match's event in the publication."""
    if not len(at := ((decision.noted != NO_MATCH) & (decision.after.alarm != Alarm.LASTING)).nonzero()[0]):
        return
    after, event = decision.after, events[decision.noted[at]]
    wanted = list(zip(event.tolist(), after.queue[at].tolist(), after.alarm[at].tolist(), strict=True))
    indices = np.unique(event).tolist()
    texts = dict(zip(indices, source.events_json(indices), strict=True))
    notes, shared = {}, dict[object, bytes]()  # many queues must not mean many copies of an event
    for index, queue, alarm in set(wanted):
        defined = policies.definitions[queue]
        key = defined.settings.key if alarm == Alarm.OPEN else None
        if (own := (index, key, defined.key_changes, alarm == Alarm.LISTENING)) not in shared:
            rest = (texts[index], source.version) if key is None else (key_json(texts[index], key), 0)
            fields = defined.key_changes, *rest
            shared[own] = encode_note(Heard(*fields, source.matched_at) if own[-1] else Note(*fields))
        notes[index, queue, alarm] = shared[own]
    after.note[at] = np.fromiter(map(notes.__getitem__, wanted), np.object_, len(wanted))
