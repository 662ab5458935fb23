"""The observed work of matching, against the clusters that the plain reference visits."""

from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.kernels.matching.observe import CANDIDATES, PLACES, PROBES
from pubsub_cluster.workers.matching.engine import MatchEngine
from tests.support.configurations import configurations
from tests.support.matching_cases import Case, raw_batch
from tests.support.scale import scaled
from tests.support.strategies import cases
from tests.workers.kernels import reference_match


@pytest.mark.long
@settings(max_examples=scaled(40))
@given(case=cases(), data=st.data())
def test_observed_counts_agree_with_the_reference(case: Any, data: st.DataObject) -> None:
    """Clusters met and candidates agree, of tables and slots; a table's cluster takes a probe."""
    catalogue = Case(case.expressions, case.schema)
    counts = catalogue.writer.counts()
    natural = build_layout(catalogue.reader, counts, 1, None, 1, 3)
    configuration = data.draw(configurations(natural))
    layout = build_layout(catalogue.reader, counts, 1, None, 1, 3, configuration)
    engine = MatchEngine(catalogue.reader, case.schema)
    engine.attach_layout(1, layout)
    base = engine._generations[1].base
    values = [flatten_event(event, case.schema, DEFAULT_LIMITS) for event in case.events]
    encoded = base.encode(raw_batch(values))
    seen = base.observe(encoded, len(values))
    assert seen.event_count == len(values)
    places, candidates = reference_match.observe_events(base._tables, encoded.tables)
    for sums, kind in ((places, PLACES), (candidates, CANDIDATES)):
        assert [int(seen.work[:-1, kind].sum()), *seen.work[-1:, kind].tolist()] == sums
    assert (seen.work[:-1, PROBES] >= seen.work[:-1, PLACES]).all()
    assert len(seen.work) == len(layout.table_mode) + 1
    again = base.observe(encoded, len(values))
    assert np.array_equal(again.work, seen.work), "scratch was not left clean"
