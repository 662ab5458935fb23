"""What the other files of a folder do to its rules."""

import json
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster import CallerError, Engine, read_subscriptions
from pubsub_cluster.cli.data.apply import RuleFiles
from pubsub_cluster.readers import BadLine, ReadOptions

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

SETTINGS = ['env = "prod"\nregion = "eu"\n', "shards = 2\n", 'a\t= "x \\"y\\" z"\nb = "eu"  # or us\n']
BUCKET = {"Type": "AWS::S3::Bucket"}
SCHEDULE = {"Name": "nightly", "ScheduleExpression": "rate(1 day)"}
SWITCHED_OFF = {"Type": "AWS::Events::Rule", "Condition": "No", "Properties": {"EventPattern": {"n": [1]}}}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "sound.txt").write_text("sound > 1\n")
    return tmp_path


def applied(path: Path) -> RuleFiles:
    return RuleFiles((str(path),), "s", ReadOptions(), None)


@pytest.mark.parametrize(
    ("name", "data"),
    [("a.json", b""), ("a.yaml", b"\n"), ("a.json.gz", b""), ("a.zip", b"PK"), ("a.xlsx", bytes(range(99)))],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_file_that_lost_its_content_is_an_error_among_others(folder: Path, name: str, data: bytes) -> None:
    (folder / name).write_bytes(data)
    for given in (folder, sorted(folder.iterdir())):
        with pytest.raises(CallerError, match=name):
            list(read_subscriptions(given))
        bad: list[BadLine] = []
        assert {"expr": "sound > 1"} in list(read_subscriptions(given, on_bad=bad.append)) and len(bad) == 1


def test_an_empty_file_by_itself_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").touch()
    with pytest.raises(CallerError, match="the file is empty"):
        list(read_subscriptions(tmp_path / "a.yaml"))


def test_replacing_pauses_a_rule_that_was_disabled(tmp_path: Path) -> None:
    engine, path = Engine(), tmp_path / "aws.json"
    for state, matches in (("ENABLED", ["a"]), ("DISABLED", [])):
        path.write_text(json.dumps({"Name": "a", "State": state, "EventPattern": {"n": [1]}}))
        engine.subscribe_many(list(read_subscriptions(path)), replace=True)
        assert engine.match({"n": 1}) == matches


@pytest.mark.parametrize("text", SETTINGS)
@pytest.mark.parametrize("ending", ["toml", "ini", "cfg", "properties"])
def test_settings_are_never_applied_as_rules(folder: Path, ending: str, text: str) -> None:
    (path := folder / f"deploy.{ending}").write_text(text)
    files = applied(folder)
    assert (len(files.rules), files.bad, files.omissions.without_rules) == (1, [], {})
    assert len(list(read_subscriptions(folder))) == 1
    path = path.rename(path.with_stem("eu"))
    files = applied(folder)
    assert files.bad or (len(files.rules) == 1 and files.omissions.without_rules)
    assert applied(path).rules


def template(**resources: Any) -> dict[str, Any]:
    conditions = {"No": {"Fn::Equals": ["a", "b"]}}
    return {"AWSTemplateFormatVersion": "2010-09-09", "Conditions": conditions, "Resources": resources}


def state(*resources: Any) -> dict[str, Any]:
    return {"format_version": "1.0", "values": {"root_module": {"resources": resources}}}


@pytest.mark.parametrize(
    ("document", "may_be_emptied"),
    [
        (template(A=BUCKET), False),
        (template(A={"Type": "AWS::Events::Rule", "Properties": SCHEDULE}), False),
        (state({"address": "aws_s3_bucket.a", "type": "aws_s3_bucket"}), False),
        ({"Rules": [SCHEDULE]}, False),
        (SCHEDULE, False),
        (template(), True),
        (template(A=BUCKET, B={"Type": "AWS::Events::Ru"}), True),
        (template(A=BUCKET, B=SWITCHED_OFF), True),
        (state(), True),
        ({"Rules": []}, True),
    ],
)
def test_a_file_with_other_content_was_not_emptied(folder: Path, document: Any, may_be_emptied: bool) -> None:
    (folder / "a.json").write_text(json.dumps(document))
    files = applied(folder)
    assert (len(files.rules), files.bad, bool(files.omissions.without_rules)) == (1, [], may_be_emptied)
