"""Times and numbers in text: the kernels agree with the naive matcher at every entrance, also on ties."""

import json
import random
from datetime import UTC, date, datetime, timedelta

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from pubsub_cluster import Attribute, CallerError, Cluster, Engine, Schema, SharedIndex, attr
from pubsub_cluster.cli.main import cli
from pubsub_cluster.language.expression import Reading
from pubsub_cluster.language.readings import DERIVED, hidden_name, read
from pubsub_cluster.language.syntax.json_writer import expression_to_json
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.values import encode_texts, number_keys_float64, number_keys_int64
from pubsub_cluster.protocol.batch.raw_batch import NumberEntries, TextEntries
from pubsub_cluster.protocol.batch.raw_readings import read_entries
from pubsub_cluster.workers.events.readings import read_by_kernel
from tests.support.clusters import wait_until_indexed
from tests.support.scale import scaled
from tests.support.times import documents, time_text, workload

pytestmark = pytest.mark.filterwarnings("ignore")
TEN, TEN_IN_BERLIN = "2026-03-05T10:00:00Z", "2026-03-05 11:00+01:00"
LOGGED = [  # ten o'clock, as other programs write it
    "2026-03-05 10:00:00,000",
    "2026-03-05 15:30:00.0 +0530 IST",
    "2026-03-05 07:00:00 -0300 -03",
    "2026-03-05 11:00:00 +0100 +0100",
    "2026-03-05T11:00+01:00[Europe/Paris]",
    "2026-03-05 10:00:00.000 Z",
    "2026-03-05 10:00:00 GMT",
    "2026-03-05 9:00-01",
    "20260305T110000+0100",
]


def ids_of(matches):
    return [sorted(matches.ids_of(at)) for at in range(matches.event_count)]


def share_read_alike(reading, entries):
    found, expected = read_by_kernel(reading, entries), read_entries(reading, entries)
    assert set(zip(*(one.tolist() for one in found), strict=True)) == set(
        zip(*(one.tolist() for one in expected), strict=True)
    )
    return len(found.event) / len(entries.event)


def text_entries(texts):
    offsets, data = encode_texts(texts)
    return TextEntries(np.arange(len(texts)), offsets[:-1], offsets[1:], np.frombuffer(data, np.uint8))


def test_the_kernel_reads_numbers_as_python_does():
    draw, texts = random.Random(0), [str(sign * 2**63 + step) for sign in (1, -1) for step in (-1, 0, 1)]
    for _ in range(scaled(200_000, at_least=10_000)):
        digits = "".join(draw.choices("0001234567899", k=draw.choice([1, 3, 10, 13, 17, 19, 20, 25])))
        at, power = (
            draw.randrange(len(digits) + 1),
            draw.choice(["", "", "e-7", "E+22", "e285", "e-310", "e00001"]),
        )
        text = (
            draw.choice(["", "", "-", "+", " "])
            + digits[:at]
            + draw.choice(["", ".", "."])
            + digits[at:]
            + power
        )
        at = draw.randrange(len(text) + 1)
        texts.append(text[:at] + draw.choice([*[""] * 12, *" \t.,-+e٣"]) + text[at:])
        texts.append(f"{draw.randrange(2**54) / 2 ** draw.randrange(12):.{draw.randrange(8)}f}")  # near ties
    assert 0.5 < share_read_alike(Reading.NUMBER, text_entries(texts)) < 0.95
    assert share_read_alike(Reading.TIME, text_entries(texts)) > 0.01


@pytest.mark.parametrize("reading", DERIVED)
def test_the_kernel_reads_epoch_numbers_as_python_does(reading):
    edges = [10**power + step for power in range(8, 19) for step in (-1, 0)]
    floats = np.append(10 ** np.random.default_rng(0).uniform(8, 20, 2_000), [-1e9, np.inf])
    for whole, part in number_keys_int64(np.array([*edges, 2**63 - 1])), number_keys_float64(floats):
        assert share_read_alike(reading, NumberEntries(np.arange(len(whole)), whole, part)) > 0.2


