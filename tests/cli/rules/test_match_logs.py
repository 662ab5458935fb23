"""`match` on logs and Sigma rules as analysts have them. The files in tests/data/logs are made up."""

import csv
import gzip
import io
import json
import shlex
import sys
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape

import pytest
from click.testing import CliRunner, Result

from pubsub_cluster import Engine
from pubsub_cluster.cli.main import cli
from pubsub_cluster.cli.rules.detections import DetectionPrinter
from pubsub_cluster.cli.sigma.publish import LogLines
from pubsub_cluster.file_matching.rules import BookRule
from pubsub_cluster.sigma_rules.events import normalise

pytest.importorskip("sigma")

LOGS = Path(__file__).parents[2] / "data" / "logs"
WINDOWS = "--rules rules/windows.yml"
FIVE = ["Demo process", "Demo process", "Demo service", "Demo log cleared", "Demo host"]
EXPORTS = sorted(path.name for path in (LOGS / "windows").iterdir() if "powershell" not in path.name)
OTHERS = sorted(path.name for path in (LOGS / "other").iterdir() if "no-match" not in path.name)


@pytest.fixture(autouse=True)
def in_logs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(LOGS)


@pytest.fixture(params=["python", "kernels"])
def both_decoders(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "kernels":
        monkeypatch.setattr("pubsub_cluster.cli.rules.match_run.DECODED_EVENTS_MAX", 0)


def run(arguments: str, stdin: str | bytes | None = None, command: str = "match") -> Result:
    return CliRunner().invoke(
        cli, [command, *shlex.split(arguments)], input=stdin, color=True, catch_exceptions=False
    )


def found(arguments: str, field: str = "line", stdin: str | bytes | None = None, code: int = 0) -> list[Any]:
    result = run(f"--json {arguments}", stdin)
    assert result.exit_code == code, result.stderr
    return [json.loads(line)[field] for line in result.stdout.splitlines()]


def rule(folder: Path, selection: Any, **logsource: str) -> str:
    path = folder / "rule.yml"
    detection = {"selection": selection, "condition": "selection"}
    path.write_text(json.dumps({"title": "A rule", "logsource": logsource, "detection": detection}))
    return f"--rules {path}"


@pytest.mark.long
@pytest.mark.parametrize("name", EXPORTS)
def test_every_windows_export_gives_the_same_detections(name: str) -> None:
    result = run(f"{WINDOWS} --json windows/{name}")
    assert result.exit_code == 0 and "Warning" not in result.stderr, result.stderr
    rows = list(map(json.loads, result.stdout.splitlines()))
    assert [row["title"] for row in rows] == FIVE
    assert [row["time"][:19] for row in rows] == [f"2026-01-05T10:00:0{second}" for second in range(1, 6)]
    assert {(row["host"], row["path"]) for row in rows} == {("pc1.example.test", f"windows/{name}")}
    assert found(f"--rules fields/negated.yml windows/{name}") == []
    explained = run(
        f"{WINDOWS} 'Demo service' --event windows/{name} --line {rows[2]['line']}", None, "explain"
    )
    assert explained.stdout.count("DemoService") >= 2


def test_index_gives_the_same_detections_and_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = "--rules rules --json windows other"
    interpreted = run(arguments)
    monkeypatch.setattr("pubsub_cluster.cli.rules.match_run.SMALL_INPUT_BYTES_MAX", 0)
    for name in ("INTERPRETED_S_MIN", "INTERPRETED_S_PER_RULE"):
        monkeypatch.setattr(f"pubsub_cluster.file_matching.warm_up.{name}", -1)
    indexed = run(arguments)
    assert indexed.stdout == interpreted.stdout
    assert indexed.stdout.count("\n") == 5 * len(EXPORTS) + len(OTHERS)
    assert "12 events of no known log source" in indexed.stderr


@pytest.mark.long
@pytest.mark.parametrize("name", OTHERS)
@pytest.mark.parametrize("options", ["", "--logsources logsources.toml"])
def test_other_logs_are_recognised(name: str, options: str) -> None:
    assert found(f"--rules rules {options} other/{name}") == [3 if name == "iis.log" else 1]


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["windows/events.xml", *(f"other/{name}" for name in OTHERS if ".log" in name)]
)
def test_reencoded_text_logs_are_recognised(name: str) -> None:
    text, expected = Path(name).read_text(), found(f"--rules rules {name}")
    for data in (
        text.replace("\n", "\r\n").encode("utf-16"),
        gzip.compress(text.strip().encode("utf-8-sig")),
    ):
        assert found("--rules rules -", stdin=data) == expected


def test_mixed_logs_in_one_file_are_recognised() -> None:
    windows, okta = Path("one.ndjson").read_text(), Path("other/okta.ndjson").read_text()
    several = json.dumps({**json.loads(windows), "EventID": [1.0, 2]})
    assert found("--rules rules -", stdin=windows + okta) == [1, 2]
    assert found("--rules rules -", stdin=f"{windows}{okta}{several}\n") == [1, 2, 3]


