"""Kept columns, metadata, rows per event and envelopes agree with `Engine`, from every kind of input."""

import csv
import datetime
import decimal
import io
import json
import random
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import Engine, read_events
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import EventValueWarning
from pubsub_cluster.cli.pipeline.command import pipeline
from tests.support.layout_folders import build_folder

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.pipeline import match_events, match_files
from pubsub_cluster.pipeline.matching.documents import members_as_text
from pubsub_cluster.pipeline.results import matches, rejects

_random = random.Random(26)
RULES = [
    {
        "id": f"r{n:02d}",
        "expr": f"price = {_random.randrange(12)} OR kind = 'k{_random.randrange(30)}'",
        "owner": f"o{n % 3}",
        "metadata": {"n": n, "text": "é"} if n % 2 else None,
    }
    for n in range(20)
]
EVENTS = [
    {"event_id": n, "price": _random.randrange(20), "kind": f"k{n % 9}", "id": f"1.{n}0" if n % 4 else None}
    for n in range(40)
]


@pytest.fixture(autouse=True)
def layout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    rows = [one | {"metadata": one["metadata"] and json.dumps(one["metadata"])} for one in RULES]
    return build_folder(tmp_path / "layout", rows, parts=2, size=10)


def expected():
    engine, by_id = Engine(), {one["id"]: one for one in RULES}
    engine.subscribe_many(RULES)
    found = engine.publish(EVENTS, ids=True)
    return [
        (event["event_id"], event["id"], [(id, by_id[id]["owner"], by_id[id]["metadata"]) for id in ids])
        for at, event in enumerate(EVENTS)
        if (ids := found.ids_of(at))
    ]


def result_of(spark, source, **options):
    table = pa.Table.from_pylist(EVENTS)
    if source == "frame":
        return match_events(spark.createDataFrame(table), "layout", **options)
    if source == "documents":
        rows = [(one["event_id"], json.dumps(one)) for one in EVENTS]
        frame = spark.createDataFrame(rows, "event_id long, body string")
        return match_events(frame, "layout", json="body", **options)
    if source == "parquet":
        pq.write_table(table, "events.parquet")
    elif source == "ndjson":
        Path("events.ndjson").write_text("\n".join(map(json.dumps, EVENTS)))
        options["drop"] = ["id"]
    else:
        with Path("events.csv").open("w", newline="") as file:
            writer = csv.DictWriter(file, list(EVENTS[0]))
            writer.writeheader()
            writer.writerows(EVENTS)
    return match_files(spark, [f"events.{source}"], "layout", **options)


@pytest.mark.parametrize(
    ("source", "per_event", "has_bundles"),
    [
        ("frame", False, False),
        ("frame", True, True),
        ("documents", True, False),
        ("parquet", True, False),
        ("ndjson", False, True),
        ("csv", True, False),
    ],
)
def test_optional_columns_agree_with_engine(spark, layout, source, per_event, has_bundles):
    options = {"ids": True, "owners": True, "metadata": True, "keep": {"id": "listing"}}
    if has_bundles:
        options["room_bytes"] = max(part.size_bytes for part in layout.parts)
    rows = result_of(spark, source, per_event=per_event, **options).collect()
    found = {}
    for row in sorted(rows, key=lambda row: (int(row.event_id), 0 if per_event else row.handle)):
        of_rules = (
            [row.ids, row.owners, row.metadata] if per_event else [[row.id], [row.owner], [row.metadata]]
        )
        described = [
            (id, owner, text and json.loads(text)) for id, owner, text in zip(*of_rules, strict=True)
        ]
        found.setdefault((int(row.event_id), row.listing), []).extend(described)
    assert [(*key, value) for key, value in found.items()] == expected()
    assert len(rows) == (len(found) if per_event else sum(map(len, found.values())))


