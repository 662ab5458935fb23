"""Rules on the typed columns of a table give the rows of Spark SQL's WHERE, or are invalid."""

import json
from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import CallerError, Cluster, attr, search
from pubsub_cluster.base.user_warnings import PubSubWarning, SubscriptionWarning
from pubsub_cluster.pipeline import (
    RunningCluster,
    build,
    check_rules,
    match,
    match_events,
    match_files,
    match_stream,
)
from pubsub_cluster.pipeline.results import matches, rejects, write_result
from tests.pipeline.typed_frames import COLUMNS, COMPARISONS, TypedFrames

pytestmark = [pytest.mark.spark, pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")]
ZONE, ANSI = "spark.sql.session.timeZone", "spark.sql.ansi.enabled"


@pytest.fixture
def set_zone(spark):
    before = {name: spark.conf.get(name) for name in (ZONE, ANSI)}
    spark.conf.set(ANSI, True)  # otherwise Spark's IN compares a time with strings as text
    yield lambda zone: spark.conf.set(ZONE, zone)
    for name, value in before.items():
        spark.conf.set(name, value)


def table(spark, rows, columns):
    return spark.sql(f"SELECT * FROM VALUES {rows} AS t({columns})")


def named(rules):
    return [{"id": rule, "expr": rule} for rule in rules]


def by_rule(result):
    found = {}
    for row in sorted(result.withColumnRenamed("rule_id", "id").select("id", "event_id").collect()):
        found.setdefault(row.id, []).append(row.event_id)
    return found


def by_where(events, rules):
    rows = sorted(events.selectExpr("event_id", f"array({', '.join(rules)})").collect())
    found = {rule: [event for event, holds in rows if holds[at]] for at, rule in enumerate(rules)}
    return {rule: events for rule, events in found.items() if events}


@pytest.mark.parametrize(("seed", "zone"), list(enumerate(["Europe/Berlin", "UTC", "America/New_York"])))
def test_random_rules_give_the_rows_of_where_on_both_routes(spark, tmp_path, set_zone, seed, zone):
    set_zone(zone)
    random, name = TypedFrames(seed), f"typed_{seed}"
    spark.sql(f"CREATE TABLE {name} ({COLUMNS}) USING parquet LOCATION '{tmp_path / 'events'}'")
    spark.sql(f"INSERT INTO {name} VALUES {', '.join(map(random.row, range(60)))}")
    events = spark.table(name)
    rules = sorted({*(random.rule() for _ in range(300)), *random.date_arithmetic()})
    expected = by_where(events, rules)
    assert len(expected) > 200
    assert by_rule(match(events, named(rules))) == expected

    rules = [rule for rule in rules if "country" not in rule.lower()]
    events.selectExpr("*", "1 AS one").drop("country").write.parquet(plain := str(tmp_path / "plain"))
    found = match_files(spark, [plain], named(rules))
    assert not found.inputFiles()  # the workers read the files
    assert by_rule(matches(found)) == {rule: expected[rule] for rule in rules if rule in expected}


@pytest.fixture
def lines(spark):
    rows = "(1, 17850, '22423', true, 'Ann', DATE '2011-03-30', TIMESTAMP '2011-03-30 12:00:00Z', X'00')"
    events = table(spark, rows, "event_id, customer, stock, gift, name, day, placed, hash")
    return events.selectExpr(
        "*", "named_struct('a', 1) AS box", "map('k', 'v') AS labels", "array(1) AS sizes"
    )


MISFITS = {
    "customer IN ('17850', '13')": "`customer` has the type INTEGER, but is compared with the text '17850'",
    "customer IN (17850, '13')": "the text '13'",
    "customer = 1 OR customer = '17850'": "the text '17850'",
    "customer NOT IN (1, '13')": "the text '13'",
    "NOT customer PREFIX '17'": "needs text",
    "stock = 22423": "`stock` has the type STRING, but is compared with the number 22423",
    "stock * 2 > 1": "a number is needed",
    "gift = 'true'": "`gift` has the type BOOLEAN",
    "gift > gift": "`>` needs an order",
    "day = 'soon'": "`day` has the type DATE",
    "day > 20110330": "the number 20110330",
    "placed > 1301486400": "`placed` has the type TIMESTAMP",
    "day + 1 > placed": "another type of time",
    "stock < customer": "the column `customer` of type INTEGER",
    "hash IS NOT NULL": "BINARY",
    "box = 1": "Name one of its fields",
    "labels.k > 1": "`labels.k` has the type STRING",
    "ALL sizes (@ = 'x')": "`sizes` has the type INTEGER",
}


def test_a_rule_that_cannot_fit_its_column_is_invalid_and_the_others_run(lines):
    fitting = ["customer = 17850 OR customer = '17850'", "NUMBER(stock) = 22423", "day PREFIX '2011-03'"]
    fitting += ["ALL placed (@ > '2011-03-30')", "placed - 1000000 < 1301486400000000", "LABELS.k = 'v'"]
    result = match_events(lines, named([*MISFITS, *fitting]))
    assert by_rule(matches(result)) == {rule: [1] for rule in fitting}
    reasons = {row.id: row.reason for row in rejects(result).collect()}
    assert {row.id for row in result.where("reject IS NOT NULL").collect()} == reasons.keys()
    assert reasons.keys() == MISFITS.keys()
    assert [rule for rule, reason in MISFITS.items() if reason not in reasons[rule]] == []


def test_empty_arrays_and_the_ends_of_time_give_the_rows_of_where(spark, set_zone):
    rules = [
        "tags IS NULL",
        "tags IS NOT NULL",
        "box.tags IS NULL",
        "ts >= '9999-12-31'",
        "ts > '2026-01-01 10:00'",
    ]
    rules += ["ts = '9999-12-31 23:59:59'", "ts < '9999-12-31 23:59:59'", "ts >= '0001-01-01'"]
    for zone in ("America/New_York", "+02:00"):
        set_zone(zone)
        rows = "(1, array(), TIMESTAMP '9999-12-31 23:59:59'), (2, NULL, TIMESTAMP '0001-01-01')"
        rows += ", (3, array(1), NULL)"
        events = table(spark, rows, "event_id, tags, ts").selectExpr("*", "struct(tags) AS box")
        assert by_rule(match(events, named(rules))) == by_where(events, rules)


def test_a_comparison_of_two_columns_gets_no_advice_to_write_a_string(spark, lines, tmp_path, recwarn):
    rules = table(spark, "('later', 'day < placed')", "id, expr")
    assert match(lines, rules).count() == match(lines, ["day <= placed"]).count() == 1
    build(rules, tmp_path / "layout", events=lines.select("day", "placed"))
    assert [one.message for one in recwarn if "bare_word" in str(one.message)] == []
    assert [row.code for row in check_rules(rules, lines).collect()] == ["unindexed"]


def test_a_collation_needs_a_rule_that_ignores_case(spark, lines):
    if spark.version < "4":
        pytest.skip("collations came with Spark 4")
    events = lines.selectExpr("event_id", "collate(name, 'UTF8_LCASE') AS buyer")
    result = match_events(events, named(["buyer = 'ann'", "buyer = 'ann' IGNORE CASE"]))
    assert by_rule(matches(result)) == {"buyer = 'ann' IGNORE CASE": [1]}
    [reject] = rejects(result).collect()
    assert "`buyer` has the type STRING COLLATE UTF8_LCASE" in reject.reason


def test_a_string_column_compares_times_only_with_a_typed_constant(spark):
    events = table(spark, "(1, '2026-03-05T11:00:00+02:00')", "event_id, ts")
    rules = named(["ts < '2026-03-05T10:00:00Z'", "ts < TIMESTAMP '2026-03-05T10:00:00Z'"])
    rules.append({"id": "python", "expr": attr("ts") < datetime(2026, 3, 5, 10, tzinfo=UTC)})
    assert by_rule(match(events, rules)).keys() == {rules[1]["id"], "python"}


def test_times_in_a_string_column_are_in_the_session_zone(spark, set_zone):
    set_zone("America/New_York")
    events = table(
        spark, "(1, '2026-03-05 07:20:00'), (2, '2026-03-06T01:00:00Z'), (3, NULL)", "event_id, ts"
    )
    times = ["2026-03-05T12:15:00Z", "2026-03-05 23:00:00", "2026-03-05 20:00:00", "2026-03-05T12:20:00Z"]
    rules = [f"ts {sign} TIMESTAMP '{time}'" for sign in ("<", "=", "!=", ">=") for time in times]
    rules += [f"ts {sign} DATE '2026-03-05'" for sign in COMPARISONS] + ["ts <= '2026-03-05'"]
    rules += [f"ts {test} (DATE '2026-03-05', DATE '2026-03-07')" for test in ("IN", "NOT IN")]
    rules += ["ts BETWEEN DATE '2026-03-05' AND DATE '2026-03-05'"]
    assert by_rule(match(events, named(rules))) == by_where(events, rules)


def test_a_column_that_files_spell_differently_is_not_half_read(spark, tmp_path):
    for at, name in enumerate(["Price", "price"]):
        pq.write_table(pa.table({"event_id": [at], name: [5], "n": [1]}), tmp_path / f"{at}.parquet")
    rules = ["price > 1", "Price > 1", "PRICE > 1"]
    result = match_files(spark, [str(tmp_path)], named([*rules, "n = 1"]))
    assert by_rule(matches(result)) == {"n = 1": [0, 1]}
    assert {row.id for row in rejects(result).collect() if "--lower-names" in row.reason} == {*rules}


def test_a_stream_to_a_cluster_sends_what_the_cluster_would_match(spark, tmp_path, set_zone):
    set_zone("America/New_York")
    events, got = table(spark, "(1, TIMESTAMP '2026-03-05 23:30:00')", "event_id, placed"), []
    events.write.parquet(folder := str(tmp_path / "in"))
    with (
        Cluster(workers=1, pin=False) as cluster,
        cluster.client(timeout_s=300) as client,
    ):
        client.queue_put("mail")
        client.subscribe("placed > '2026-03-06 00:00:00'")  # in UTC, as for every other publisher
        service, arriving = (
            RunningCluster(cluster.data_dir),
            spark.readStream.schema(events.schema).parquet(folder),
        )
        match_stream(arriving, service, service, tmp_path / "checkpoint", once=True).awaitTermination()
        client.queue_consume("mail", lambda _, items: got.extend(item.event for item in items), wait_s=0.2)
    assert got == [{"event_id": 1, "placed": "2026-03-06T04:30:00Z"}]


def test_match_lists_invalid_rules_or_skips_them(spark, lines):
    rows = "('good', 'ann', 'customer > 1'), ('cut', 'bob', 'customer >'), ('typed', 'cy', 'stock = 1')"
    rules = table(spark, rows, "id, owner, expr")
    with pytest.raises(CallerError, match=r"2 rule.* invalid: 'cut': .* \| 'typed': .*skip_invalid_rules"):
        match(lines, rules)
    with pytest.warns(SubscriptionWarning, match="left out: 'cut': .*'typed'"):
        assert by_rule(match(lines, rules, skip_invalid_rules=True)) == {"good": [1]}
    with pytest.warns(SubscriptionWarning, match="left out"):
        assert match(lines, ["customer >"], skip_invalid_rules=True).count() == 0


def test_invalid_rules_are_written_as_rejects_with_their_owners(spark, lines, tmp_path):
    rules = [{"id": name, "owner": name.upper(), "expr": "stock = 1"} for name in "ab"] + ["customer > 1"]
    summary = write_result(match_events(lines, rules), tmp_path / "out")
    assert [(one["id"], one["owner"]) for one in summary["rejects"]] == [("a", "A"), ("b", "B")]
    stored = pq.read_table(tmp_path / "out/outcome=reject")["reject"].to_pylist()
    assert summary["matches"] == 1 and sorted(json.loads(one)["id"] for one in stored) == ["a", "b"]


def test_a_built_layout_takes_the_types_and_keeps_its_handles(spark, tmp_path, set_zone):
    set_zone("+02:00")
    events = table(spark, "(1, TIMESTAMP '2011-03-30 10:00:00Z', 5, 5)", "event_id, placed, n, m")
    rows = """('a', 'n = 5', '{"x":1}'), ('b', "placed = '2011-03-30 12:00'", '{"x":2}')"""
    rows += ", ('c', 'n = `m`', NULL), ('d', 'N = 5', NULL), ('refused', 'n = m', NULL)"
    build(table(spark, rows, "id, expr, metadata"), tmp_path / "layout")
    found = match_events(events, tmp_path / "layout", metadata=True).select("handle", "id", "metadata")
    assert sorted(map(tuple, found.collect())) == [
        (1, "a", '{"x":1}'),
        (2, "b", '{"x":2}'),
        (3, "c", None),
        (4, "d", None),
    ]


def test_a_keyed_stream_binds_its_rules_and_their_clear_when(spark, tmp_path):
    rows = ", ".join(
        f"({at}, 'A', DATE '2011-03-01', DATE '2011-03-{day:02}')" for at, day in enumerate([9, 4, 2, 9])
    )
    events = table(spark, rows, "event_id, stock, due, day")
    events.write.parquet(folder := str(tmp_path / "in"))
    rule = {"id": "late", "expr": "DAY - due > 5", "clear_when": "day - due < 2"}
    (tmp_path / "rules.json").write_text(json.dumps(rule))
    match_stream(
        spark.readStream.schema(events.schema).parquet(folder), tmp_path / "rules.json", tmp_path / "out",
        tmp_path / "checkpoint", once=True, key="stock", order_by="event_id", notify_cleared=True,
    ).awaitTermination()  # fmt: skip
    found = sorted((row["event_id"], row["state"]) for row in pq.read_table(tmp_path / "out").to_pylist())
    assert found == [(0, "matched"), (2, "cleared"), (3, "matched")]


def test_check_rules_has_a_row_for_each_problem_and_reads_no_event(spark, lines):
    texts = [
        "customer > 1",
        "customer >",
        "stock = 1",
        "custmer > 1",
        "custmer > 2",
        "customer > 5 AND customer < 2",
    ]
    rules = [
        {"id": f"r{at}", "owner": f"u{at}", "expr": text} for at, text in enumerate([*texts, "name = stock"])
    ]
    rules.append({"id": "r7", "owner": "u7", "expr": "customer > 1", "clear_when": "custmer < 0"})
    problems = check_rules(rules, lines.where("raise_error('an event was read') IS NULL")).collect()
    assert [row[:4] for row in problems] == [
        ("r1", "u1", "error", "bad_text"),
        ("r2", "u2", "error", "type_mismatch"),
        ("r3", "u3", "error", "unknown_attribute"),
        ("r4", "u4", "error", "unknown_attribute"),
        ("r5", "u5", "warning", "contradiction"),
        ("r6", "u6", "warning", "unindexed"),
        ("r7", "u7", "error", "unknown_attribute"),
    ]
    assert "Did you mean `customer`?" in problems[2].message


def test_a_star_keeps_every_column_and_a_mapping_renames_some(spark):
    events = table(spark, "(1, 7, 'won', 5)", "Event_ID, id, outcome, price")
    assert match(events, ["price > 1"], keep={"*": "*", "id": "listing"}).columns == [
        "Event_ID", "listing", "outcome", "price", "rule_id",
    ]  # fmt: skip
    [row] = matches(match_events(events, ["price > 1"], keep={"*": "*", "id": "listing"})).collect()
    assert row.asDict() == {
        "event_id": 1,
        "handle": 1,
        "id": "s1",
        "listing": 7,
        "outcome": "won",
        "price": 5,
    }


def test_a_kept_column_cannot_replace_the_outcome_of_a_stored_result(lines, tmp_path):
    with pytest.raises(CallerError, match="same name"):
        write_result(match_events(lines, ["customer > 1"], keep={"name": "Outcome"}), tmp_path / "out")


def test_a_time_in_seconds_is_refused(lines):
    with pytest.raises(CallerError, match="a time in 1970"):
        match(lines, ["customer > 1"], at_us=1_767_225_600)


def test_a_rule_with_a_null_id_runs_under_a_digest_and_says_so(spark, lines):
    with pytest.warns(PubSubWarning, match="1 rule.* null `id`"):
        assert match(lines, table(spark, "(NULL, 'customer > 1'), ('a', 'gift')", "id, expr")).count() == 2


def test_an_unknown_option_is_an_error_of_the_function_that_was_called(lines):
    with pytest.raises(TypeError, match=r"^match\(\) got an unexpected keyword argument 'owner'"):
        match(lines, ["customer > 1"], owner=True)


def test_a_search_finds_whole_numbers_in_columns_of_any_type(spark):
    rows = "(1, 'Porsche 911', 2019, true, DATE '2026-03-05'), (2, 'Porsche', 911, false, DATE '2019-03-05')"
    events = table(spark, rows, "event_id, title, year, sold, day")
    wanted = {"porsche 911": [1, 2], "year:2019": [1], "-year:2019": [2], "title:911": [1], "2019": [1, 2]}
    rules = [{"id": text, "expr": search(text, ["title", "Year", "sold", "day"])} for text in wanted]
    assert by_rule(match(events, rules)) == wanted
