"""A batch job with a key returns what a stream or a queue would have reported, by the events' own times."""

import json
import random
import warnings
from datetime import UTC, date, datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.pipeline import RunningCluster, match, match_events, match_files
from pubsub_cluster.pipeline.keyed import pieces
from pubsub_cluster.pipeline.keyed.event_rows import EventRows
from pubsub_cluster.pipeline.keyed.replay import Replayer
from pubsub_cluster.pipeline.layers import layers_of
from pubsub_cluster.pipeline.matching.engine import engine_of
from pubsub_cluster.pipeline.matching.event_clock import HORIZON_US, EventClock
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.rules import open_rules
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.timing import Timing
from pubsub_cluster.protocol.batch.inputs import payload_of
from tests.pipeline.alarm_history import History, random_rule, told_in
from tests.pipeline.keyed_site import WARM, Site
from tests.pipeline.keyed_tasks import DETAILS, INPUT, RESULT, Tasks
from tests.support.scale import scaled

START_S, DAY_S = 1_600_000_000, 86_400
SETTINGS = [
    {"notify_cleared": True},
    {"key_ttl_s": 20},
    {"cooldown_s": 40, "key_ttl_s": 15},
    {"cooldown_s": 12, "repeat": True, "key_ttl_s": 30},
    {"notify_once": True, "key_ttl_s": 20},
    {"hold_s": 4, "event_time": True, "notify_cleared": True},
    {"hold_s": 3, "cooldown_s": 20, "event_time": True, "notify_cleared": True, "key_ttl_s": 20},
    {"cooldown_s": 15, "notify_cleared": True, "key_ttl_s": 25},
]
ROOMS = {"key": "room", "order_by": "time"}
DECEMBER = {"id": "december", "expr": "price > 1", "valid_from": "2020-12-01", "valid_until": "2020-12-15"}


def random_case(rng, count, now_s=START_S):
    """Return rules, of which some begin or end among the events, and readings in the order of their times."""
    events = []
    for n in range(count):
        now_s += rng.choice([0, 1, 2, 3, 3, 9, 14]) + 40 * DAY_S * (rng.random() < 0.02)
        reading = {"celsius": rng.choice([*range(10), 9, 9, None]), "tags": rng.sample("abc", 2)}
        events.append({"event_id": n, "room": rng.choice([1, 1, 1, 2, 2, 3, None]), "time": now_s} | reading)
    rules = [random_rule(rng, f"r{n}") for n in range(10)]
    for rule in rules[:3]:
        first, last = sorted(rng.sample(sorted({one["time"] * 10**6 for one in events}), 2))
        rule |= {"valid_from": first, "valid_until": last}
    return rules, events


def replayed(spark, rules, events, **settings):
    """Run the two tasks of a backtest in this process."""
    settings, clock = Timing.of(None, **settings).settings, EventClock("time", rules.schema, 0)
    [selection], table = select_layers(spark, rules, [(0,)]), pa.Table.from_pylist(events)
    engine, piece = engine_of(selection), Events(payload_of(table), table["event_id"].chunk(0))
    found = clock.admit(engine, piece.payload, engine.match(piece.payload, None))
    rows = pa.table(EventRows(settings, HORIZON_US)(piece, found, table["event_id"].to_numpy())).to_pylist()
    batches = pa.Table.from_pylist(rows, INPUT).sort_by("__psc_bucket").to_batches(7)
    replayer = Replayer(
        settings, selection, RESULT, DETAILS, rules.limits, HORIZON_US, clock=clock, reporter=Reporter(None)
    )
    return [
        row | one for batch in replayer(batches) for row in batch.to_pylist() for one in row["__psc_alerts"]
    ]


@pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
@pytest.mark.parametrize("seed", range(scaled(1, at_least=1)))
def test_it_equals_a_stream_and_a_queue_that_get_each_event_at_its_time(spark, monkeypatch, seed):
    rng, now_s = random.Random(seed), START_S
    with Cluster(shards=1, replicas=1, pin=False, injected_clock=True) as cluster:
        for number, settings in enumerate(ROOMS | one for one in SETTINGS):
            rules, events = random_case(rng, 120, now_s)
            layers, stream = layers_of(open_rules(rules, spark)), Tasks(spark, **settings)
            for event in events:
                stream.run(layers, [event], (now_s := event["time"]) * 10**6)
            assert len(expected := told_in(stream.rows)) > 10
            for size_bytes in 1 << 20, 600:
                monkeypatch.setattr(pieces, "PIECE_SIZE_BYTES", size_bytes)
                assert told_in(replayed(spark, layers, events, **settings)) == expected, settings
            if stream.settings.holds and not stream.settings.event_time:
                continue  # the queue would use a timer
            with RunningCluster(cluster.data_dir, tenant=f"t{number}").client() as client:
                queue = History(client, rng, rule_count=0, **settings)
                client.subscribe_many(rules)
                for event in events:
                    queue.publish([event], at=event["time"] * 10**6)
            assert queue.told == expected, settings


@pytest.mark.filterwarnings("ignore::pubsub_cluster.PubSubWarning")
def test_its_rows_are_those_of_a_stream_however_the_events_are_partitioned(spark, tmp_path):
    rules, events = random_case(rng := random.Random(1), 120)
    rules, events = rules[3:], [one for one in events if one["room"] and one["time"] < START_S + DAY_S]
    options = ROOMS | SETTINGS[5] | {"cooldown_s": 9, "keep": ["celsius"], "metadata": True}
    site = Site(spark, tmp_path, rules, **options)
    events = site.add(events)
    site.start(once=True).awaitTermination()
    expected = sorted(site.rows(), key=lambda row: (row["event_id"], row["id"]))
    rng.shuffle(events)
    frame = spark.createDataFrame(
        events, "event_id long, room long, time long, celsius long, tags array<string>"
    )
    frame = frame.selectExpr("*", "unhex('ff') row_hash").repartition(3)
    found = match_events(frame, site.rules, **options).orderBy("event_id", "id").collect()
    assert len(expected) > 10 and [row.asDict() for row in found] == expected


def readings(spark):
    return spark.sql(
        "SELECT event_id, room, timestamp_seconds(1600000000 + 60 * minute) time, celsius, minute, true flag "
        "FROM VALUES (1, 'a', 0, 9.0), (2, 'a', 5, 9.5), (3, 'a', NULL, 1), (4, 'a', 6, 7), (5, 'a', 7, 5), "
        "(6, 'b', 0, 9) AS t(event_id, room, minute, celsius)"
    )


def test_rejects_invalid_rules_and_typed_rules(spark):
    rules = [WARM, {"id": "typed", "expr": "CELSIUS >= 9"}, {"id": "typo", "expr": "celsius >"}]
    options = ROOMS | {"hold_s": 300, "notify_cleared": True}
    result = match_events(
        readings(spark), rules, per_event=True, keep={"celsius": "a.b"}, **options
    ).collect()
    rows = sorted((row for row in result if row.reject is None), key=lambda row: row.sequence)
    assert [(row.event_id, sorted(row.ids), row.state, row.key) for row in rows] == [
        (2, ["typed", "warm"], "matched", "a"),
        (4, ["typed"], "cleared", "a"),
        (5, ["warm"], "cleared", "a"),
    ]
    untimed, typo = (json.loads(row.reject) for row in result if row.reject is not None)
    assert (untimed["first"], typo["id"]) == ("3", "typo") and "no time in 'time'" in untimed["reason"]
    with pytest.raises(CallerError, match="skip_invalid_rules"):
        match(readings(spark), rules, **options)


