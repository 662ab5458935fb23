"""All commands read the same files in the same way."""

import gzip
import json
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from click.testing import CliRunner, Result

from pubsub_cluster import Engine, Schema
from pubsub_cluster.cli.config_file import read_settings
from pubsub_cluster.cli.data.batches import Batcher
from pubsub_cluster.cli.main import cli
from pubsub_cluster.file_matching.event_form import EventForm
from pubsub_cluster.readers import ReadOptions, read_batches, read_events, read_subscriptions
from tests.readers.reading import zipped
from tests.support.event_files import written

ITEM = {"id": 17, "expr": "k = 1", "valid_until": "2100-01-01"}
SUBSCRIPTIONS = {
    "bom.ndjson": json.dumps(ITEM).encode("utf-8-sig"),
    "comments.gz": gzip.compress(f"# id, expr\n-- b\n// c\n{json.dumps(ITEM)}".encode()),
    "array.json": json.dumps([ITEM], indent=1).encode("utf-16"),
    "pretty.zip": zipped({"a": json.dumps(ITEM, indent=1).encode()}),
    "excel.csv": b"Alerts;;\r\nID;Expr;Valid until\r\n17;k = 1;2100-01-01\r\n",
    "table.parquet": written(pa.Table.from_pylist([ITEM])),
}
EVENTS = {
    "pretty": (b'{\n "k": 2,\n "items": [\n  {"k": 1}\n ]\n}\n{"k": 1}', 2),
    "array": (b'[{"k":2},{"k":1}]', 2),
    "csv": (zipped({"a": b"k;x\n2,5;a\n\n1,0;b\n"}), 4),
    "parquet": (written(pa.table({"k": [2, 1]})), 2),
}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("rules").write_text('{"id": "17", "expr": "k = 1"}')


def run(command: str, given: Any = None) -> Result:
    return CliRunner().invoke(cli, command.split(), input=given, catch_exceptions=False)


def printed(command: str, field: str, given: Any = None) -> list[Any]:
    result = run(f"{command} --json", given)
    assert result.exit_code == 0, result.stderr
    return [json.loads(line)[field] for line in result.stdout.splitlines()]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*is the header")
@pytest.mark.parametrize("name", SUBSCRIPTIONS)
def test_every_subscription_file_format_is_read(name: str) -> None:
    Path(name).write_bytes(SUBSCRIPTIONS[name])
    assert list(read_subscriptions(name)) == [{**ITEM, "id": "17", "valid_until": 4_102_444_800_000_000}]
    assert printed(f"load --dry-run {name}", "valid") == [1]
    assert printed(f"match --rules {name} -", "rule_id", '{"k": 1}') == ["17"]


def test_expressions_with_commas_are_not_csv_and_other_columns_are_metadata() -> None:
    Path("a.csv").write_text("a IN (1, 2)\nb IN (3, 4)\n")
    Path("b.csv").write_text('id,expr,team\n007,"c IN (5, 6)",ops\n')
    assert list(read_subscriptions(["a.csv", "b.csv"])) == [
        {"expr": "a IN (1, 2)"},
        {"expr": "b IN (3, 4)"},
        {"id": "007", "expr": "c IN (5, 6)", "metadata": {"team": "ops"}},
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a = 1\na = = 2", "Line 2"),
        ('{"id": 1, "expr": "a = 1"}\n{"id": "1", "expr": "a = 2"}', "Line 2"),
        ('{"id": "x", "expression": "a = 1"}', "no member `expr`"),
        ("id\trule\nx\ta = 1\n", "looks like TSV"),
        ('{"alerts": [{"expr": "a = 1"}]}', "--records alerts"),
    ],
)
def test_dry_run_names_the_fault(text: str, message: str) -> None:
    result = run("load --dry-run -", text)
    assert result.exit_code == 1 and message in result.stderr


