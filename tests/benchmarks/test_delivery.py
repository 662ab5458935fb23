"""The multicast benchmark: interested receivers, and message and waste ratios."""

import numpy as np

from benchmarks.papers.delivery import TARGETS, Account, Outcome, groups_of, interested, outcome
from pubsub_cluster.papers.common.measuring.runner import Results
from pubsub_cluster.papers.common.workloads.rules import matching
from pubsub_cluster.papers.riabov.stock import Stock
from pubsub_cluster.tuner.multicast.groups import GroupOptions

STOCK = Stock(subscriptions=600, receivers=30)
EVENTS = 40


def test_interested_receivers_are_the_owners_of_matching_rules() -> None:
    found, rules, receiver_of = interested(STOCK, 7, EVENTS), STOCK.rules(), STOCK.receiver_of()
    for event in range(EVENTS):
        rows = matching(rules, STOCK.events(EVENTS, 7).value[event])
        expected = np.unique(receiver_of[rows]).tolist()
        assert np.flatnonzero(found.is_interested[event]).tolist() == expected
    assert found.counts.sum() == len(found.notifications().event)


def test_higher_threshold_gives_more_messages_and_less_waste() -> None:
    batch = interested(STOCK, 2_048, EVENTS).notifications()
    groups = groups_of(STOCK, GroupOptions(group_count=8))
    found = [outcome(groups, STOCK, batch, EVENTS, threshold) for threshold in (0.0, 0.5, 1.0)]
    assert [one.messages for one in found] == sorted(one.messages for one in found)
    assert [one.wasted for one in found] == sorted((one.wasted for one in found), reverse=True)
    assert found[0].messages < 0.5 < found[2].messages <= 1.0
    assert found[2].wasted == 0.0 < found[0].wasted


def test_message_and_waste_ratios_are_relative_to_unicast_and_all_receipts() -> None:
    batch = interested(STOCK, 0, EVENTS).notifications()
    zero, two = np.zeros(1, np.int64), np.full(1, 2)
    found = Outcome.of(batch, Account(two, 10 * two, two, unicasts=5))
    assert found == ((5 + 2) / len(batch.event), 2 / (5 + 20))
    assert Outcome.of(batch, Account(zero, zero, zero, len(batch.event))) == (1.0, 0.0)
    found.add_to(results := Results(), "x")
    assert [(one.figure, one.value) for one in results.figures()] == [
        (f"x: {name}", 100 * share) for name, share in zip(TARGETS, found, strict=True)
    ]
