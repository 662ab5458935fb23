"""Applies the match limit to visible subscriptions only.

The kernels also count expired and removed rows, so a batch that overflows them is matched again in pieces.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.matching.engine import MatchResult

SHRINK_FACTOR = 8
CANDIDATES_MIN = 1 << 20  # room for one event's invisible matches, however low the match limit is


def match_in_pieces(
    match_visible: Callable[[Payload, int], MatchResult], payload: Payload, error: LimitError, limit: int
) -> MatchResult:
    """Return the matches of a payload for which `match_visible` has raised `error`.

    That function takes a piece and the index of its first event.

    Raises
    ------
    LimitError
        More than `limit` matches are visible, a single event overflows, or `error` is about another limit.
    """
    event_count = payload.header["event_count"]
    size = _smaller(event_count, error)
    offsets, rows = [np.zeros(1, np.int64)], []
    start = total = 0
    while start < event_count:
        check_deadline("the validity of a very large number of matches")
        stop = min(start + size, event_count)
        try:
            piece = match_visible(slice_payload(payload, start, stop), start)
        except LimitError as again:
            size = _smaller(size, again)
            continue
        offsets.append(piece.event_offsets[1:] + total)
        rows.append(piece.rows.copy())  # a view would keep the invisible rows alive
        start, total = stop, total + len(piece.rows)
        if total > limit:
            raise too_many_matches(total, limit)
    return MatchResult(np.concatenate(offsets), np.concatenate(rows))


def _smaller(size: int, error: LimitError) -> int:
    if size <= 1 or error.fields.get("limit_name") != "matches_per_batch_max":
        raise error
    return max(1, size // SHRINK_FACTOR)
