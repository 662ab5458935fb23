"""Estimates the values of arithmetic terms on sampled events, in doubles and without array positions."""

import contextlib

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.expression import Arithmetic, Reference, Term, full_name
from pubsub_cluster.language.values import number_keys_float64
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, NumberEntries, RawBatch
from pubsub_cluster.tuner.statistics.event_rows import text_list

_OPERATIONS = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide, "%": np.fmod}


def term_entries(term: Term, events: RawBatch) -> AttributeEntries:
    """Return the values of a term, as if it were an attribute of the events."""
    with np.errstate(all="ignore"):
        values = _values(term, events)
    known = np.flatnonzero(np.isfinite(values))
    return AttributeEntries(NumberEntries(known.astype(np.int32), *number_keys_float64(values[known])))


def _values(term: Term, events: RawBatch) -> F8:
    """Return a value for each event, which is not finite if it has none."""
    if isinstance(term, Arithmetic):
        result: F8 = _OPERATIONS[term.operator](_values(term.left, events), _values(term.right, events))
        return result
    if not isinstance(term, Reference):
        return np.full(events.event_count, float(term))
    values = np.full(events.event_count, np.nan)
    numbers, texts, _ = events.attributes.get(full_name(term.path), AttributeEntries())
    if numbers is not None:
        values[numbers.event] = np.where(
            np.abs(numbers.part) >= 1, numbers.part, numbers.whole + numbers.part
        )
    if texts is not None and term.as_number:
        for event, text in zip(texts.event.tolist(), text_list(texts), strict=True):
            with contextlib.suppress(ValueError):
                values[event] = float(text)
    return values