@pytest.mark.parametrize("name", EVENTS)
def test_every_event_file_format_is_read(name: str) -> None:
    data, number = EVENTS[name]
    Path("events").write_bytes(data)
    assert printed("match --rules rules events", "line") == [number]
    assert printed("explain 17 --rules rules --event events", "holds") == [False]
    assert printed(f"explain 17 --rules rules --event - --line {number}", "holds", data) == [True]
    engine = Engine()
    engine.subscribe("k = 1")
    batches = Batcher(1, 1000).read("events", ReadOptions())
    assert [engine.publish(each.data).match_count for each in batches] == [0, 1]


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "domains", [{}, {"at": "timestamp", "day": "timestamp", "none": "float", "n": "integer"}]
)
def test_tables_match_like_rows(domains: dict[str, str]) -> None:
    columns = {"at": [datetime(2026, 1, 2, tzinfo=UTC)], "day": [date(2026, 1, 2)], "none": [None], "n": [1]}
    Path("events").write_bytes(written(pa.table({**columns, "x": [float("inf")], "y": [None]})))
    engine = Engine(Schema.from_json({"attributes": [{"name": k, "domain": v} for k, v in domains.items()]}))
    engine.subscribe("at = '2026-01-02T00:00:00Z' AND day = '2026-01-02' AND x > 1e308 AND NOT EXISTS y")
    batches = [*read_batches("events"), list(read_events("events"))]
    assert [engine.publish(each).match_count for each in batches] == [1, 1]


def test_bad_row_keeps_its_place_among_the_batches() -> None:
    Path("e.csv").write_text("a,b\n1,2\n1,2,3\n4,5\n6,7\n8,9,0\n")
    batches = Batcher(10, 1000).read("e.csv", ReadOptions())
    assert [(each.lines, isinstance(each.data, bytes)) for each in batches] == [
        ([2], True),
        ([3], False),
        ([4, 5], True),
        ([6], False),
    ]


def test_schema_and_config_files_may_have_a_byte_order_mark() -> None:
    attributes = [{"name": "at", "domain": "timestamp"}, {"name": "zip", "domain": "string"}]
    Path("schema").write_text(json.dumps({"attributes": attributes}), "utf-8-sig")
    Path("rules").write_text("at = '2026-01-01T10:00:00Z' AND zip = '10115'")
    Path("e").write_text("at,zip\n2026-01-01 11:00:00.0+01:00,10115\n")
    assert printed("match --rules rules --schema schema e", "line") == [2]
    assert printed("explain rules:1 --rules rules --schema schema --event e", "holds") == [True]
    assert run("match --rules rules --schema schema -", '{"at": "soon"}').exit_code == 1
    assert run("load --dry-run --schema schema -", "zip = 1").exit_code == 1
    Path("cluster.toml").write_text("shards = 1\n", "utf-8-sig")
    assert read_settings(Path("cluster.toml")) == {"shards": 1}


def test_archive_members_with_the_same_name_are_distinguished() -> None:
    Path("hosts").write_bytes(zipped({"pc1/e.json": b'{"k": 2}', "pc2/e.json": b'{"k": 1}'}))
    explain = "explain 17 --rules rules --event hosts --member"
    assert printed(f"{explain} pc2/e.json", "holds") == [True]
    assert "hosts/pc1/e.json" in run(f"{explain} e.json").stderr


def test_input_without_a_readable_file_is_an_error() -> None:
    result = run("match --rules rules -", zipped({"a\x1b.pdf": b"%PDF-"}))
    assert result.exit_code == 1 and "skipped: this is PDF" in result.stderr and "\x1b" not in result.stderr


def test_explain_gives_the_hint_about_a_wrapper() -> None:
    assert "--records data" in run("explain 17 --rules rules --event -", '{"data": [{"k": 1}]}').stderr


def test_column_in_another_case_is_noted() -> None:
    assert "'K' is not 'k'" in run("match --rules rules -", "K,x\n1,2\n").stderr


