"""Inline JSON and several files in place of one file, and metadata on the command line."""

import json
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.cli.config_file import command_config
from pubsub_cluster.cli.inline import FileOrJson
from pubsub_cluster.cli.main import cli

RULE = """'{"id": "high", "expr": "price > 100"}'"""
EVENT = """'{"price": 200}'"""
SCHEMA = '{"attributes": [{"name": "price", "domain": "string"}]}'
ONE_CLUSTER = pytest.mark.xdist_group("cli-arguments")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "no-cluster"))


def run(command, exit_code=0):
    result = CliRunner().invoke(cli, shlex.split(command), catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result


def records(command, exit_code=0):
    return [json.loads(line) for line in run(f"{command} --json", exit_code).stdout.splitlines()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "field", "expected"),
    [
        (f"match --rules {RULE} {EVENT}", "path", "<argument>"),
        (f"""match --rules {RULE} ' [{{"price": 1}},\n{{"price": 200}}]'""", "line", 2),
        (f"explain 'price > 100' --event {EVENT}", "holds", True),
        (f"explain high --rules {RULE} --event {EVENT}", "rule_id", "high"),
        (f"check 'price > 100' --events {EVENT} --events {EVENT}", "match_count", 2),
        (f"load --dry-run {RULE}", "valid", 1),
    ],
    ids=["match", "array", "explain", "explain-rules", "check", "load"],
)
def test_inline_json_is_read_like_a_file(command, field, expected):
    assert [record[field] for record in records(command)] == [expected]


def test_inline_schema_applies():
    assert records(f"load --dry-run {RULE} --schema '{SCHEMA}'", exit_code=1)[0]["refused"] == 1
    config = command_config(None, {"schema": FileOrJson().convert(SCHEMA, None, None)})
    assert [one["name"] for one in config.schema.to_json()["attributes"]] == ["price"]


def test_existing_file_wins_over_inline_json():
    Path("{a}.json").write_text('{"price": 200}')
    assert records(f"match --rules {RULE} {{a}}.json")[0]["file"] == "{a}.json"


def test_malformed_inline_json_is_reported_as_such():
    stderr = run("explain 'price > 100' --event '{price: 200}'", exit_code=1).stderr
    assert "JSON" in stderr and "No such file" not in stderr


def test_check_takes_several_files_but_one_expression():
    Path("a.txt").write_text("a = 1\n")
    Path("b.txt").write_text("b = 1\n")
    assert [record["file"] for record in records("check a.txt b.txt")] == ["a.txt", "b.txt"]
    assert "one expression, in quotes" in run("check a AND b", exit_code=2).stderr


@pytest.mark.parametrize("metadata", ["[1]", "{a: 1}", "null", "[" * 5_000], ids=lambda text: text[:6])
def test_metadata_that_is_no_object_is_refused(metadata):
    stderr = run(f"subscribe 'a = 1' --metadata '{metadata}'", exit_code=1).stderr
    assert "--metadata is not a JSON object" in stderr


@pytest.fixture(scope="module")
def data():
    with Cluster(shards=1, replicas=1, pin=False) as cluster:
        yield f"--data {cluster.data_dir}"


@pytest.mark.cluster
@ONE_CLUSTER
def test_publish_takes_several_inputs_in_order_and_names_the_bad_one(data):
    run(f"load {RULE} {data}")
    Path("a.csv").write_text("price\n1\n300\n")
    Path("b.ndjson").write_text('{"price": 2}\n{"price":\n')
    published = records(f"publish a.csv {EVENT} b.ndjson {data}", exit_code=1)
    assert [record.get("matches") for record in published] == [[], ["high"], ["high"], [], None]
    assert [published[-1][key] for key in ("event_index", "path", "line")] == [4, "b.ndjson", 2]


@pytest.mark.cluster
@ONE_CLUSTER
def test_publish_sends_nothing_if_a_file_is_missing(data):
    assert run(f"publish {EVENT} missing.csv {data}", exit_code=2).stdout == ""


@pytest.mark.cluster
@ONE_CLUSTER
def test_metadata_is_set_kept_replaced_and_cleared(data):
    for command, expected in (
        ("""subscribe 'a = 1' --id m --metadata '{"a": 1}'""", {"a": 1}),
        ("update m 'a = 2'", {"a": 1}),
        ("""update m 'a = 2' --metadata '{"b": 2}'""", {"b": 2}),
        ("update m 'a = 2' --metadata none", None),
    ):
        run(f"{command} {data}")
        assert records(f"list m {data}")[0].get("metadata") == expected


@pytest.mark.cluster
@ONE_CLUSTER
def test_unsubscribe_reads_every_file(data):
    for name in "xy":
        run(f"subscribe 'a = 1' --id {name} {data}")
        Path(name).write_text(name)
    assert records(f"unsubscribe --file x --file y {data}")[0]["removed"] == ["x", "y"]
