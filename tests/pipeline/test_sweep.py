"""A backtest, a keyed stream and a cluster's queue report the same. Spark's tasks run in this process."""

import itertools
import random
from datetime import UTC

import pyarrow as pa
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.pipeline.keyed import endings
from pubsub_cluster.pipeline.keyed.backtest import Sweep
from pubsub_cluster.pipeline.keyed.settings import backtest_settings
from pubsub_cluster.pipeline.layers import layers_of
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.task import MatchOptions
from pubsub_cluster.pipeline.rules import open_rules
from pubsub_cluster.pipeline.storage.layouts import select_layers
from tests.pipeline.alarm_history import START_S, History, random_case, told_in
from tests.pipeline.keyed_tasks import Tasks, run_task
from tests.simulation.cluster import SimulatedCluster
from tests.support.scale import scaled

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
ROOMS = {"key": "room", "order_by": "time"}
SETTINGS = [
    {"notify_cleared": True},
    {"key_ttl_s": 20},
    {"cooldown_s": 40, "key_ttl_s": 15},
    {"cooldown_s": 12, "repeat": True, "key_ttl_s": 30},
    {"notify_once": True, "key_ttl_s": 20},
    {"hold_s": 4, "notify_cleared": True},
    {"hold_s": 3, "cooldown_s": 20, "notify_cleared": True, "key_ttl_s": 20},
    {"cooldown_s": 15, "notify_cleared": True, "key_ttl_s": 25},
    {"repeat": True, "cooldown_s": 9, "hold_s": 3, "notify_cleared": True},
]
ROWS = ResultRows(
    pa.schema(dict.fromkeys(["event_id", "id", "owner", "state"], pa.string())), ("id", "owner")
)


def backtest(rules, events, batch_size, as_table, **settings):
    [selection] = select_layers(None, rules, [(0,)])
    clock = EventClock("time", rules.schema, UTC, 0, leaves_windows=True)
    sweep = Sweep(
        backtest_settings(**ROOMS, **settings), selection, ROWS, rules.limits, clock, Reporter(None)
    )
    batches = map(
        list, itertools.batched(sorted(events, key=lambda one: one["room"] or 0), batch_size, strict=False)
    )
    return told_in(run_task(selection, MatchOptions(clock, ROWS, describe=sweep), batches, as_table))


@pytest.mark.parametrize("seed", range(scaled(len(SETTINGS), at_least=len(SETTINGS))))
def test_a_backtest_equals_a_live_queue_and_a_stream_that_catches_up(seed, monkeypatch):
    rng, settings = random.Random(seed), SETTINGS[seed % len(SETTINGS)]
    monkeypatch.setattr(endings, "CASES_MAX", rng.choice([4, 1 << 10]))
    rules, events = random_case(rng, 100, is_tidy=(is_tidy := seed % 2 == 1))
    has_durations = bool(settings.keys() & {"cooldown_s", "hold_s"})
    with (
        SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster,
        cluster.client() as client,
    ):
        queue = History(client, rng, rule_count=0, **ROOMS, **settings, event_time=has_durations)
        client.subscribe_many(rules)
        for event in events:
            queue.publish([event], at=event["time"] * 10**6)
    assert len(queue.told) > 50

    layers = layers_of(open_rules(rules, None))
    for batch_size in 7, 100:
        assert backtest(layers, events, batch_size, is_tidy, **settings) == queue.told
    stream = Tasks(None)
    stream.settings = backtest_settings(**ROOMS, **settings)
    for batch in itertools.batched(events, rng.choice([5, 33]), strict=False):
        stream.run(
            layers, list(batch), (START_S + 10**6) * 10**6, has_event_windows=True, as_json=not is_tidy
        )
    assert told_in(stream.rows) == queue.told


@pytest.mark.parametrize("as_table", [True, False])
@pytest.mark.parametrize("clear_when", [None, "x < 2", "text < 2", "(x - y) / 3 < 0.1 * y", "x < y"])
def test_a_condition_is_tested_on_few_events(monkeypatch, clear_when, as_table):
    rng, counts, answer = random.Random(0), [], endings.Endings.answer
    events = [{"event_id": n, "room": 1, "time": START_S + n, "y": rng.random()} for n in range(2_000)]
    events = [
        one | {"x": rng.choice([x := 10 * rng.random()] * 9 + [None]), "text": str(x), "title": f"bike {x}"}
        for one in events
    ]
    rules = [
        {
            "id": "r",
            "expr": "x > 7 AND title CONTAINS 'bike'" if clear_when else "x > 7",
            "clear_when": clear_when,
        }
    ]
    monkeypatch.setattr(endings.Endings, "answer", lambda *given: counts.append(given[1]) or answer(*given))
    told = backtest(layers_of(open_rules(rules, None)), events, 500, as_table, notify_cleared=True)
    assert len(told) > 100 and sum(counts) <= 30
