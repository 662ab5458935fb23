"""Derives the readings of a decoded batch with the kernel."""

import numpy as np

from pubsub_cluster.language.expression import Reading
from pubsub_cluster.protocol.batch.raw_batch import NumberEntries, TextEntries
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER, KIND_TEXT
from pubsub_cluster.workers.kernels.parsing.readings import CODE_OF, read_values


def read_by_kernel(reading: Reading, entries: NumberEntries | TextEntries) -> NumberEntries:
    """The `raw_readings.Reader` of workers."""
    count = len(entries.event)
    if isinstance(entries, TextEntries):
        kind, whole, part, stop, data = KIND_TEXT, entries.start, np.zeros(count), entries.end, entries.data
    else:
        kind, whole, part, stop = KIND_NUMBER, entries.whole, entries.part, entries.whole
        data = np.zeros(0, np.uint8)
    values = kernel_input(whole, np.int64), kernel_input(part, np.float64), kernel_input(stop, np.int64)
    out = np.empty(count, np.uint8), np.empty(count, np.int64), np.empty(count, np.float64)
    read_values(CODE_OF[reading], kind, values, kernel_input(data, np.uint8), out)
    rows = np.flatnonzero(out[0])
    return NumberEntries(entries.event[rows], out[1][rows], out[2][rows])
