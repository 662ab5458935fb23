"""A short run of `queue_faults`, and its journal check."""

import pytest
from queue_faults import judge, run


@pytest.mark.cluster
def test_queues_survive_poison_neighbours_kills_resets_and_a_restore():
    outcome = run(
        seed=1, faults=2, kinds=("restores", "consumer", "receiver", "connection resets", "coordinator")
    )
    assert not outcome.violations
    assert outcome.kills["receiver"] == 1
    assert all(outcome.counts[name] for name in ("received", "dead letters", "events sent singly"))
    assert outcome.counts["alarms cleared"]


@pytest.mark.parametrize(
    ("batches", "message"),
    [([1, 1, 2, 1], []), ([2, 1], ["before"]), ([1], ["never got"]), ([1, 2, 3], ["got 0 as"])],
)
def test_journal_check_allows_only_duplicates(batches, message):
    sent = {("p", "b1", 0): 0, ("p", "b2", 0): 0}
    *_, violations = judge([["u0", "p", f"b{number}", 0, 0] for number in batches], sent, set(sent))
    assert len(violations) == len(message) and all(map(str.__contains__, violations, message))
