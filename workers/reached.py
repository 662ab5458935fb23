"""Picks, among the rows that share a test, one that the events of a batch needed it for.

A test that runs before the index does not know its rows. Of ``s = 1 AND P`` and ``s = 2 AND P``, only the
first needs ``P`` for an event with ``s = 1``.
"""

import time
from collections.abc import Callable, Iterable
from functools import cache

import numpy as np

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.checks.storage import CARRIERS
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.reference.normal_form import Values, literals_hold, predicate_holds
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values
from pubsub_cluster.shm.catalogue import CatalogueReader

SAMPLE_EVENTS, SAMPLE_VALUES = 16, 256
"""The events that are looked at, and the values of each of their attributes."""
SEARCH_S_MAX = 0.25
"""Other batches wait for the worker meanwhile. It is enough for some thousands of rows."""


def first_reached(
    catalogue: CatalogueReader, rows: Iterable[int], raw: RawBatch, is_shared: Callable[[Predicate], bool]
) -> int | None:
    """Return the first row whose plain conditions leave it to the shared test, in a sample of the events."""
    until_s = time.thread_time() + SEARCH_S_MAX
    events = [
        {name: each[:SAMPLE_VALUES] for name, each in event_values(raw, event).items()}
        for event in _sample(raw)
    ]

    def truth(predicate: Predicate, values: Values) -> bool | None:
        if predicate.attribute == TENANT_ATTRIBUTE:  # the rows are the tenant's own, but `raw` lacks its key
            return True
        if predicate.text_operator in CARRIERS or time.thread_time() > until_s:
            return None
        if predicate.kind >= PredicateKind.TEXT:  # it may be slow itself, so it is not run
            names = predicate.attribute, *predicate.also_in
            return None if any(name is None or name in values for name in names) else False
        return predicate_holds(predicate, values)

    truths = cache(lambda predicate: [truth(predicate, values) for values in events])
    for row in rows:
        form = catalogue.normal_form(row)
        shared = [is_shared(predicate) for predicate in form.predicates]
        cases = set(zip(*map(truths, form.predicates), strict=True))
        if time.thread_time() > until_s:
            break
        if any(_needs(form, case, shared) for case in cases):
            return row
    return None


def _needs(form: NormalForm, truth: tuple[bool | None, ...], shared: list[bool]) -> bool:
    """Return whether some part of a form that has the shared test can hold; None stands for either value."""

    def may_hold(literal: int) -> bool:
        return truth[literal >> 1] != bool(literal & 1)

    tested = {at for at, is_shared in enumerate(shared) if is_shared and truth[at] is None}
    if form.clauses is not None:
        clauses = (clause for clause in form.clauses if any(literal >> 1 in tested for literal in clause))
        return any(all(map(may_hold, clause)) for clause in clauses)
    return bool(tested) and literals_hold(form, may_hold)


def _sample(raw: RawBatch) -> list[int]:
    """Return events in proportion to their size, since one long text can take all the time."""
    size = np.ones(raw.event_count)
    for numbers, texts, _ in raw.attributes.values():
        if numbers is not None:
            size += np.bincount(numbers.event, minlength=len(size))
        if texts is not None:
            size += np.bincount(texts.event, 1 + texts.end - texts.start, len(size))
    # Multiples of the golden ratio spread evenly, and cannot fall in step with a pattern in the events.
    shares = np.arange(1, SAMPLE_EVENTS + 1) * (5**0.5 - 1) / 2 % 1
    return sorted(set(size.cumsum().searchsorted(shares * size.sum()).tolist()))
