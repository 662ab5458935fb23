"""Takes some events of a payload, by range or by position, without re-encoding them."""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.protocol.batch.payload import Buffer, Payload
from pubsub_cluster.protocol.batch.validation import INTEGER_BYTES

_ITEM_BYTES = {**INTEGER_BYTES, "float64": 8, "bool": 1}


def slice_payload(payload: Payload, start: int, stop: int) -> Payload:
    """Return events [start, stop) of a payload.

    Parameters
    ----------
    payload : Payload
        As one of `protocol.batch.payload` makes it.
    start, stop : int
        Not beyond its events.

    Returns
    -------
    Payload
        Its buffers are views of the old ones where offsets do not have to begin at 0 again.
    """
    header = {**payload.header, "event_count": stop - start}
    buffers = list(_cut(payload, start, stop))
    refused = {at - start: error for at, error in payload.refused.items() if start <= at < stop}
    return Payload(header, buffers, refused)


def pieces_of(payload: Payload, event_count: int) -> Iterator[tuple[int, Payload]]:
    """Yield (first event index, slice) for slices of at most `event_count` events.

    Equal-sized slices share a header object, so that a reader needs to parse it only once.
    """
    header: dict[str, Any] | None = None
    total = payload.header["event_count"]
    if total <= event_count:
        yield 0, payload
        return
    for start in range(0, total, event_count):
        piece = slice_payload(payload, start, min(start + event_count, total))
        if header is not None and piece.header == header:
            piece = piece._replace(header=header)
        header = piece.header
        yield start, piece


def take_payload(payload: Payload, positions: npt.NDArray[np.int64]) -> Payload:
    """Return copies of the events at `positions`, none of which may be refused."""
    rest = iter(payload.buffers)
    if payload.header["format"] != "columns":
        buffers = list(_take_texts(next(rest), next(rest), positions))
    else:
        buffers = [one for column in payload.header["columns"] for one in _take(column, rest, positions)]
    return Payload({**payload.header, "event_count": len(positions)}, buffers, {})


def _take(
    column: Mapping[str, Any], rest: Iterator[Buffer], positions: npt.NDArray[np.int64]
) -> Iterator[Buffer]:
    if column.get("valid"):
        yield np.frombuffer(next(rest), np.uint8)[positions].tobytes()
    if column.get("many"):
        offsets, positions = _take_ranges(next(rest), positions)
        yield offsets
    if column["type"] == "utf8":
        yield from _take_texts(next(rest), next(rest), positions)
    else:
        yield np.frombuffer(next(rest), f"u{_ITEM_BYTES[column['type']]}")[positions].tobytes()


def _take_texts(offsets: Buffer, data: Buffer, positions: npt.NDArray[np.int64]) -> tuple[Buffer, Buffer]:
    bounds, text = np.frombuffer(offsets, np.int64), memoryview(data)
    starts, stops = bounds[positions], bounds[positions + 1]
    taken = b"".join([text[start:stop] for start, stop in zip(starts.tolist(), stops.tolist(), strict=True)])
    return np.append(0, np.cumsum(stops - starts)).tobytes(), taken


def _take_ranges(offsets: Buffer, positions: npt.NDArray[np.int64]) -> tuple[Buffer, npt.NDArray[np.int64]]:
    """Return the offsets of the chosen lists, and the positions of their values."""
    bounds = np.frombuffer(offsets, np.int64)
    sizes = bounds[positions + 1] - bounds[positions]
    taken = np.append(0, np.cumsum(sizes))
    return taken.tobytes(), np.arange(taken[-1]) + np.repeat(bounds[positions] - taken[:-1], sizes)


def _cut(payload: Payload, start: int, stop: int) -> Iterator[Buffer]:
    rest = iter(payload.buffers)
    if payload.header["format"] != "columns":
        yield from _cut_texts(next(rest), next(rest), start, stop)
        return
    for column in payload.header["columns"]:
        yield from _cut_column(column, rest, start, stop)


def _cut_column(column: Mapping[str, Any], rest: Iterator[Buffer], start: int, stop: int) -> Iterator[Buffer]:
    if column.get("valid"):
        yield memoryview(next(rest))[start:stop]
    if column.get("many"):
        offsets = np.frombuffer(next(rest), np.int64)[start : stop + 1]
        yield _as_bytes(offsets - offsets[0])
        start, stop = int(offsets[0]), int(offsets[-1])
    if column["type"] == "utf8":
        yield from _cut_texts(next(rest), next(rest), start, stop)
    else:
        item = _ITEM_BYTES[column["type"]]
        yield memoryview(next(rest))[start * item : stop * item]


def _cut_texts(offsets: Buffer, data: Buffer, start: int, stop: int) -> tuple[Buffer, Buffer]:
    bounds = np.frombuffer(offsets, np.int64)[start : stop + 1]
    return _as_bytes(bounds - bounds[0]), memoryview(data)[bounds[0] : bounds[-1]]


def _as_bytes(array: Any) -> memoryview:
    return memoryview(array).cast("B")
