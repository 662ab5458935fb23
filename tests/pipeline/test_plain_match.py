"""`match` adds `rule_id` to a DataFrame's own rows, and no rule misses in silence."""

import json

import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import functions as F

from pubsub_cluster import CallerError
from pubsub_cluster.pipeline import check_rules, match, match_events, match_files

PLACE = "ST_GeogFromWKB(X'0101000000000000000000F03F0000000000000040')"
SMOG = {"smog": "pm > 100", "any": "pm > 0"}


@pytest.fixture
def shanghai(spark):
    before = spark.conf.get(name := "spark.sql.session.timeZone")
    spark.conf.set(name, "Asia/Shanghai")
    yield spark
    spark.conf.set(name, before)


def rows_of(frame):
    return sorted(map(tuple, frame.collect()))


def test_the_result_has_the_columns_of_the_events_and_needs_no_id(spark):
    readings = spark.sql(
        "SELECT * FROM VALUES (7, 'a', 120), (7, 'b', 20), (NULL, 'c', NULL) t(id, owner, pm)"
    )
    found = match(readings, rules=SMOG)
    assert found.columns == ["id", "owner", "pm", "rule_id"]
    assert rows_of(found) == [(7, "a", 120, "any"), (7, "a", 120, "smog"), (7, "b", 20, "any")]
    again = match(found, {"all": "TRUE"}, owners=True)
    assert again.columns == ["id", "event_owner", "pm", "event_rule_id", "rule_id", "owner"]
    assert again.count() == 3
    assert match(readings, SMOG, keep={"owner": "by"}, ids=False).columns == ["by", "handle"]
    assert rows_of(match(readings.selectExpr("pm", "1 x", "2 x"), {"smog": "pm > 100"})) == [
        (120, 1, 2, "smog")
    ]
    assert match_events(readings, SMOG).columns == ["event_id", "handle", "id", "reject"]


def test_json_events_keep_their_columns_and_members(spark):
    documents = spark.sql("""SELECT * FROM VALUES ('{"pm": 120, "at": "a"}', 1), ('{', 2) t(body, n)""")
    found = match(documents, {"smog": "pm > 100"}, json="body", keep=["n", "at"], strict=False)
    assert rows_of(found) == [(1, "a", "smog")]


def test_it_runs_in_a_stream_of_the_caller(spark, tmp_path):
    spark.sql("SELECT timestamp_seconds(60 * id) time, 60 * id pm FROM range(4)").write.parquet(
        f"{tmp_path}/in"
    )
    readings = spark.readStream.schema("time timestamp, pm long").parquet(f"{tmp_path}/in")
    found = match(readings.withWatermark("time", "1 minute"), SMOG)
    assert found.schema["time"].metadata["spark.watermarkDelayMs"] == 60_000
    writer = found.writeStream.option("checkpointLocation", f"{tmp_path}/checkpoint").trigger(
        availableNow=True
    )
    writer.start(f"{tmp_path}/out").awaitTermination()
    assert rows_of(spark.read.parquet(f"{tmp_path}/out").groupBy("rule_id").count()) == [
        ("any", 3),
        ("smog", 2),
    ]


def test_files_need_no_id_and_a_typo_is_invalid_in_csv(spark, tmp_path):
    (tmp_path / "a.csv").write_text("station,pm\na,20\nb,120\n")
    (tmp_path / "a.ndjson").write_text('{"pm": 120}\n')
    spark.sql("SELECT 120 pm").write.parquet(f"{tmp_path}/a.parquet")
    for name, event_id, reject_count in ("a.csv", 2, 1), ("a.ndjson", None, 0), ("a.parquet", 0, 1):
        rows = match_files(spark, [f"{tmp_path}/{name}"], {"smog": "pm > 100", "typo": "pn > 1"}).collect()
        assert [(row.event_id, row.id) for row in rows if not row.reject] == [(event_id, "smog")]
        assert [row.id for row in rows if row.reject] == ["typo"] * reject_count