def test_files_guide_example_runs(capsys: pytest.CaptureFixture[str]) -> None:
    guide = (Path(__file__).parents[2] / "docs/guides/files.md").read_text()
    Path("alerts.csv").write_text("id;expr\n17;price > 100\n")
    Path("orders.csv").write_text("zip;price\n10115;120,5\n")
    exec(guide.split("```python")[1].split("```")[0], {})
    assert capsys.readouterr().out == "['17']\n1\n"


def test_match_warns_about_seconds_on_a_timestamp_without_a_unit() -> None:
    Path("schema").write_text('{"attributes": [{"name": "t", "domain": "timestamp"}]}')
    assert (
        "Warning: `t` is 1767225600"
        in run("match --rules rules --schema schema -", '{"t": 1767225600}').stderr
    )


@pytest.mark.parametrize(
    ("mapping", "rule"),
    [
        ("o.items.w=o.items.width", "ANY o.items (width = 1 AND h = 2)"),
        ("o.items.id=ids", "ids = 8 AND ANY o.items (w = 1 AND h = 2)"),
        ("o.*=*", "ANY items (w = 1 AND h = 2) AND gone IS JSON NULL"),
        ("o.items.id=o.items.h", "ANY o.items (w = 1 AND h = 2 AND id = 7)"),
    ],
)
def test_mapping_keeps_array_elements_apart(mapping: str, rule: str) -> None:
    Path("rules").write_text(rule)
    events = [
        {"o": {"gone": None, "items": [{"id": 7, "w": 1, "h": h}, {"id": 8, "w": 3, "h": 6 - h}]}}
        for h in (4, 2)
    ]
    assert printed(f"match --rules rules --map {mapping} -", "line", "\n".join(map(json.dumps, events))) == [
        2
    ]


def test_structure_rules_decode_only_the_first_and_bad_lines_in_python(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    flat, decoded = EventForm.flat, []
    monkeypatch.setattr(EventForm, "flat", lambda form, line: decoded.append(line) or flat(form, line))
    Path("rules").write_text("ANY a (k = 1)")
    result = run("match --rules rules --json -", '{"a": []}\n\n[1]\n{"a"\n{"a": [{"k": 1}]}\n')
    assert (result.exit_code, json.loads(result.stdout)["line"]) == (1, 5)
    assert "1 blank line, 2 bad" in result.stderr and "one JSON object per line" in result.stderr
    assert decoded == [b'{"a": []}']  # to see that some event has a field of the rules


@pytest.mark.parametrize("text", ['q IN ("a","expr","b")', 'q MATCHES "a|expr|b"', "q\tEXISTS"])
def test_expression_is_never_a_header(text: str) -> None:
    lines = [text, text.replace("expr", "c")]
    Path("rules").write_text("\n".join(lines))
    assert [item["expr"] for item in read_subscriptions("rules")] == lines


def test_load_reports_a_damaged_file_at_the_first_unread_line() -> None:
    Path("rules").write_bytes(gzip.compress(b"k = 1\n" * 3)[:-6])
    assert [each["line"] for each in json.loads(run("load --dry-run --json rules").stdout)["errors"]] == [4]


@pytest.mark.parametrize(
    ("events", "cause"),
    [
        ('{"k": "1"}', "[type_mismatch]"),
        ('{"data": {"k": 1}}', "Did you mean `data.k`"),
        (written(pa.table({"K": [1]})), "'K' is not 'k'"),
        ('{"k": 2}', None),
        ('{"k": "1"}\n{"k": 1}', None),
    ],
    ids=["type", "nested", "table", "no cause", "matched"],
)
def test_match_names_the_likely_cause_of_a_rule_without_matches(events: Any, cause: str | None) -> None:
    stderr = run("match --rules rules -", events).stderr
    assert cause in stderr if cause else "Warning" not in stderr