def test_json_events_may_have_versions(spark):
    documents = readings(spark).selectExpr("event_id", "to_json(struct(room, minute, celsius)) body")
    options = {"key": "room", "order_by": "minute", "notify_cleared": True, "keep": ["minute"]}
    rows = match(documents, [WARM], json="body", strict=False, **options).orderBy("key", "sequence").collect()
    assert [(row.minute, row.state) for row in rows] == [("0", "matched"), ("7", "cleared"), ("0", "matched")]


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"key": "room"}, "needs `order_by`"),
        ({"cooldown_s": 5}, "needs a `key`"),
        (ROOMS | {"key": "rom"}, "`key` names 'rom'"),
        (ROOMS | {"order_by": "tme"}, "`order_by` names 'tme'"),
        (ROOMS | {"order_by": "flag"}, "needs a time or a version"),
        (ROOMS | {"order_by": "minute", "hold_s": 5}, "`hold_s` needs a time"),
        (ROOMS | {"at_us": "minute"}, "one clock"),
        ({"at_us": "tme"}, "`at_us` names 'tme'"),
        ({"at_us": "minute"}, "`at_us` needs a time"),
        *[
            ({"at_us": one}, "at_us")
            for one in (datetime(2020, 1, 1), date(2020, 1, 1), 1.5, True, 1 << 70, "")
        ],
    ],
)
def test_what_cannot_work_is_refused_at_the_call(spark, options, text):
    with pytest.raises(CallerError, match=text):
        match(readings(spark), [WARM], **options)


def test_a_stream_is_refused(spark):
    with pytest.raises(CallerError, match="match_stream"):
        match(
            spark.readStream.format("rate").load(),
            ["value > 1"],
            event_id="value",
            key="value",
            order_by="timestamp",
        )


def test_windows_follow_a_given_time_or_a_column_without_a_warning(spark, tmp_path):
    events = spark.sql(
        "SELECT *, date(sold) day FROM VALUES (1, 5, TIMESTAMP '2020-12-10 10:00:00Z'), "
        "(2, 6, TIMESTAMP '2020-12-20 10:00:00Z'), (3, 7, TIMESTAMP '2020-11-20 10:00:00Z') "
        "t(event_id, price, sold)"
    )
    (path := tmp_path / "rules.json").write_text(json.dumps(DECEMBER | {"owner": "ann"}))

    def matched(frame, rules, **options):
        return sorted(row.event_id for row in match(frame, rules, **options).collect())

    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        assert matched(events, [DECEMBER], at_us=(then := datetime(2020, 12, 10, tzinfo=UTC))) == [1, 2, 3]
        assert matched(events, path, at_us="sold") == [1]
        documents = events.selectExpr("event_id", "to_json(struct(price, day)) body")
        assert matched(documents, path, at_us="day", json="body") == [1]
        assert matched(events, path, key="price", order_by="day", at_us=then) == [1, 2, 3]
    assert not [one for one in told if "expired" in str(one.message)]
    with pytest.warns(match="expired"):
        match(events, [DECEMBER])


def test_the_command_and_files(spark, tmp_path):
    times = [datetime(2020, 12, day, tzinfo=UTC) for day in (1, 2, 5, 20)]
    table = pa.table({"event_id": range(4), "room": ["a"] * 4, "time": times, "price": [5] * 4})
    pq.write_table(table, events := tmp_path / "events.parquet")
    (rules := tmp_path / "rules.json").write_text(json.dumps(DECEMBER))
    flags = f"--key room --order-by time --cooldown {2 * DAY_S} --repeat".split()
    paths = [str(events), "--rules", str(rules), "--output", str(output := tmp_path / "alerts")]
    done = CliRunner().invoke(pipeline, ["match", *paths, *flags])
    assert done.exit_code == 0 and done.stdout.startswith("2 alerts in"), done.output
    assert sorted(pq.read_table(output / "outcome=match")["event_id"].to_pylist()) == [0, 2]
    assert match_files(spark, [str(events)], rules, at_us="time").count() == 3
