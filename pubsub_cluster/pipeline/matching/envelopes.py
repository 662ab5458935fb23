"""Applies the option `envelope` to the JSON events that a worker has read."""

from __future__ import annotations

import pyarrow as pa

from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.events import Events, documents_of
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.protocol.envelopes import unopened_warning
from pubsub_cluster.readers.envelopes.files import LOOKED_AT_LINES
from pubsub_cluster.readers.envelopes.table import Entry, Opener, envelope_of


def note_unopened(events: Events, notes: set[str]) -> None:
    """Add a warning to `notes` if one of the first events is an envelope."""
    if events.payload.header["format"] == "json":
        head = slice_payload(events.payload, 0, min(len(events.ids), LOOKED_AT_LINES))
        if found := next(filter(None, map(envelope_of, documents_of(head))), None):
            notes.add(unopened_warning(found, "the option envelope (--envelope) with "))


def opened(events: Events, envelope: str, rejects: Rejects, notes: set[str]) -> Events:
    """Replace each envelope by its events, which share its id and its kept columns."""
    texts: list[bytes] = []
    sources: list[int] = []
    entries: list[int] = []

    def reject(at: int, error: PubSubError) -> None:
        rejects.add_events(events.file, {at: error}, events.ids)

    for at, document in enumerate(documents_of(events.payload)):
        opener = Opener(envelope)
        try:
            found = opener.entries(document)
        except LimitError as error:
            reject(at, error)
            continue
        notes.update(opener.notes)
        for number, entry in enumerate([Entry(document)] if found is None else found):
            if entry.error is None:
                texts.append(entry.text)
                sources.append(at)
                entries.append(number)
            else:
                reject(at, entry.error)
    indices = pa.array(sources, pa.int64())
    return events._replace(
        payload=payload_from_documents("json", texts),
        ids=events.ids.take(indices),
        kept={name: values.take(indices) for name, values in events.kept.items()},
        entries=pa.array(entries, pa.int32()),
    )