def test_unknown_names_and_types_and_habits_from_sql_are_invalid(spark):
    events = spark.sql(f"""
        SELECT 20 celsius, 19 dew, DATE '2020-01-01' due, parse_json('{{"pm": 120}}') payload, 'NE' wind,
        TIMESTAMP '2026-01-01 10:00:00' placed, TIMESTAMP '2026-01-01 12:00:00' shipped, {PLACE} place,
        named_struct('place', {PLACE}, 'stars', 4, 'keys', array(X'00')) shop, map('a', 1) labels,
        INTERVAL 1 DAY age, array(2D, 1D) position, named_struct('lat', 1D, 'lon', 2D) spot
    """)
    advice = {
        "celsius-dew < 2": "spaces around the minus",
        "due < current_date": "no current time",
        "payload:pm::int > 100": "payload.pm",
        "celcius IS NULL": "Did you mean",
        "shop.star > 1": "Did you mean",
        "celsius + humidity > 1": "no column holds",
        "wind LIKE 'N_'": 'LIKE "N?"',
        "lower(wind) = 'ne'": "no functions",
        "shipped - placed > 3600": "/ 1000000",
        "placed + 60 * 60 < shipped": "/ 1000000",
        "shipped - placed > dew": "/ 1000000",
        "place WITHIN 5 km OF (2, 1)": "GEOGRAPHY",
        "shop.place IS NOT NULL": "GEOGRAPHY",
        "age > 3600": "interval to seconds",
        "NOT EXISTS shop": "IS NULL",
        "spot WITHIN 5 km OF (1, 2)": "POINT(",
        "dew WITHIN 5 km OF (1, 2)": "POINT(",
    }
    valid = [
        "celsius - dew < 2", "payload.pm > 100", "payload.other IS NULL", "labels.b IS NULL",
        "(shipped - placed) / 1000000 > 3600", "shipped - placed > 3600 * 1000000", "shop.stars = 4",
        "ANY ATTRIBUTE CONTAINS 'NE'", "wind LIKE 'N?'", "position WITHIN 5 km OF (1, 2)",
        "POINT(spot.lat, spot.lon) WITHIN 5 km OF (1, 2)", "shop IS NOT NULL",
    ]  # fmt: skip
    rules = [{"id": one, "expr": one} for one in [*advice, *valid]]
    rules.append({"id": "ending", "expr": "celsius > 1", "clear_when": "celcius < 1"})
    errors = {row.id: row.message for row in check_rules(rules, events).where("severity = 'error'").collect()}
    assert errors.keys() == {*advice, "ending"}
    assert [one for one, text in advice.items() if text not in errors[one]] == []
    with pytest.raises(CallerError, match="skip_invalid_rules"):
        match(events, rules)
    with pytest.warns(match="left out"):
        found = match(events, rules, skip_invalid_rules=True)
    assert sorted(row.rule_id for row in found.select("rule_id").collect()) == sorted(valid)


def test_times_in_variant_and_json_are_in_the_zone_of_the_session(shanghai):
    values = ['"2026-01-01T02:00:00Z"', '"2026-01-01 10:00"', '"20260101T020000Z"', "1767232800"]
    events = shanghai.createDataFrame([(f'{{"at": {one}}}',) for one in values], "body string")
    rules = {hour: f"at > TIMESTAMP '2026-01-01 {hour}:00:00'" for hour in ("09", "11")}
    assert rows_of(match(events, rules, json="body", keep=())) == [("09",)] * 4
    rules = {hour: f"v.{text}" for hour, text in rules.items()}
    assert rows_of(match(events.select(F.parse_json("body").alias("v")), rules, keep=())) == [("09",)] * 4
    typed = shanghai.sql("SELECT to_variant_object(named_struct('at', TIMESTAMP '2026-01-01 07:00:00')) v")
    rules = {"day": "v.at = DATE '2026-01-01'", "hour": "v.at = TIMESTAMP '2026-01-01 07:00:00'"}
    assert rows_of(match(typed, rules, keep=())) == [("day",), ("hour",)]
    windowed = [{"id": "r", "expr": "TRUE", "valid_until": "2026-01-01T03:00:00Z"}]
    assert match(events, windowed, json="body", at_us="at").count() == 4


TIME_PAIRS = [  # at UTC+8, whether `start < end`
    ("2026-01-01 09:00", "2026-01-01T02:00:00Z", True),
    ("2026-01-01T02:00:00Z", "2026-01-01 09:00", False),
    ("2026-01-01", "2025-12-31T17:00:00Z", True),
    ("2026-01-01 09:00", 1767232800, True),
    ("2026-01-01 09:00", "2026-01-01 08:00", False),
    (1, 2, True),
    ("b", "a", False),
]


def test_two_untyped_times_compare_in_the_zone_of_the_session(shanghai):
    pairs = [{"n": n, "start": start, "end": end} for n, (start, end, _) in enumerate(TIME_PAIRS)]
    bodies = [(one["n"], json.dumps(one | {"legs": [one]})) for one in pairs]
    events = shanghai.createDataFrame([*bodies, (-1, "{")], "n long, body string")
    earlier = [(n,) for n, (*_, is_earlier) in enumerate(TIME_PAIRS) if is_earlier]
    for rule in "`start` < `end`", "ANY legs (`start` < `end`)", "NOT `start` >= `end`":
        assert rows_of(match(events, {"r": rule}, json="body", strict=False).select("n")) == earlier
    variants = events.where("n >= 0").select("n", F.parse_json("body").alias("v"))
    assert rows_of(match(variants, {"r": "v.start < v.end"}).select("n")) == earlier
    typed = variants.where("n = 0").withColumn("local", F.expr("TIMESTAMP_NTZ '2026-01-01 09:30:00'"))
    rules = {"between": "v.start < local AND local < v.end", "text": "v.start SUFFIX '09:00'"}
    assert rows_of(match(typed, rules, keep=())) == [("between",), ("text",)]


def test_a_backtest_ends_an_alert_by_two_times_in_the_zone_of_the_session(shanghai):
    due = ["2026-01-01T00:00:00Z", "2026-01-01T02:00:00Z", "2026-01-01T00:00:00Z"]
    bodies = [
        json.dumps({"k": 1, "n": n, "seen": "2026-01-01 09:00", "due": one}) for n, one in enumerate(due)
    ]
    events = shanghai.createDataFrame(zip(bodies), "body string")
    rules = [{"id": "late", "expr": "`seen` > `due`", "clear_when": "`seen` < `due`"}]
    found = match(events, rules, json="body", key="k", order_by="n", notify_cleared=True)
    assert rows_of(found.select("sequence", "state")) == [(0, "matched"), (1, "cleared"), (2, "matched")]