def test_evtx_is_read_from_folders_and_compressed_files(tmp_path: Path) -> None:
    (tmp_path / "a.evtx.gz").write_bytes(gzip.compress(Path("windows/native.evtx").read_bytes()))
    assert found(f"{WINDOWS} {tmp_path}", "title") == FIVE


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (f"{WINDOWS} windows/powershell-lines.json", "has no field names. Use the EVTX"),
        (f"{WINDOWS} windows/powershell-utf16.json", "has no field names. Use the EVTX"),
        (f"{WINDOWS} other/okta.ndjson", "no rule is for the log source"),
        ("--rules fields/spaces.yml fields/other-channel.ndjson", "no rule is for the log source"),
        (f"{WINDOWS} --min-level high one.ndjson", "no rule to match with"),
        ("--rules v2/expand.yml v2/events.ndjson", "--pipeline"),
    ],
)
def test_unchecked_log_does_not_look_clean(arguments: str, message: str) -> None:
    result = run(arguments)
    assert result.exit_code == 1 and message in result.stderr
    assert "No rule matched" not in result.stdout


@pytest.mark.usefixtures("both_decoders")
def test_unrecognised_events_are_counted_by_file(tmp_path: Path) -> None:
    mixed = run(f"{WINDOWS} -", Path("one.ndjson").read_text() + '{"a": 1}\n{"a": 1}\n')
    assert mixed.exit_code == 0 and "2 of 3 events" in mixed.stderr
    assert found(f"{WINDOWS} one.ndjson -", stdin='{"a": 1}', code=1) == [1]
    assert found(f"{WINDOWS} one.ndjson other/okta.ndjson") == [1]
    assert found(f"{WINDOWS} {tmp_path}", code=1) == []
    keywords = rule(tmp_path, ["needle"], product="windows")
    assert found(f"{keywords} -", stdin='{"a": "needle"}', code=1) == [1]
    assert found(f"{keywords} --logsource windows -", stdin='{"a": "needle"}') == [1]


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "lines"),
    [
        ("fields/spaces.yml fields/spaces.ndjson", [1]),
        ("fields/channels.yml fields/channels.ndjson", [1, 2]),
        ("fields/classic.yml windows/flat.ndjson", [5]),
        ("rules fields/audit-quoted.ndjson", []),
        ("rules --map Records.eventName=eventName other/cloudtrail-no-match.json", []),
        ("rules --map winlog.channel=Channel windows/winlogbeat.ndjson", [1, 2, 3, 4, 5]),
        ("rules --map-file fields/dotted-map.toml windows/winlogbeat.ndjson", [1, 2, 3, 4, 5]),
        ("v2/exists.yml v2/events.ndjson", [2]),  # null counts as missing, as documented
        ("v2/cased-windash.yml v2/events.ndjson", []),
        ("v2/deprecated.yml v2/events.ndjson", [1, 2, 3]),
        ("v2/filter.yml v2/events.ndjson", [1, 2]),
        ("v2/expand.yml --pipeline v2/pipeline.yml v2/events.ndjson", [3]),
        ("v2/hour.yml v2/events.ndjson", [1, 2, 3]),
        ("v2/fieldref-startswith.yml v2/events.ndjson", [1, 3]),
    ],
)
@pytest.mark.usefixtures("both_decoders")
def test_sample_rules_match_the_expected_lines(arguments: str, lines: list[int]) -> None:
    assert found(f"--rules {arguments}") == lines


@pytest.mark.parametrize(
    ("selection", "lines"),
    [
        ({"UtcTime|hour": 0}, []),
        ({"UtcTime|hour|gt": 10}, []),
        ({"UtcTime|hour|gte": 10, "UtcTime|minute": 0, "UtcTime|day": 5, "UtcTime|year": 2026}, [1, 2, 3]),
        ({"UtcTime|month": 5}, []),
        ({"User|fieldref|endswith": "ParentUser"}, [1]),
        ({"Image|fieldref|contains": "User"}, [1, 2]),
    ],
)
def test_time_modifiers_and_field_references_match(selection: Any, lines: list[int], tmp_path: Path) -> None:
    assert found(f"{rule(tmp_path, selection, product='windows')} v2/events.ndjson") == lines


def test_modifiers_match_the_lines_in_their_titles() -> None:
    arguments = "--rules v2/modifiers.yml v2/events.ndjson"
    pairs = set(zip(found(arguments, "title"), found(arguments), strict=True))
    titles = {title for title, _ in pairs}
    assert len(titles) == 11
    assert pairs == {(title, int(line)) for title in titles for line in title.split(":")[1].split()}


def test_odd_metadata_is_a_warning() -> None:
    result = run("--rules v2/metadata.yml --json v2/events.ndjson")
    assert (result.exit_code, result.stdout.count("\n"), result.stderr.count("Warning")) == (0, 12, 4)
    assert '"team-0001"' in result.stdout and '["demo"]' in result.stdout


