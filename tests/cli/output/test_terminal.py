"""Users' text stays text in a terminal: in JSON, in errors and in suggested commands."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.cli import main
from pubsub_cluster.cli.main import cli
from pubsub_cluster.cli.output.terminal import inert_json

HOSTILE = "x\x1b[2J\x7f\x9b2J\u202e\u2028\nLoaded 500"


def run(*arguments):
    """Return all output, after checking that it has no control and no forged line."""
    result = CliRunner().invoke(cli, [str(one) for one in arguments], color=True)
    assert all(line.isprintable() and not line.startswith("Loaded 500") for line in result.output.split("\n"))
    assert "2J" in result.output
    return result


def test_escaped_json_has_the_same_value_and_keeps_ordinary_text():
    value = {HOSTILE: ["Zürich 東京 👩\u200d💻", "\\\x9b"]}
    written = inert_json(json.dumps(value, ensure_ascii=False).encode()).decode()
    assert json.loads(written) == value
    assert "Zürich 東京 👩\u200d💻" in written and written.replace("\u200d", "").isprintable()


def test_errors_and_json_of_rule_files_and_events(tmp_path):
    rules = tmp_path / "rules.ndjson"
    rules.write_text(json.dumps({"expr": {"attr": "a", "op": "matches", "value": f"({HOSTILE}"}}))
    assert run("load", "--dry-run", rules).exit_code == 1
    assert run("check", rules, "--json").exit_code == 1
    rules.write_text(json.dumps({"expr": "a EXISTS", "id": "x\x9b2J"}))
    assert run("match", "--rules", rules, tmp_path / HOSTILE).exit_code != 0
    matched = run("match", "--rules", rules, "--json", json.dumps({"a": HOSTILE}))
    assert "x\x9b2J" in json.loads(matched.stdout).values()


def test_a_name_in_a_suggested_command_is_one_argument(tmp_path):
    mapping = {"UUID": "1; echo 2J", "EventSourceArn": "arn:aws:sqs:eu-west-1:1:q", "KMSKeyArn": "k"}
    (tmp_path / "rules.json").write_text(
        json.dumps({"EventSourceMappings": [mapping | {"FunctionArn": "f"}]})
    )
    command = run("load", "--dry-run", tmp_path / "rules.json").output.split("`")[1]
    assert shlex.split(command)[-2:] == ["--uuid", "1; echo 2J"]


@pytest.mark.cluster
def test_what_a_cluster_returns(tmp_data_dir, tmp_path):
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        client.queue_put("q")
        client.subscribe("a EXISTS", id="x\x9b2J")
        client.publish({"a": HOSTILE})
        for command in ["list"], ["pause", HOSTILE], ["backup", tmp_path / HOSTILE]:
            run(*command, "--data", tmp_data_dir)
        received = run("queue", "receive", "q", "--data", tmp_data_dir)
        assert json.loads(received.stdout)["event"] == {"a": HOSTILE}


def test_no_command_prints_past_the_one_place():
    sources = Path(main.__file__).parent.rglob("*.py")
    assert [one.name for one in sources if "click.echo" in one.read_text()] == ["terminal.py"]


@pytest.mark.parametrize(
    "arguments", [["restore", "a", HOSTILE], ["status", f"--{HOSTILE}"], ["status", "--data", HOSTILE]]
)
def test_arguments_in_errors(arguments, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pubsub-cluster", *arguments])
    monkeypatch.setattr(main, "write_utf8", lambda: None)
    assert main.run() != 0
    lines = capsys.readouterr().err.split("\n")
    assert all(line.isprintable() and not line.strip().startswith("Loaded 500") for line in lines)


@pytest.mark.parametrize("name", ["plain", "it's here", HOSTILE, "a\\n'\t$HOME\udcff"])
def test_a_shell_reads_a_suggested_word_as_the_same_text(name):
    assert shell_word(name).isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf %s {shell_word(name)}"]) == os.fsencode(name)
