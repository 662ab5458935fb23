"""Confirms a new subscription's check on retained events, with the workers' evaluator."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow
from pubsub_cluster.workers.checks.checker import Checker
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.matching.warm_up import one_event_payloads


class RetainedCheck:
    """The check of one normal form, in a catalogue of its own."""

    def __init__(self, form: NormalForm, schema: Schema, limits: Limits) -> None:
        writer = CatalogueWriter.in_memory(1)
        writer.append_many([NewRow(1, "the new subscription", None, form)])
        self._checker = Checker(CatalogueReader.of(writer))
        self._meter = RowMeter(self._checker.catalogue)
        self._scanner = Scanner(NameTable(schema, limits), wants_all=False)

    def confirm(self, header: Mapping[str, Any], buffers: Sequence[bytes], event_idx: I4) -> I8:
        """Return the indices of those of a batch's ascending events that pass."""
        names = self._scanner.names
        batch = EventBatch(header, buffers, names, names.schema, names.limits, scanner=self._scanner)
        offsets = event_idx.searchsorted(np.arange(batch.event_count + 1))
        return self._checker.confirm(batch, offsets, np.zeros(len(event_idx), np.int64), self._meter)


def warm_up() -> None:
    """Load or compile the kernels, by confirming one check on each form of batch."""
    form = ExpressionReader().normalised("a + a > 1")
    for payload in one_event_payloads():
        buffers = list(map(bytes, payload.buffers))
        RetainedCheck(form, EMPTY_SCHEMA, DEFAULT_LIMITS).confirm(
            payload.header, buffers, np.zeros(1, np.int32)
        )
