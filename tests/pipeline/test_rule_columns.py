"""A table of rules as a database has it: other columns are ignored, and missing ones are not made up."""

import warnings

import pytest
from click.testing import CliRunner

from pubsub_cluster import CallerError, PubSubWarning, SubscriptionWarning
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.language.schema import EMPTY_SCHEMA

CODED = (
    "VALUES (1, 'price > 1', 'SKU-1', 3, array('f'), 'x', 'yes', '2099-01-01'), "
    "(2, 'price > 2', null, null, null, null, 'yes', null), (3, 'price > 3', null, 0, null, null, '?', null) "
    "t(id, expr, code, ERROR, file, `a.b`, enabled, valid_until)"
)
FOREIGN = "VALUES (7, 'ann', 'price > 1', false) t(rule_id, user_id, expr, is_active)"


@pytest.fixture
def events(spark):
    return spark.sql("SELECT 1 event_id, 5 price")


@pytest.fixture
def stream(spark, events, tmp_path):
    """Return a function that runs a stream on one checkpoint, and returns the ids that it matched."""
    from pubsub_cluster.pipeline import match_stream

    events.write.parquet(path := str(tmp_path / "events"))

    def run(rules, **options):
        arriving, found = spark.readStream.schema(events.schema).parquet(path), []

        def output(rows, _):
            found.extend(row.id for row in rows.collect())

        match_stream(
            arriving, rules, output, tmp_path / "checkpoint", once=True, **options
        ).awaitTermination()
        return sorted(found)

    return run


def test_columns_that_are_named_like_ours_are_ignored(spark, stream, tmp_path):
    from pubsub_cluster.pipeline import RuleTable, build
    from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
    from pubsub_cluster.pipeline.reading.frames import read_subscriptions
    from pubsub_cluster.pipeline.reading.tables import standard_rows
    from pubsub_cluster.pipeline.rules import open_rules

    rules, path = spark.sql(CODED), str(tmp_path / "rules")
    rules.write.parquet(path)
    rules.createOrReplaceTempView("coded_rules")
    with pytest.warns(SubscriptionWarning, match="1 of the rows were refused"):
        built = build(rules, tmp_path / "layout")
    assert [built.subscriptions, open_rules(path, spark).subscriptions] == [2, 2]
    refused = rules.select("id", "expr").join(spark.read.parquet(f"{built.location}/refused"), "id")
    assert [(row.id, row.error) for row in refused.collect()] == [(3, "`enabled` must be true or false")]
    rows = standard_rows(read_subscriptions(spark, [path])).collect()
    assert {row.id: (path in row.file, row.code is None) for row in rows} == {
        "1": (True, True),
        "2": (True, True),
        "3": (True, False),
    }
    prepared = prepare_subscriptions(spark, [path], EMPTY_SCHEMA, str(tmp_path / "prepared"))
    assert prepared.rejected == 3 - prepared.written == 1
    assert stream(RuleTable("coded_rules"), skip_invalid_rules=True) == ["1", "2"]


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ("'a = 1' expr, '@ann' HANDLE", "`handle` of the rules is not a number.*Drop or rename"),
        ("struct('a') expr", "`expr` of the rules is not text"),
        ("'a = 1' rule", "no column `expr`; its columns are id, rule"),
    ],
)
def test_a_column_that_cannot_work_is_named(spark, events, tmp_path, columns, message):
    from pubsub_cluster.pipeline import build, match

    rules = spark.sql(f"SELECT 1 id, {columns}")
    for call in lambda: match(events, rules, ids=True), lambda: build(rules, tmp_path / "layout"):
        with pytest.raises(CallerError, match=message):
            call()


def test_ids_and_owners_are_not_made_up(spark, events, stream, tmp_path):
    from pubsub_cluster.pipeline import match, match_files

    rules, path, listed = spark.sql(FOREIGN), str(tmp_path / "rules"), "are rule_id, user_id, expr, is_active"
    rules.write.parquet(path)
    with pytest.raises(CallerError, match=f"no column `id` and no `owner`; its columns {listed}"):
        match(events, rules, ids=True, owners=True)
    with pytest.raises(CallerError, match=f"no column `owner`; its columns {listed}"):
        match_files(spark, [str(tmp_path / "events")], path, owners=True)
    with pytest.raises(CallerError, match=listed):
        stream(path, ids=True)
    arguments = [
        "match",
        str(tmp_path / "events"),
        "--rules",
        path,
        "--output",
        str(tmp_path / "out"),
        "--ids",
    ]
    assert listed in str(CliRunner().invoke(pipeline, arguments).exception)

    with pytest.warns(PubSubWarning) as told:
        assert len(stream(path)) == 1
    texts = " ".join(str(one.message) for one in told)
    assert "`is_active` (not read as `enabled`)" in texts and "digests of its rows" in texts
    assert stream(path, ids=True) == []  # a checkpoint continues


def test_a_handle_that_could_be_taken_for_the_id_gives_a_warning(spark, events):
    from pubsub_cluster.pipeline import match

    rules = spark.sql("SELECT 7 ID, 'price > 1' expr, 'ann' owner, 3 user_id")
    with pytest.warns(PubSubWarning, match="`handle` is not the rules' `id`"):
        match(events, rules, ids=False)
    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        match(events, rules, ids=True)
    assert not [one for one in told if issubclass(one.category, PubSubWarning)]


def test_build_counts_the_columns_of_its_events_as_declared(spark, tmp_path):
    from pubsub_cluster.pipeline import build, match

    events = spark.sql("VALUES (1, 'a', 'a'), (2, 'a', 'b') t(event_id, shipped, placed)")
    rules = spark.sql("VALUES ('same', 'shipped = placed'), ('typo', 'shipped = plaiced') t(id, expr)")
    with pytest.warns(SubscriptionWarning, match="1 of the rows were refused"):
        built = build(rules, tmp_path / "layout", events=events)
    assert built.subscriptions == 1
    assert [(row.event_id, row.rule_id) for row in match(events, built).collect()] == [(1, "same")]
