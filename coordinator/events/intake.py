"""Validates a publish request, and turns it into a `Publication`.

Only what does not depend on the cluster's state is checked here: the header's fields and the structure of the
payload. The workers validate the events themselves. A publisher tends to repeat its name and the shape of its
batches, so both are checked once and then remembered.
"""

import zlib
from collections.abc import Sequence
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import Scope, qualified
from pubsub_cluster.coordinator.events.batch_headers import BatchShape, BatchShapeCache
from pubsub_cluster.coordinator.events.publish_queue import Publication
from pubsub_cluster.language.names import check_name
from pubsub_cluster.protocol.batch_ids import is_generated
from pubsub_cluster.protocol.messages import Answer, Buffer, PublishRequest
from pubsub_cluster.registry.clock import Clock, check_timestamp

ANSWERS: dict[Any, Answer] = {answer.value: answer for answer in Answer}
SENDERS_MAX = 4_096
SAMPLED_BYTES = 4_096


class _Sender(NamedTuple):
    publisher: str  # qualified, like the owner
    owner: str | None


class Intake:
    """Turns requests into publications. Names and batch headers that repeat are checked once."""

    def __init__(self, limits: Limits, clock: Clock) -> None:
        self._limits, self._clock = limits, clock
        self._forms = BatchShapeCache(limits)
        self._senders: dict[tuple[Scope, str], _Sender] = {}
        self._short_name_max = limits.name_size_bytes_max // 4  # characters that fit however they encode

    def read(self, request: PublishRequest, scope: Scope, now_s: float) -> Publication:
        """Return the publication of a request that arrived at `now_s`.

        Raises
        ------
        ProtocolError, LimitError
            A header field or a buffer is wrong.
        """
        _, _, header, frames = request
        name, batch_id = header.publisher, header.batch_id
        sender = self._senders.get((scope, name)) if type(name) is str else None
        publisher, owner = sender or self._new_sender(scope, name)
        if type(batch_id) is not str or not 0 < len(batch_id) <= self._short_name_max:
            check_name(batch_id, what="batch id", limits=self._limits, error=ProtocolError)
        answer = ANSWERS.get(header.answer) if type(header.answer) is str else None
        if answer is None:
            raise ProtocolError("unknown `answer` mode", seen=header.answer, limit=list(Answer))
        if header.after is not None and type(header.after) is not str:
            raise ProtocolError("`after` must be a batch id", seen=header.after)
        if type(header.ordered) is not bool:
            raise ProtocolError("`ordered` must be true or false", seen=header.ordered)
        if header.on_beat is not None and type(header.on_beat) is not bool:
            raise ProtocolError("`on_beat` must be true or false", seen=header.on_beat)
        if header.at is not None:
            self._clock.check(header.at)
        form, buffers, size_bytes = self._forms.read(header.batch, header.sizes, frames)
        if header.valid_until is not None:
            check_timestamp("valid_until", header.valid_until)
        is_dry_run = bool(header.dry_run)
        return Publication(
            ("dry run" if is_dry_run else "batch", publisher, batch_id),
            answer,
            bool(header.ids),
            header.at,
            form,
            buffers,
            size_bytes,
            alone=is_dry_run,
            valid_until=None if is_dry_run else header.valid_until,
            is_dry_run=is_dry_run,
            received_s=now_s,
            fingerprint=fingerprint(form, frames, size_bytes, batch_id, request.request),
            tenant=scope.tenant,
            owner=owner,
        )

    def _new_sender(self, scope: Scope, name: Any) -> _Sender:
        check_name(name, what="publisher", limits=self._limits, error=ProtocolError)
        if len(self._senders) >= SENDERS_MAX:
            self._senders.clear()
        sender = _Sender(qualified(scope.tenant, name), qualified(scope.tenant, scope.owner))
        self._senders[scope, name] = sender
        return sender


def fingerprint(
    form: BatchShape, frames: Sequence[Buffer], size_bytes: int, batch_id: str, request: str
) -> int:
    """Return 64 bits that tell a retried batch from another that reuses its id.

    The outbox stores them, so they must not change.
    """
    # The client's own ids are random, so bulk publishing need not pay for a pass over every byte.
    is_sampled = size_bytes > SAMPLED_BYTES and is_generated(batch_id, request)
    checksum = size_bytes
    for buffer in frames:
        checksum = zlib.crc32(buffer[:SAMPLED_BYTES] if is_sampled else buffer, checksum)
    return form.batch_crc << 32 | checksum
