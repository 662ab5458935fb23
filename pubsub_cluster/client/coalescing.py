"""Publishes a list of batches, and combines compatible batches into one request.

Each request has a fixed cost: a header, a reply and an entry in the reply cache. Batches with the same
integer columns are therefore concatenated, and the reply is split. If the cluster rejects the combined batch
(for too many matches, for example), its parts are retried one by one. The client also retries the later
batches that the cluster has refused in order to keep them behind the rejected batch.

Without this module, a list of W0 column batches takes 1.6 times as long at 100 events each, and 1.1 at 1,000.
"""

from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import aclosing
from itertools import islice
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.errors import BusyError, CallerError, LimitError, PoisonBatchError
from pubsub_cluster.calls.encoding import Batch, Publication
from pubsub_cluster.calls.matches import Matches, matches_from_reply, split_reply
from pubsub_cluster.client.session import Session
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.client.transport.send_order import is_out_of_order
from pubsub_cluster.protocol.messages import Op

PARTS_IN_FLIGHT = 5
"""The in-flight window is sent in this many parts: fewer coalesce better, but may leave workers idle."""
COALESCED_VALUES_MAX = 384 << 10
"""Maximum values in a coalesced batch: as many as the cluster matches at once."""


class BatchPublisher(NamedTuple):
    """The client functions that `publish_list` uses.

    Attributes
    ----------
    alone : callable
        Encodes one batch.
    stacked : callable
        Coalesces several; returns None if they are incompatible or their reply could not be split.
    anew : callable
        Publishes one batch and waits for its matches.
    """

    alone: Callable[[Batch], Coroutine[Any, Any, Publication]]
    stacked: Callable[[Sequence[Batch]], Coroutine[Any, Any, Publication | None]]
    anew: Callable[[Batch], Coroutine[Any, Any, Matches]]


class InFlight(NamedTuple):
    """A sent request and its batches; `event_counts` is filled only for coalesced batches."""

    request: Request
    publication: Publication
    batches: Sequence[Batch]
    event_counts: list[int]


async def publish_list(
    session: Session, batches: Sequence[Batch], in_flight: int, publisher: BatchPublisher
) -> AsyncGenerator[Matches]:
    """Publish batches with at most `in_flight` of them unanswered; yield their matches in order.

    No batch is left half-sent while the caller handles a result.

    Raises
    ------
    PubSubError
        A whole batch was rejected. Results of earlier batches have been yielded.
    """
    at_once = max(1, in_flight // PARTS_IN_FLIGHT)
    waiting: deque[InFlight] = deque()
    unanswered, invalid = 0, None
    source = iter(batches)
    try:
        while several := list(islice(source, at_once)):
            try:
                await _send(session, several, publisher, waiting)
            except CallerError as error:
                invalid = error
                break
            unanswered += len(several)
            has_failed = False  # then a further batch would only be refused behind the waiting ones
            while unanswered > (0 if has_failed else in_flight - at_once):
                first = waiting[0].request
                unanswered -= len(waiting[0].batches)
                async with aclosing(_answers(session, waiting.popleft(), publisher)) as answers:
                    async for matches in answers:
                        yield matches
                has_failed |= first.error is not None
        while waiting:
            async with aclosing(_answers(session, waiting.popleft(), publisher)) as answers:
                async for matches in answers:
                    yield matches
        if invalid is not None:
            raise invalid
    finally:
        for sent in waiting:
            session.connection.forget(sent.request)


async def _send(
    session: Session, batches: Sequence[Batch], publisher: BatchPublisher, waiting: deque[InFlight]
) -> None:
    """Send batches in as few requests as possible and append those to `waiting`."""

    async def send(publication: Publication) -> Request:
        needs = waiting[-1].request.place if waiting else None
        return await session.send(Op.PUBLISH, publication.fields, publication.buffers, needs)

    size = _coalesce_count(batches[0])
    for first in range(0, len(batches), size):
        stack = batches[first : first + size]
        publication = await publisher.stacked(stack) if len(stack) > 1 else None
        if publication is not None:
            request = await send(publication)
            waiting.append(InFlight(request, publication, stack, [_shape_of(batch)[1] for batch in stack]))
            continue
        for batch in stack:
            publication = await publisher.alone(batch)
            request = await send(publication)
            waiting.append(InFlight(request, publication, [batch], []))


def _coalesce_count(batch: Batch) -> int:
    """Return how many batches of this shape may be coalesced."""
    column_count, event_count = _shape_of(batch)
    return max(1, COALESCED_VALUES_MAX // (max(column_count, 3) * event_count)) if event_count else 1


def _shape_of(batch: Any) -> tuple[int, int]:
    """Return the column and event counts of a columnar batch; other batches count 0 events."""
    if type(batch) is not dict or not batch:
        return 0, 0
    column = next(iter(batch.values()))
    return len(batch), len(column) if isinstance(column, np.ndarray) and column.ndim == 1 else 0


async def _answers(session: Session, sent: InFlight, publisher: BatchPublisher) -> AsyncGenerator[Matches]:
    """Wait for a request's reply and yield the matches of each of its batches."""
    publication, batches = sent.publication, sent.batches
    try:
        message = await session.wait(sent.request)
    except (LimitError, PoisonBatchError, BusyError) as error:
        if len(batches) == 1 and not is_out_of_order(error):
            raise
        for batch in batches:
            yield await publisher.anew(batch)
        return
    if len(batches) == 1:
        yield matches_from_reply(message, publication.answer, publication.with_ids, publication.refused)
        return
    for matches in split_reply(message, publication.answer, sent.event_counts):
        yield matches
