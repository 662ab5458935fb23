"""Copies the strings of scanned events out of their documents."""

from pubsub_cluster.base.arrays import I1, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel
from pubsub_cluster.workers.kernels.parsing.entries import KIND_TEXT
from pubsub_cluster.workers.kernels.scalars import uintp


@kernel
def pack_texts(events: tuple[I8, I8], kind: I1, data: U1, bounds: tuple[I8, I8], out: U1) -> int:
    """Copy the texts to `out` and make `bounds` refer to it; return their size, or -1 if they do not fit."""
    event_first, event_stop = events
    start, stop = bounds
    size = 0
    for event in range(event_first.shape[0]):
        for entry in range(event_first[event], event_stop[event]):
            if kind[entry] == KIND_TEXT:
                source, count = start[entry], stop[entry] - start[entry]
                if size + count > out.shape[0]:
                    return -1
                for byte in range(count):
                    out[uintp(size + byte)] = data[uintp(source + byte)]
                start[entry], stop[entry] = size, size + count
                size += count
    return size
