"""``load --format sigma``: the dry-run report and the requests, with a recording client."""

import builtins
import json
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("sigma.rule", reason="pySigma is not installed")

from click.testing import CliRunner

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.cli import common
from pubsub_cluster.cli.main import cli
from pubsub_cluster.cli.sigma.publish import LogLines
from pubsub_cluster.client import Subscription
from pubsub_cluster.sigma_rules.events import normalise
from pubsub_cluster.sigma_rules.rules import load_rules
from tests.support.loading import RecordingClient
from tests.support.sigma_cases import RULE_ID, rule_text

DETECTION = "sel:\n    a|contains: [x, y]\ncondition: sel"
SECOND_ID = RULE_ID[:-1] + "2"


class SigmaClient(RecordingClient):
    """A fake client in which the second rule already exists."""

    def __init__(self) -> None:
        super().__init__()
        self.updated: list[dict[str, Any]] = []

    def has(self, item: dict[str, Any]) -> bool:
        return bool(item["id"] == SECOND_ID)

    def update_many(self, items: list[dict[str, Any]], strict: bool) -> list[Subscription | PubSubError]:
        self.updated += items
        return [Subscription(item["id"], 1, 1, False) for item in items]


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Two good rules, one of another product, one that is refused."""
    rules = {
        "one": rule_text(DETECTION),
        "two": rule_text(DETECTION, rule_id=SECOND_ID),
        "three": rule_text(DETECTION, rule_id=RULE_ID[:-1] + "3").replace("windows", "macos"),
        "four": rule_text("sel:\n    a|week: 3\ncondition: sel", rule_id=RULE_ID[:-1] + "4"),
    }
    for name, text in rules.items():
        (tmp_path / f"{name}.yml").write_text(text)
    return tmp_path


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> SigmaClient:
    found = SigmaClient()
    monkeypatch.setattr(common, "connect_client", lambda *_, **__: found)
    return found


def run(*arguments: str) -> Any:
    return CliRunner().invoke(cli, ["load", "--format", "sigma", *arguments])


def test_dry_run_lists_loaded_inapplicable_and_refused_rules(folder: Path) -> None:
    result = run(str(folder), "--dry-run")
    assert result.exit_code == 0
    lines = result.stdout.splitlines()
    assert [line.split("  ")[0] for line in lines[2:]] == ["loaded", "loaded", "not applicable", "refused"]
    assert "timestamp part" in lines[-1] or "time modifier" in lines[-1]
    assert "no mapping for its log source: product macos" in lines[-2]
    assert "Would load 2 of 4 rules; refused 1, not applicable 1." in result.stderr
    assert "2 high" in result.stderr and "Predicates: 4" in result.stderr


def test_dry_run_json_reports_rules_and_refusals(folder: Path) -> None:
    body = json.loads(run(str(folder), "--dry-run", "--json").stdout)
    assert (body["loaded"], body["refused"], body["not_applicable"]) == (2, 1, 1)
    assert body["rules"][0]["id"] == RULE_ID and body["rules"][0]["clauses"] == 2
    assert body["rules"][0]["tags"] == ["attack.execution", "attack.t1059.001"]
    assert body["refusals"][0]["where"].endswith("four.yml") and body["others"][0]["reason"]


def test_dry_run_estimates_costs_from_a_sample(folder: Path, tmp_path: Path) -> None:
    (folder / "two.yml").write_text(rule_text("sel:\n    b: z\ncondition: sel", rule_id=SECOND_ID))
    log = tmp_path / "log.ndjson"
    log.write_text('{"b": "z"}\n' * 50 + "not json\n\n" + '{"a": "none"}\n')
    body = json.loads(run(str(folder), "--dry-run", "--json", "--sample", str(log)).stdout)
    assert [rule["id"] for rule in body["rules"]] == [SECOND_ID, RULE_ID]
    assert body["rules"][0]["expected_cost_ns"] > body["rules"][1]["expected_cost_ns"] > 0
    assert body["sampled_events"] == 51
    result = run(str(folder), "--dry-run", "--sample", str(log))
    assert "a uniform sample of 51 events" in result.stderr and "1 line of the sample" in result.stderr
    assert "Statistics: none" in run(str(folder), "--dry-run").stderr
    assert run(str(folder), "--sample", str(log)).exit_code == 2
    (folder / "empty").mkdir()  # such as the other files of `--sample logs/*.zip`
    assert "no rule in" in run(str(folder), str(folder / "empty"), "--dry-run").stderr


def test_logsources_file_extends_the_table(folder: Path, tmp_path: Path) -> None:
    own = tmp_path / "own.toml"
    own.write_text('[[logsource]]\nproduct = "macos"\nwhere = { os = ["linux"] }')
    body = json.loads(run(str(folder), "--dry-run", "--json", "--logsources", str(own)).stdout)
    assert (body["loaded"], body["not_applicable"]) == (3, 0)
    own.write_text("[[sources]]")
    assert "unknown tables" in run(str(folder), "--dry-run", "--logsources", str(own)).stderr


def test_rules_are_sent_with_their_ids(folder: Path, client: SigmaClient) -> None:
    result = run(str(folder), "--owner", "soc")
    assert result.exit_code == 1
    assert [item["id"] for item in client.items] == [RULE_ID, SECOND_ID]
    assert {item["owner"] for item in client.items} == {"soc"}
    assert client.items[0]["expr"] == load_rules([folder / "one.yml"]).rules[0].expression
    assert client.items[0]["metadata"] == {
        "title": "A rule",
        "level": "high",
        "status": "test",
        "tags": ["attack.execution", "attack.t1059.001"],
        "logsource": "product windows",
    }
    assert "Loaded 1 of 4 rules; refused 2, not applicable 1." in result.stdout
    assert "four.yml" in result.stderr and "this id exists" in result.stderr
    assert "1 rule of product macos" in result.stderr


def test_replace_updates_existing_rules(folder: Path, client: SigmaClient) -> None:
    (folder / "four.yml").unlink()
    result = run(str(folder), "--replace", "--json")
    assert result.exit_code == 0
    body = json.loads(result.stdout)
    assert (body["loaded"], body["replaced"], body["refused"]) == (2, 1, 0)
    assert [item["id"] for item in client.updated] == [SECOND_ID]


def test_incompatible_arguments_are_refused(folder: Path) -> None:
    one = str(folder / "one.yml")
    assert run(str(folder / "none")).exit_code == 2
    lines = CliRunner().invoke(cli, ["load", "--dry-run", one])
    assert lines.exit_code == 1 and "--format sigma" in lines.stderr
    assert CliRunner().invoke(cli, ["load", str(folder / "none")]).exit_code == 2


def test_missing_parser_gives_installation_advice(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real = builtins.__import__

    def without(name: str, *rest: Any) -> Any:
        if name.split(".")[0] == "sigma":
            raise ImportError(name, name=name)
        return real(name, *rest)

    monkeypatch.setattr(builtins, "__import__", without)
    result = run(str(folder), "--dry-run")
    assert result.exit_code == 2 and "install 'pysigma>=" in result.stderr


def test_log_is_published_as_match_reads_it(tmp_path: Path) -> None:
    extra = tmp_path / "more.toml"
    convert = LogLines({"eid": "EventID"}, None)
    lines = [
        b'{"EventID": 4688, "Data": {"Ok": true, "List": [1, 2]}, "Channel": "Security"}\r\n',
        b"\n",
        b'{"eid": 4688, "NewProcessName": "C:\\\\a.exe", "Channel": "Security"}\n',
        b"no event\n",
        b'{"a": {"b": 1}, "a.b": 2}',
    ]
    sent = [convert(line) for line in lines]
    assert sent[1] == lines[1] and sent[3] == lines[3], "the cluster refuses them"
    assert json.loads(sent[4]) == {"a.b": ["1", "2"], "a": '{"b":1}'}
    assert json.loads(sent[0]) == normalise(json.loads(lines[0]))
    assert json.loads(sent[2]) == normalise(
        {"EventID": 4688, **{k: v for k, v in json.loads(lines[2]).items() if k != "eid"}}
    )
    assert json.loads(sent[2])["EventID"] == "4688" and "eid" not in json.loads(sent[2])
    assert "Image" in json.loads(sent[2]), "the built-in aliases apply"
    extra.write_text("{}\n")
    wrong = CliRunner().invoke(cli, ["publish", str(extra), "--map", "a=b"])
    assert wrong.exit_code == 2 and "require --sigma" in wrong.output


def test_publishing_warns_once_about_an_unknown_log(capsys: pytest.CaptureFixture[str]) -> None:
    convert = LogLines({}, None)
    convert(b'{"Channel": "Security", "EventID": 1}')
    assert not capsys.readouterr().err
    convert(b'{"MachineName": "pc", "LogName": "Security"}')
    convert(b'{"a": 1}')
    (warning,) = capsys.readouterr().err.splitlines()
    assert "PowerShell export has no field names" in warning


def test_named_log_source_takes_a_sample_of_plain_text(folder: Path) -> None:
    (log := folder / "log.txt").write_text("show run\nno logging on\n")
    result = run(
        str(folder / "one.yml"), "--logsource", "cisco/aaa", "--dry-run", "--json", "--sample", str(log)
    )
    assert json.loads(result.stdout)["sampled_events"] == 2


@pytest.mark.long
def test_dry_run_estimates_every_rule_of_a_set_with_many_clauses(tmp_path: Path) -> None:
    detection = "sel:\n" + "".join(f"    - f{n}: x\n" for n in range(30)) + "condition: sel"
    rules = [rule_text(detection, rule_id=f"{RULE_ID[:-3]}{n:03}") for n in range(600)]
    (tmp_path / "many.yml").write_text("\n---\n".join(rules))
    reported = json.loads(run(str(tmp_path), "--dry-run", "--json").stdout)["rules"]
    assert sum(rule["clauses"] for rule in reported) >= 18_000
    assert None not in [rule["expected_cost_ns"] for rule in reported]
