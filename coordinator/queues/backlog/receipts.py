"""Writes and reads receipts, many at a time. Each has its queue's token, its lease and its sequence."""

import contextlib

import msgspec
import orjson

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.coordinator.queues.backlog.queues import Queue

_decode_sequences = msgspec.json.Decoder(list[int]).decode


def receipts_of(queue: Queue, lease: int, sequences: list[int]) -> orjson.Fragment:
    """Return the JSON of a list of receipts."""
    return orjson.Fragment(_as_json(queue, lease, sequences))


def read_receipts(queue: Queue, receipts: list[str]) -> dict[int, list[int]]:
    """Return the sequences by lease; raises `CallerError`."""
    # Mostly all are of one lease, and often consecutive. Writing them again shows whether a guess was right.
    with contextlib.suppress(ValueError, TypeError, IndexError):
        token, number, first = receipts[0].split("-")
        sequences = list(range(int(first), int(first) + len(receipts)))
        if not receipts[-1].endswith(f"-{sequences[-1]}"):
            sequences = _decode_sequences(f"[{','.join(receipts).replace(f'{token}-{number}-', '')}]")
        if min(sequences) > 0 and _as_json(queue, int(number, 16), sequences) == orjson.dumps(receipts):
            return {int(number, 16): sequences}
    by_lease: dict[int, list[int]] = {}
    for receipt in receipts:
        try:
            token, number, sequence = receipt.split("-")
            by_lease.setdefault(int(number, 16), []).append(int(sequence))
        except ValueError:
            token = ""
        if token != queue.defined.token:
            raise CallerError(
                f"this is not a receipt of the queue `{queue.name}`",
                seen=receipt,
                remedy="Pass each item's `receipt` unchanged. None of these receipts was applied.",
            )
    return by_lease


def _as_json(queue: Queue, lease: int, sequences: list[int]) -> bytes:
    if not sequences:
        return b"[]"
    opening = orjson.dumps(f"{queue.defined.token}-{lease:x}-")[:-1]
    return b'[%b%b"]' % (opening, orjson.dumps(sequences)[1:-1].replace(b",", b'",' + opening))
