"""Prepares the builder's input: live clauses, numbered predicates and probability estimates."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.code_space import CodeSpaces, LabelTests, build_code_spaces, gather_predicates
from pubsub_cluster.tuner.model.access import AccessPaths, find_access_paths
from pubsub_cluster.tuner.model.predicates import Predicates, number_predicates
from pubsub_cluster.tuner.model.source import (
    Clauses,
    Source,
    collect_source,
    gather,
    literal_uses,
    renumbered,
)
from pubsub_cluster.tuner.statistics.bits import bit_probabilities
from pubsub_cluster.tuner.statistics.selectivity import EventSample, EventStatistics, LabelStatistics


class BuildInput(NamedTuple):
    """Everything planning and packing need. `literal` maps catalogue literals to layout literals."""

    attribute_id: I4
    attribute_names: list[str]
    tests: LabelTests
    source: Source
    spaces: CodeSpaces
    predicates: Predicates
    literal: I4
    statistics: LabelStatistics
    ways: AccessPaths
    program_code: I4

    def clauses(self, picked: slice | I4 | I8) -> Clauses:
        """Return picked clauses with their literals numbered by the layout."""
        found = gather(self.source, picked)
        return found._replace(literal=self.literal[found.literal])


def prepare(
    catalogue: CatalogueReader, counts: CatalogueCounts, version: int, sample: EventStatistics | None
) -> BuildInput:
    """Collect live clauses, number their predicates and estimate probabilities; see `build_layout`."""
    source = collect_source(catalogue.columns, counts, version)
    use_count = literal_uses(source, counts.predicates)
    used = np.flatnonzero(use_count).astype(np.int32)
    gathered = gather_predicates(catalogue.columns, used)
    spaces, tests = build_code_spaces(gathered)
    names = [catalogue.attribute_name(int(attribute)) for attribute in gathered.attribute_id]
    events = EventSample() if sample is None else sample
    statistics = events.statistics(spaces, names)
    predicates, own_number = number_predicates(
        spaces, tests, used, use_count[used], source.clause_count, statistics.label
    )
    number = np.zeros(counts.predicates, np.int32)
    number[used] = own_number
    literal = np.repeat(2 * number, 2)
    literal[1::2] += 1
    bits = predicates.catalogue[predicates.point_count : predicates.slotted_count].tolist()
    likely = bit_probabilities([catalogue.predicate(bit) for bit in bits], events)
    ways = find_access_paths(spaces, predicates, statistics, likely)
    return BuildInput(
        gathered.attribute_id,
        names,
        tests,
        source,
        spaces,
        predicates,
        literal,
        statistics,
        ways,
        renumbered(source.program_code, number),
    )
