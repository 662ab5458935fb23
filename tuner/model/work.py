"""Prepares the builder's input: live clauses, numbered predicates and probability estimates.

The first estimates show which tests to defer (`deferral`), what to compute for every event (`computed`) and
which rows to keep from other tenants (`tenants`). The clauses are changed accordingly and numbered again.
"""

from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.shm.index.code_space import build_code_spaces, gather_predicates
from pubsub_cluster.tuner.model.access import find_access_paths
from pubsub_cluster.tuner.model.build_input import BuildInput
from pubsub_cluster.tuner.model.candidates import row_chances
from pubsub_cluster.tuner.model.computed import choose_computed
from pubsub_cluster.tuner.model.computed_attributes import ComputedAttributes
from pubsub_cluster.tuner.model.deferral import choose_deferred
from pubsub_cluster.tuner.model.predicates import number_predicates
from pubsub_cluster.tuner.model.source import (
    Source,
    collect_source,
    literal_uses,
    renumbered,
    with_required,
    without,
)
from pubsub_cluster.tuner.statistics.bits import BitEstimates, estimate_bits
from pubsub_cluster.tuner.statistics.selectivity import EventSample, EventStatistics

__all__ = ["BuildInput", "prepare"]
BROAD_CHANCE = 0.001
"""A row is broad if it is a candidate for this share of the events."""
CANDIDATES_MIN = 64.0
"""Per event, of all broad rows."""


def prepare(
    catalogue: CatalogueReader,
    counts: CatalogueCounts,
    version: int,
    sample: EventStatistics | None,
    rows: I4 | None = None,
) -> BuildInput:
    """Collect live clauses, number their predicates and estimate probabilities; see `build_layout`."""
    events = EventSample() if sample is None else sample
    source = collect_source(catalogue.columns, counts, version, rows)
    computed = ComputedAttributes(counts.predicates)

    def estimate(bits: I4) -> BitEstimates:
        return estimate_bits(catalogue.predicates(bits), events)

    work = _numbered(catalogue, source, computed, events, estimate)
    deferred = choose_deferred(work)
    tenants = row_tenants(catalogue, counts, work)
    source, broad = choose_computed(catalogue, work, computed, tenants), broad_default_rows(work, tenants)
    if not (len(deferred) or computed.names or len(broad)):
        return work
    known, estimates = (
        work.predicates.catalogue[work.predicates.point_count : work.predicates.slotted_count],
        work.bits,
    )
    del work
    source = without(source, deferred, computed.predicate_stop)
    if len(broad):
        source = with_required(source, broad, computed.default_tenant_literal())
    return _numbered(
        catalogue, source, computed, events, lambda bits: estimates.picked(known.searchsorted(bits))
    )


def _numbered(
    catalogue: CatalogueReader,
    source: Source,
    computed: ComputedAttributes,
    events: EventStatistics,
    estimate: Callable[[I4], BitEstimates],
) -> BuildInput:
    """Number the predicates of a source; `estimate` takes the catalogue predicates of the bits, ascending."""
    use_count = literal_uses(source, computed.predicate_stop)
    used = np.flatnonzero(use_count).astype(np.int32)
    gathered = gather_predicates(catalogue.columns, used[used < computed.predicate_first])
    names = [catalogue.attribute_name(int(attribute)) for attribute in gathered.attribute_id]
    gathered = computed.added_to(gathered, names, used)
    spaces, tests = build_code_spaces(gathered)
    statistics = computed.statistics(spaces, names, events)
    filed_count = source.clause_count + len(source.program_row)
    predicates, own_number = number_predicates(
        spaces, tests, gathered.predicate_id, use_count[used], filed_count, statistics.label
    )
    number = np.zeros(computed.predicate_stop, np.int32)
    number[used] = own_number
    literal = np.repeat(2 * number, 2)
    literal[1::2] += 1
    bits = estimate(predicates.catalogue[predicates.point_count : predicates.slotted_count])
    return BuildInput(
        gathered.attribute_id,
        names + computed.names,
        tests,
        source,
        spaces,
        predicates,
        literal,
        statistics,
        find_access_paths(spaces, predicates, statistics, bits.probability),
        renumbered(source.program_code, number),
        computed.predicate_first,
        bits,
        computed.column(len(names)),
    )


def row_tenants(catalogue: CatalogueReader, counts: CatalogueCounts, work: BuildInput) -> I8 | None:
    """Return the tenant key of each layout row; None if no clause is of a named tenant."""
    tenants = RowTenants(catalogue)
    if TENANT_ATTRIBUTE in work.attribute_names and tenants.follow(counts.owners):
        return tenants.of(work.source.row_catalogue)
    return None


def broad_default_rows(work: BuildInput, tenants: I8 | None) -> I8:
    """Return the default tenant's broad rules, which get an equality on the tenant in the layout.

    Named tenants have one in the catalogue. Without it, ``status != "ok"`` is a candidate for the events of
    every tenant. It has a price too: the default tenant's single events must then be given the tenant
    attribute. So a few candidates are left as they are.
    """
    if tenants is None or tenants.all():
        return np.zeros(0, np.int64)
    chance = row_chances(work)
    rows = np.flatnonzero((tenants == 0) & (chance >= BROAD_CHANCE))
    return rows if chance[rows].sum() >= CANDIDATES_MIN else rows[:0]