def test_kept_columns_keep_their_types_and_need_no_event_id(spark, request):
    zone = spark.conf.get("spark.sql.session.timeZone")
    events = spark.sql(
        "SELECT 'k0' kind, TIMESTAMP'2024-02-29 12:00:00' at, DATE'2024-02-29' day, 1.50BD amount, "
        "double('NaN') ratio, array(1, null) list, map('a', 1) pairs, X'ff00' raw, null nothing, 7 `a.b`, "
        "named_struct('name', 'ann', 'tags', array('x')) seller, parse_json('{\"v\": 1}') body FROM range(2)"
    )
    names = [name for name in events.columns if name != "kind"]
    always = [{"id": "all", "expr": "kind = 'k0'"}]
    build_folder(Path("all"), always)
    spark.conf.set("spark.sql.session.timeZone", "Asia/Tokyo")
    request.addfinalizer(lambda: spark.conf.set("spark.sql.session.timeZone", zone))
    result = matches(match_events(events, "all", keep=[*names, "seller.name"], ids=False))
    assert result.dtypes[2:-1] == [(name, kind.replace("void", "string")) for name, kind in events.dtypes[1:]]
    first, second = result.collect()
    assert first.event_id != second.event_id and first["seller.name"] == "ann"
    assert (first.amount, first.day) == (decimal.Decimal("1.50"), datetime.date(2024, 2, 29))
    assert [str(first[name]) for name in names] == [str(events.first()[name]) for name in names]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"keep": ["colour"]}, "column to keep is missing"),
        ({"keep": ["id"], "ids": True}, "same name"),
        ({"keep": {"kind": "Reject"}}, "same name"),
        ({"keep": [3]}, "takes the names of columns"),
        ({"envelope": "sns"}, "only in JSON events"),
        ({"envelope": "snail"}, "unknown envelope"),
    ],
)
def test_unusable_options_are_refused_before_the_job(spark, options, message):
    with pytest.raises(CallerError, match=message):
        match_events(spark.sql("SELECT 1 event_id, 'k' kind, 'x' id"), "layout", **options)


def test_envelopes_give_the_events_of_read_events(spark):
    def entry(price):
        return {"Source": "shop", "DetailType": "Order", "Detail": json.dumps({"price": price})}

    lines = [
        {"Entries": [entry(5), entry(50), 3, entry(60)]},
        {"detail": {"price": 70}},
        entry(80),
    ]
    text = "\n".join(map(json.dumps, lines))
    Path("in.ndjson").write_text(text)
    build_folder(Path("orders"), [{"id": "big", "expr": "detail.price > 10"}])
    result = match_files(
        spark, ["in.ndjson"], "orders", event_id=None, envelope="auto", keep=["detail.price"]
    ).cache()
    events = read_events(io.BytesIO(text.encode()), envelope="auto", on_bad=lambda bad: None)
    prices = [str(price) for one in events if (price := one["detail"]["price"]) > 10]
    found = sorted((row.event_id, row.entry, row["detail.price"]) for row in matches(result).collect())
    assert found == list(zip([0, 0, 1, 2], [1, 3, 0, 0], prices, strict=True))
    assert [(row.rows, row.first) for row in rejects(result).collect()] == [(1, "0")]
    result.unpersist()


def test_an_sns_message_is_reported_unless_it_is_opened(spark):
    policy = {"dialect": "sns", "filter": {"price": [{"numeric": [">", 100]}]}}
    build_folder(Path("sns"), [{"id": "costly", "expr": json.dumps(policy)}])
    message = {"MessageId": "m1", "Type": "Notification", "TopicArn": "arn:aws:sns:eu-west-1:1:t"}
    message |= {"Message": "{}", "MessageAttributes": {"price": {"Type": "Number", "Value": "120"}}}
    Path("in.ndjson").write_text(json.dumps(message))
    command = "match in.ndjson --layout sns --output out --event-id MessageId"
    with pytest.warns(EventValueWarning, match="SNS message was taken as it stands"):
        assert CliRunner().invoke(pipeline, command).stdout.startswith("0 matches")
    done = CliRunner().invoke(pipeline, f"{command} --envelope sns --per-event --ids --keep price=cost")
    assert done.stdout.startswith("1 matching event")
    assert pq.read_table("out", columns=["ids", "cost"]).to_pylist() == [{"ids": ["costly"], "cost": "120"}]


def test_the_first_example_of_the_guide_runs(spark, capsys):
    guide = (Path(__file__).parents[2] / "docs/guides/spark.md").read_text()
    example = guide.split("```python\n")[1].partition("```")[0]
    exec(example, {})
    assert "|Kids bike|   80|cheap-bike|" in (shown := capsys.readouterr().out) and "Road" not in shown


def test_rules_from_a_list_have_their_metadata(spark):
    events = spark.sql("SELECT 1 event_id, 5 price")
    rules = [{"expr": "price > 1", "metadata": {"to": "ann"}}, "price > 2"]
    assert match_events(events, rules, metadata=True, per_event=True).first().metadata == [
        '{"to":"ann"}',
        None,
    ]


def test_a_kept_path_finds_dotted_names_and_the_members_of_arrays():
    line = b'{"a.b": {"c": "dotted"}, "a": {"b": {"d": 1}}, "items": [{"sku": "x"}, {}, {"sku": "y"}]}'
    found = members_as_text([line], ["a.b.c", "a.b.d", "items.sku", "items.none"])
    assert [column[0].as_py() for column in found.values()] == ["dotted", "1", '["x","y"]', None]
