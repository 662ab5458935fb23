"""Matches events with a built layout."""

from collections.abc import Sequence
from typing import Any

from pubsub_cluster.language.schema import Schema
from pubsub_cluster.workers.matching.engine import MatchEngine
from tests.support.matching_cases import raw_batch, rows_of_events


def answers(part: Any, values: Sequence[Any], schema: Schema) -> list[list[int]]:
    """Return the handles that a mapped part gives for each event."""
    engine = MatchEngine(part.catalogue, schema)
    assert part.layout is not None
    engine.attach_layout(1, part.layout)
    found = rows_of_events(engine.match(raw_batch(values), 1, part.layout.counts))
    return [part.catalogue.columns.handle[rows].tolist() for rows in found]