@pytest.mark.parametrize("reading", [Reading.TIME, Reading.DATE])
def test_the_kernel_reads_times_as_python_does(reading):
    draw = random.Random(0)
    texts = ["", "0000-01-01", "9999-12-31T23:59:59.9999999-23:59", "2016-12-31T18:59:60-05:00"]
    texts += [
        f"{year:04}-{month:02}-{day}"
        for year in (0, 1900, 2000, 2024, 2026)
        for month in range(14)
        for day in range(28, 33)
    ]
    for _ in range(scaled(200_000, at_least=10_000)):
        text = list(draw.choice([time_text(draw), "2016-12-31t23:59:60z", *LOGGED]))
        for _ in range(draw.randrange(3)):
            at = draw.randrange(len(text))
            text[at : at + draw.choice([0, 1, 1, 30])] = draw.choice(["", *"0123456789:-+., [TZé"])
            text = text or ["0"]
        texts.append("".join(text))
    assert 0.2 < share_read_alike(reading, text_entries(texts)) < 0.8


@pytest.mark.parametrize(
    ("rule", "holds", "fails"),
    [
        (
            f"t = '{TEN}'",
            [TEN_IN_BERLIN, *LOGGED, 1772704800, "1772704800000", 1772704800 * 10**9],
            ["2026-03-05T10:00:00+01:00", "2026-03-05 10:00 CET"],
        ),
        (f"t != '{TEN}'", ["2026-03-05", 1772704801], [TEN_IN_BERLIN, "unknown", 5]),
        (
            f"t > '{TEN}'",
            ["2026-03-05T10:00:00.5Z", "2026-03-06"],
            ["2026-03-05T11:00+02:00", "soon", 10**11],
        ),
        (f"t IN ('{TEN}', 'never', 7)", [TEN_IN_BERLIN, "never", 7], ["2026-03-05"]),
        (f"t NOT IN ('{TEN}', 'never')", ["2026-03-05"], [TEN_IN_BERLIN, "never"]),
        (f"t BETWEEN '2026-03-05' AND '{TEN}'", ["2026-03-04T23:00-02:00"], ["2026-03-05T01:00+02:00"]),
        ("t >= TIMESTAMP '2026-03-05'", ["2026-03-04T23:00-02:00"], ["2026-03-05T01:00+02:00"]),
        ("t >= '2026-03-05'", ["2026-03-05T01:00+02:00"], ["2026-03-04T23:00-02:00"]),
        ("t BETWEEN '2026-02' AND '2026-03-05'", ["2026-02-01", TEN], ["2026-01-31T23:00Z", "2026-03-06"]),
        ("t[0] != 1", [2, [[2, 3], 1]], [1, [[1, 2]], [], "x"]),
        ("t[0].tags NOT IN ('senior')", [[{"tags": ["java"]}]], [[{"tags": ["senior", "java"]}], [{}]]),
        ("t = `ten`", [TEN_IN_BERLIN, ["x", TEN_IN_BERLIN], [TEN_IN_BERLIN] * 300], ["2026-03-05"]),
        ("t > `ten`", ["2026-03-05T06:00-05:00"], ["2026-03-05T11:00+02:00", "N/A", ["N/A", "x"]]),
        ("t != `ten`", ["N/A", "2026-03-05"], [TEN_IN_BERLIN]),
    ],
)
def test_a_comparison_means_what_the_semantics_say(rule, holds, fails):
    engine = Engine()
    engine.subscribe(rule)
    found = [bool(engine.match({"t": value, "ten": TEN})) for value in holds + fails]
    assert found == [True] * len(holds) + [False] * len(fails)


@pytest.mark.parametrize(
    "schema", [{}, {"schema": Schema((Attribute("b", "string"),))}], ids=["open", "string"]
)
@pytest.mark.parametrize("is_flat", [False, True])
@pytest.mark.parametrize("seed", range(scaled(10, at_least=1)))
def test_an_engine_agrees_with_the_naive_matcher(seed, is_flat, schema, tmp_path):
    items, events, expected = workload(seed, is_flat, **schema)
    engine = Engine(**schema)
    if seed % 2:
        items = [{**item, "expr": expression_to_json(parse_text(item["expr"]))} for item in items]
    engine.subscribe_many(items)
    for _ in range(2):  # the second time, the rules are indexed
        assert [sorted(engine.match(event)) for event in events] == expected
        assert ids_of(engine.publish(events, ids=True)) == expected
        assert ids_of(engine.publish(documents(events), ids=True)) == expected
        if is_flat:
            assert ids_of(engine.publish(pd.DataFrame(events), ids=True)) == expected
        engine.rebuild()
    engine.save(tmp_path / "saved")
    assert ids_of(Engine.load(tmp_path / "saved").publish(events, ids=True)) == expected


def test_plain_python_agrees_with_the_naive_matcher(interpreted):
    items, events, expected = workload(0)
    engine = Engine()
    engine.subscribe_many(items)
    assert [sorted(engine.match(event)) for event in events] == expected


