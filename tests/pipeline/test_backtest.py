"""A batch job with a key returns what a stream or a queue would have reported, by the events' own times."""

import json
import random
import warnings
from datetime import UTC, date, datetime

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.pipeline import match, match_events, match_files
from tests.pipeline.alarm_history import random_case
from tests.pipeline.keyed_site import WARM, Site

DAY_S = 86_400
ROOMS = {"key": "room", "order_by": "time"}
DECEMBER = {"id": "december", "expr": "price > 1", "valid_from": "2020-12-01", "valid_until": "2020-12-15"}


ALARMS = ROOMS | {"hold_s": 3, "cooldown_s": 9, "notify_cleared": True}


@pytest.mark.filterwarnings("ignore::pubsub_cluster.PubSubWarning")
def test_every_entrance_gives_the_rows_of_a_stream_that_catches_up(spark, tmp_path):
    rules, events = random_case(rng := random.Random(1), 150, is_tidy=True)
    rules = [one for one in rules if "tags" not in str(one)]
    events = [{name: one[name] for name in one if name != "tags"} for one in events if one["room"]]
    options = ALARMS | {"key_ttl_s": 25, "keep": ["celsius"], "metadata": True}
    site = Site(spark, tmp_path, rules, **options)
    events = site.add(events)
    site.start(once=True).awaitTermination()
    expected = sorted(site.rows(), key=lambda row: (row["event_id"], row["id"]))
    rng.shuffle(events)
    frame = spark.createDataFrame(table := pa.Table.from_pylist(events)).selectExpr("*", "unhex('ff') hash")
    found = match_events(frame.repartition(3), site.rules, **options).orderBy("event_id", "id").collect()
    assert len(expected) > 50 and [row.asDict() for row in found] == expected

    (tmp_path / "events.ndjson").write_text("\n".join([*map(json.dumps, events), "{"]))
    pyarrow.csv.write_csv(table, tmp_path / "events.csv")
    as_text = frame.withColumn("time", frame.time.cast("timestamp").cast("string"))
    options, names = options | {"keep": ()}, ["event_id", "id", "key", "state", "sequence"]
    files = [
        match_files(spark, [str(tmp_path / f"events.{kind}")], site.rules, **options)
        for kind in ("ndjson", "csv")
    ]
    for result, reject_count in zip(
        [*files, match_events(as_text, site.rules, **options)], (1, 0, 0), strict=True
    ):
        rows = result.collect()
        found = sorted(
            (int(row.event_id), *map(row.__getitem__, names[1:])) for row in rows if not row.reject
        )
        assert found == [tuple(map(row.get, names)) for row in expected]
        assert len(rows) - len(found) == reject_count


FEED = """
    SELECT * FROM VALUES (1, 'drops', 150, 'insert', 1L), (2, 'sold', 70, 'insert', 1L),
    (3, 'rewritten', 60, 'insert', 1L), (4, 'drops', 80, 'update_postimage', 2L),
    (5, 'drops', 150, 'update_preimage', 2L), (6, 'rewritten', 50, 'insert', 2L),
    (7, 'rewritten', 60, 'delete', 2L), (8, 'sold', 70, 'delete', 3L)
    AS t(event_id, sku, price, _change_type, _commit_version)
"""


def test_a_change_feed_has_no_old_images_and_a_deletion_ends_its_alerts(spark, tmp_path):
    rules = [{"id": "cheap", "expr": "price < 100", "clear_when": "price > 120"}]
    options = {"key": "sku", "order_by": "_commit_version", "notify_cleared": True}
    site = Site(spark, tmp_path, rules, **options)
    site.add([{"event_id": 0, "sku": "other", "price": 500, "_change_type": "insert", "_commit_version": 0}])
    site.add((feed := spark.sql(FEED)).toArrow().to_pylist())
    site.start(once=True).awaitTermination()
    expected = [(2, "matched"), (3, "matched"), (4, "matched"), (8, "cleared")]
    assert sorted((row["event_id"], row["state"]) for row in site.rows()) == expected
    assert sorted(map(tuple, match(feed, rules, **options).select("event_id", "state").collect())) == expected
    documents = feed.where("event_id NOT IN (6, 7)").selectExpr("event_id", "to_json(struct(*)) body")
    found = match(documents, rules, json="body", **options).select("event_id", "state")
    assert sorted(map(tuple, found.collect())) == expected


def test_an_invalid_value_concerns_only_the_rules_that_name_it(spark, tmp_path):
    notes = ["ok", "x" * (DEFAULT_LIMITS.string_size_bytes_max + 1), "no"]
    rules = [WARM, {"id": "noted", "expr": "note = 'ok'", "clear_when": "NOT note = 'ok'"}]
    rules.append({"id": "present", "expr": "note IS NOT NULL"})
    site = Site(spark, tmp_path, rules, **ALARMS | {"hold_s": None, "cooldown_s": None})
    events = site.add([{"room": 1, "time": n, "celsius": [9, 5, 5][n], "note": notes[n]} for n in range(3)])
    site.start(once=True).awaitTermination()
    frame = spark.createDataFrame(pa.Table.from_pylist(events))
    rows = [row.asDict() for row in match_events(frame, site.rules, **site.options).collect()]
    expected = [(0, name, "matched") for name in ("noted", "present", "warm")]
    expected += [(1, "warm", "cleared"), (2, "noted", "cleared")]
    for found in site.rows(), [row for row in rows if not row["reject"]]:
        assert sorted((row["event_id"], row["id"], row["state"]) for row in found) == expected
    assert [json.loads(row["reject"])["first"] for row in rows if row["reject"]] == ["1"]


def test_it_keeps_columns_of_any_type_and_name_and_forgets_no_key(spark):
    events = spark.sql(
        "SELECT 7 id, 'OR' state, add_months('2026-01-01', int(id)) time, 12 celsius, parse_json('[1]') v, "
        "collate('a', 'UTF8_LCASE') c, INTERVAL 1 DAY i, map(1, X'00') m, 1.5 `a.b` FROM range(6)"
    )
    found = match(events, [WARM], key="id", order_by="time")
    own = [one.replace("state", "event_state") for one in events.columns]
    assert found.columns == [*own, "rule_id", "key", "state", "sequence"]
    assert [one.dataType for one in found.schema][: len(own)] == [one.dataType for one in events.schema]
    assert repr(list(map(tuple, found.collect()))) == repr([(*events.first(), "warm", "7", "matched", 0)])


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
