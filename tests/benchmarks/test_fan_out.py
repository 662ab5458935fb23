"""The fan-out benchmark's figures, from known times."""

from benchmarks.notifications.fan_out import NO_LISTENER, Round, summarise
from pubsub_cluster.papers.common.measuring.runner import Results


def test_sender_cpu_excludes_the_cost_of_matching():
    rounds = {
        "auto": [Round([2.0, 4.0, 3.0], 1.5)],
        "pubsub": [Round([6.0], 2.0)],
        "unicast": [Round([30.0], 20.5)],
        NO_LISTENER: [Round([1.0], 0.5)],
        "alone": [Round([4.0], 0)] * 3,
        "beside": [Round([last_ms], 0) for last_ms in (5.0, 2.0, 6.0)],
    }
    summarise(results := Results(), "2 processes", rounds)
    figures = {figure.figure.removeprefix("2 processes: "): figure for figure in results.figures()}
    assert figures["one event to the last receiver, ring, median"].value == 3.0
    assert figures["sender's CPU, ring / unicast"].value == 1.0 / 20.0
    assert figures["coordinator's CPU, ring / unicast"].value == 1.5 / 20.5
    assert figures["sender's CPU, pubsub / unicast"].value == 1.5 / 20.0
    suspended = figures["p99 beside a suspended listener / alone"]
    assert (suspended.value, suspended.spread) == (1.25, "0.5 to 1.5")