@pytest.mark.cluster
def test_a_cluster_agrees_with_the_naive_matcher(tmp_data_dir):
    items, events, expected = workload(1)
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        client.subscribe_many(items)
        assert ids_of(client.publish(events, ids=True)) == expected
        client.tune_now()
        wait_until_indexed(client, len(items), "the index")
        assert ids_of(client.publish(documents(events), ids=True)) == expected
        with SharedIndex(cluster.data_dir) as index:
            assert [sorted(index.match(event)) for event in events] == expected
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        kept_until = datetime.now(UTC) + timedelta(minutes=5)
        assert ids_of(client.publish(events, ids=True, valid_until=kept_until)) == expected
        for item in items[:60]:
            count = sum(item["id"] in ids for ids in expected)
            assert client.subscribe(item["expr"], retained=1).retained.count == count, item


def test_the_match_command_agrees_with_the_naive_matcher(tmp_path):
    items, events, expected = workload(2)
    for name, rows in ("rules", items), ("events", events):
        (tmp_path / f"{name}.ndjson").write_text("\n".join(map(json.dumps, rows)))
    arguments = [
        "match",
        "--rules",
        str(tmp_path / "rules.ndjson"),
        str(tmp_path / "events.ndjson"),
        "--json",
    ]
    found = [json.loads(line) for line in CliRunner().invoke(cli, arguments).stdout.splitlines()]
    pairs = sorted((one["line"] - 1, one["rule_id"]) for one in found)
    assert pairs == [(at, id) for at, ids in enumerate(expected) for id in ids]


@pytest.mark.parametrize("zone", [None, "Asia/Tokyo"])
def test_time_columns_are_compared_as_instants(zone):
    ten = datetime(2026, 3, 5, 10, tzinfo=UTC)
    times = pd.Series([ten + timedelta(seconds=step / 2) for step in (-1, 0, 1)]).dt.tz_convert(zone)
    engine = Engine()
    engine.subscribe(attr("t") > ten, id="after")
    engine.subscribe("t = `text`", id="same")
    engine.subscribe("day < `t`", id="day")
    frame = pd.DataFrame({"t": times, "text": TEN_IN_BERLIN, "day": date(2026, 3, 5)})
    assert ids_of(engine.publish(frame, ids=True)) == [["day"], ["day", "same"], ["after", "day"]]


def test_a_declared_string_is_compared_as_text():
    engine = Engine(Schema((Attribute("t", "string"),)))
    for rule in (f"t = '{TEN}'", "t = `ten`", f"ANY t (@ = '{TEN}')", "t[0] = ten[0]"):
        engine.subscribe(rule)
    assert [len(engine.match({"t": value, "ten": TEN})) for value in (TEN, TEN_IN_BERLIN)] == [4, 0]


@pytest.mark.parametrize("dialect", ["eventbridge", "sns"])
@pytest.mark.parametrize(
    ("tests", "expected"),
    [
        ([TEN], [True, False, False]),
        ([TEN, "never"], [True, False, True]),
        ([{"wildcard": TEN}], [True, False, False]),
        ([{"anything-but": [TEN, "never"]}], [False, True, False]),
    ],
)
def test_aws_patterns_compare_times_as_text(dialect, tests, expected):
    engine = Engine()
    engine.subscribe({"t": tests}, dialect=dialect)
    assert [bool(engine.match({"t": value})) for value in (TEN, TEN_IN_BERLIN, "never")] == expected


def test_like_in_a_selector_compares_text():
    engine = Engine()
    engine.subscribe(f"t LIKE '{TEN}'", dialect="sql")
    assert [bool(engine.match({"t": value})) for value in (TEN, TEN_IN_BERLIN)] == [True, False]


def test_a_preview_names_a_time_that_is_not_read():
    (finding,) = Engine().preview(f"t > '{TEN}'", [{"t": "2026-03-06 10:00 CET"}]).warnings
    assert finding.code == "date_format" and "is not read as a time" in finding.message


def test_neither_an_event_nor_a_rule_can_name_a_hidden_attribute():
    engine, hidden = Engine(), hidden_name(Reading.TIME, "t")
    engine.subscribe(f"t = '{TEN}'")
    event = json.dumps({hidden: read(Reading.TIME, TEN)}).encode()
    assert ids_of(engine.publish([event, event], ids=True)) == [[], []]
    with pytest.raises(CallerError, match="not valid Unicode"):
        engine.subscribe(attr(hidden) > 1)