def test_filters_apply_by_rule_id_and_faulty_ones_are_reported(tmp_path: Path) -> None:
    text, path = Path("v2/filter.yml").read_text(), tmp_path / "filter.yml"
    arguments = f"--rules {path} v2/events.ndjson"
    own_id = text.replace("00000000-0000-4000-8000-000000000033", "Own-1")
    path.write_text(own_id.replace("condition: selection", "condition: 1 of them"))
    assert found(arguments) == [1, 2]
    path.write_text(text.replace("- 0000", "- 1111"))
    assert "the filter applies to no rule" in run(arguments).stderr
    path.write_text(text.replace("not selection", "not other"))
    assert found(arguments, code=1) == [1, 2, 3]


def test_correlations_and_unknown_log_sources_are_named() -> None:
    result = run("--rules v2/correlation.yml --rules v2/no-product.yml v2/events.ndjson")
    assert result.exit_code == 1 and "correlation rules are not supported" in result.stderr
    assert "windows/proces_creation. Did you mean windows/process_creation?" in result.stderr


def test_undetectable_log_source_can_be_named(tmp_path: Path) -> None:
    log = tmp_path / "commands.txt"
    log.write_text("show version\nclear logging\n")
    arguments = f"{rule(tmp_path, ['clear logging'], product='cisco', service='aaa')} {log}"
    assert "only with --logsource: cisco/aaa" in run(arguments).stderr
    assert found(f"{arguments} --logsource cisco/aaa") == [2]
    assert "Similar: cisco/aaa" in run(f"{arguments} --logsource cisco").stderr


@pytest.mark.usefixtures("both_decoders")
def test_mappings_strip_prefixes_and_report_no_effect() -> None:
    event = json.dumps({"own": json.loads(Path("one.ndjson").read_text())})
    result = run(f"{WINDOWS} --map own.*=* --map absent=Image -", event)
    assert "Demo process" in result.stdout
    assert "absent=Image" in result.stderr and "own.*" not in result.stderr


@pytest.mark.usefixtures("both_decoders")
def test_keyword_is_found_in_escaped_xml(tmp_path: Path) -> None:
    text = Path("windows/splunk.json").read_text().replace("Available", escape("left&&right"))
    assert found(f"{rule(tmp_path, ['left&&right'], product='windows')} -", stdin=text) == [5]


def test_output_is_text_to_spreadsheets_and_terminals() -> None:
    result = run("--rules output/titles.yml --rules output/refused.yml --csv --with-event output/names.zip")
    assert "\x1b" not in result.output and "\\x1b[31mred" in result.stderr
    rows = list(csv.DictReader(io.StringIO(result.stdout)))
    assert rows[0]["title"] == "'=1+1" and json.loads(rows[0]["event"])["EventID"] == 1
    assert not any(cell.startswith(tuple("=+-@")) for row in rows for cell in row.values())


def test_csv_is_flushed(monkeypatch: pytest.MonkeyPatch) -> None:
    pipe = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(pipe))
    DetectionPrinter(True, False).print([BookRule("id", "title", "low", (), "")], "f", 1, "p", {})
    assert pipe.getvalue().endswith(b"\nid,title,low,,f,1,p,,\n")


@pytest.mark.usefixtures("both_decoders")
@pytest.mark.parametrize(
    ("selection", "lines"),
    [
        ({"requestParameters|contains": '"Status":"Suspended"'}, [1]),
        ({"requestParameters.rules|contains|all": ["Status", "Enabled"]}, [2]),
        ({"requestParameters": None}, [3]),
        ({"requestParameters.rules": None}, [3]),
    ],
)
def test_rule_can_test_a_whole_object(tmp_path: Path, selection: Any, lines: list[int]) -> None:
    event = json.loads(Path("other/cloudtrail-lines.ndjson").read_text().splitlines()[0])
    given = [{"rules": [{"Status": "Suspended"}]}, {"rules": [{"Status": "Enabled"}]}, None]
    log = "\n".join(json.dumps(event | {"requestParameters": each}) for each in given)
    assert found(f"{rule(tmp_path, selection, product='aws', service='cloudtrail')} -", stdin=log) == lines
    from pubsub_cluster.sigma_rules.rules import load_rules

    (loaded,) = load_rules([tmp_path / "rule.yml"]).rules
    for convert in (LogLines({}, None), lambda line: normalise(json.loads(line))):  # as for a cluster
        engine = Engine()
        engine.subscribe(loaded.expression)
        counts = engine.publish([convert(line.encode()) for line in log.splitlines()]).counts
        assert [number for number, count in enumerate(counts, 1) if count] == lines


def test_explain_normalises_for_an_expression_and_names_an_unused_rule(tmp_path: Path) -> None:
    event = "--event windows/evtx_dump.jsonl"
    assert run(f"'EXISTS EventID' --sigma {event}", None, "explain").stdout.endswith("holds\n")
    rules = rule(tmp_path, ["a"], product="cisco", service="aaa")
    assert "this rule is not used" in run(f"'A rule' {rules} {event}", None, "explain").stderr
