"""A small sample of recent events, as they were published, for previews of subscriptions."""

import math
import time
from collections import deque
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

import msgspec
import numpy as np
from numpy.random import default_rng

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.protocol.batch.decode_columns import pick_events
from pubsub_cluster.protocol.batch.payload import Buffer, Payload
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.protocol.batch.validation import split_columns

SAMPLE_EVENTS = 1_000
SAMPLE_BYTES_MAX = 2 << 20
EVENTS_PER_BATCH = 250
"""Taken from one batch once the sample is full, so that it spans several."""
CPU_SHARE = 0.002
"""Time spent on refreshing a full sample, averaged over `BURST_S`."""
BURST_S = 5.0
FULL_SAMPLES_MAX = 64
"""With more tenants than this, each gets a smaller sample."""
_PICKED_COLUMNS_MAX = 128  # picking costs several array operations per column


class RecentEvents:
    """Copies some events of each batch without decoding them. Not thread-safe."""

    def __init__(self) -> None:
        self._pieces: deque[tuple[int, bytes]] = deque()  # event count, encoded payload
        self._event_count = self._size_bytes = 0
        self._is_full = False
        self._due_s = -math.inf

    @property
    def is_due(self) -> bool:
        """Whether the time budget allows a call of `add`."""
        return time.monotonic() >= self._due_s

    def add(self, header: Mapping[str, Any], buffers: Sequence[Buffer], tenant_count: int = 1) -> None:
        """Keep randomly chosen events of a checked payload, and drop the oldest. Tenants share budgets."""
        bytes_max = SAMPLE_BYTES_MAX * FULL_SAMPLES_MAX // max(tenant_count, FULL_SAMPLES_MAX)
        started_s, payload = time.thread_time(), Payload(dict(header), list(buffers), {})
        total = header["event_count"]
        fitting = total * (bytes_max // 2) // max(payload.size_bytes, 1)
        count = min(total, fitting, max(EVENTS_PER_BATCH, SAMPLE_EVENTS - self._event_count))
        if not count:
            return
        piece = msgspec.msgpack.encode((payload if count == total else subset(payload, count))[:2])
        if len(piece) <= bytes_max:
            self._keep(count, piece, bytes_max)
        if self._is_full or len(piece) > bytes_max:
            pause_s = (time.thread_time() - started_s) * tenant_count / CPU_SHARE
            self._due_s = max(self._due_s, time.monotonic() - BURST_S) + pause_s

    def encoded(self) -> bytes:
        """Return the sample for `decode_sample`, newest batch first."""
        return msgspec.msgpack.encode([msgspec.Raw(piece) for _, piece in reversed(self._pieces)])

    def _keep(self, count: int, piece: bytes, bytes_max: int) -> None:
        self._pieces.append((count, piece))
        self._event_count += count
        self._size_bytes += len(piece)
        while self._size_bytes > bytes_max or self._event_count - self._pieces[0][0] >= SAMPLE_EVENTS:
            count, piece = self._pieces.popleft()
            self._event_count -= count
            self._size_bytes -= len(piece)
            self._is_full = True


def decode_sample(data: Buffer) -> list[Payload]:
    """Return the payloads of `RecentEvents.encoded`."""
    return [Payload(header, buffers, {}) for header, buffers in msgspec.msgpack.decode(data)]


@lru_cache(16)
def _picked(total: int, count: int) -> I8:
    # Random, because a fixed stride would see only one phase of periodic events.
    return np.sort(default_rng(0).choice(total, count, replace=False))


def subset(payload: Payload, count: int) -> Payload:
    """Return a copy of `count` events of a checked payload."""
    header, buffers, _ = payload
    picked = _picked(header["event_count"], count)
    if header["format"] != "columns":
        offsets, data = np.frombuffer(buffers[0], "<i8"), memoryview(buffers[1])
        starts, stops = offsets[picked], offsets[picked + 1]
        ends = np.append(0, (stops - starts).cumsum())
        documents = [data[start:stop] for start, stop in zip(starts.tolist(), stops.tolist(), strict=True)]
        return Payload({**header, "event_count": count}, [ends.tobytes(), b"".join(documents)], {})
    if len(header["columns"]) > _PICKED_COLUMNS_MAX:
        return slice_payload(payload, 0, count)
    views = [pick_events(view, picked) for view in split_columns(header, buffers)]
    arrays = [
        one for view in views for one in (view.valid, view.list_offsets, view.text_offsets, view.values)
    ]
    return Payload({**header, "event_count": count}, [one.tobytes() for one in arrays if one is not None], {})
