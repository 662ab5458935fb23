"""Rules in YAML, CloudFormation and SAM templates, Terraform's JSON and AWS's exports."""

import io
import json
import re
import shutil
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.readers import read_events
from pubsub_cluster.readers.rules import file_kinds
from tests.readers.reading import zipped
from tests.support.rule_files import cloud_assembly, criteria, pattern_of, read, resource

GUIDES = Path(__file__).parents[2] / "docs" / "guides"


@pytest.mark.parametrize("name", ["rules.yaml", "stdin"])
@pytest.mark.parametrize(
    "text",
    [
        "- id: a\n  expr: x = 1\n- id: b\n  expr: x = 2\n  enabled: no\n",
        "# two rules\n---\nid: a\nexpr: x = 1\n---\nid: b\nexpr: >-\n  x =\n  2\nenabled: false\n---\n",
        "---\r\n- &a {id: a, expr: x = 1}\r\n- {<<: *a, id: b, expr: 'x = 2', enabled: False}\r\n",
    ],
)
def test_yaml_layouts(text: str, name: str) -> None:
    assert read(text, name) == ({"a": {"expr": "x = 1"}, "b": {"expr": "x = 2", "enabled": False}}, [], [])


def test_yaml_example_of_the_guide() -> None:
    [text] = re.findall(r"```yaml\n(.*?)```", (GUIDES / "files.md").read_text(), re.DOTALL)
    assert pattern_of(read(text).items["stopped"]) == {"detail": {"state": ["stopped"]}}


def test_yaml_scalars_keep_their_meaning() -> None:
    text = "on: [NO, off, 012, 2030-01-01, 1:30, 1_000, +47, .inf, '1', !!str 2, 3, -1.5e3, true, ~]"
    texts = ["NO", "off", "012", "2030-01-01", "1:30", "1_000", "+47", ".inf", "1", "2"]
    assert pattern_of(read(text, dialect="eventbridge").items[1]) == {"on": [*texts, 3, -1500.0, True, None]}


BOMB = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(20))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("id: a\nexpr: x = 1\nid: b\nexpr: x = 2\n", "line 3: a key occurs twice"),
        ("id: a\n expr: x = 1\n", "not valid YAML at line 2"),
        ("a: &a [*a]", "no complete anchor"),
        (BOMB, "too large"),
        ("a: " + "[" * 300, "nested too deeply"),
        ("source: !Env [shop]", "unknown tag"),
        ("- apples\n", "not a rule"),
        ("a: [\x01]", "not valid YAML"),
    ],
    ids=lambda value: value[:20],
)
def test_bad_yaml_gives_one_error_and_no_rule(text: str, message: str) -> None:
    items, [error], _ = read(text, "rules.yml", "eventbridge")
    assert not items and message in error


TEMPLATE = """
Transform: AWS::Serverless-2016-10-31
Parameters:
  Stage: {Type: String, Default: prod}
  Limit: {Type: Number, Default: 100}
  Regions: {Type: CommaDelimitedList, Default: "eu, us"}
  Secret: {Type: "AWS::SSM::Parameter::Value<String>", Default: /a/b}
  Open: {Type: String}
Mappings:
  Teams: {prod: {name: sales}}
Conditions:
  IsProd: !Equals [!Ref Stage, prod]
  IsTest: !And [!Equals [!Ref Open, x], !Not [!Condition IsProd]]
Resources:
  Bus: {Type: AWS::Events::EventBus, Properties: {Name: shop}}
  Orders:
    Type: AWS::Events::Rule
    Properties:
      Name: !Sub orders-${Stage}
      EventBusName: !Ref Bus
      State: !If [IsProd, DISABLED, ENABLED]
      Targets: [{Id: mail, Arn: !GetAtt Mailer.Arn}]
      EventPattern:
        source: [!Join [., [shop, !Ref Stage]], !If [IsTest, test, !Ref AWS::NoValue]]
        region: !Ref Regions
        team: [!FindInMap [Teams, !Ref Stage, name], !Select [1, !Split [-, a-b]], !Sub "${!x}"]
        total: [{numeric: [">", !Ref Limit]}]
        Ref: [kept]
  Debug: {Type: AWS::Events::Rule, Condition: IsTest, Properties: {EventPattern: {a: [!Ref Open]}}}
  Nightly: {Type: AWS::Events::Rule, Properties: {ScheduleExpression: rate(1 day)}}
  Texts:
    Type: AWS::SNS::Subscription
    Properties: {TopicArn: "arn:t", FilterPolicy: {a: [1]}, FilterPolicyScope: MessageBody}
  Pipe:
    Type: AWS::Pipes::Pipe
    Properties:
      DesiredState: RUNNING
      SourceParameters: {FilterCriteria: {Filters: [{Pattern: '{"a": [1]}'}, {Pattern: '{"b": [2]}'}]}}
  Mailer:
    Type: AWS::Serverless::Function
    Properties:
      Events:
        Web: {Type: Api, Properties: {Path: /}}
        Paid: {Type: EventBridgeRule, Properties: {Pattern: {a: [1]}}}
        News: {Type: SNS, Properties: {Topic: !Ref Topic, FilterPolicy: {a: [2]}}}
        Late:
          Type: SQS
          Properties: {Enabled: false, FilterCriteria: {Filters: [{Pattern: '{"body": {"a": [3]}}'}]}}
"""


def test_template_rules_are_resolved() -> None:
    items, errors, notes = read(TEMPLATE)
    assert not errors
    assert {name: (pattern_of(item), item.get("enabled")) for name, item in items.items()} == {
        "shop/orders-prod": (
            {
                "source": ["shop.prod"],
                "region": ["eu", "us"],
                "team": ["sales", "b", "${x}"],
                "total": [{"numeric": [">", 100]}],
                "Ref": ["kept"],
            },
            False,
        ),
        "Texts": (
            {"FilterPolicy": {"a": [1]}, "FilterPolicyScope": "MessageBody", "TopicArn": "arn:t"},
            None,
        ),
        "Pipe": (criteria('{"a": [1]}', '{"b": [2]}'), True),
        "MailerPaid": ({"a": [1]}, None),
        "MailerNews": ({"FilterPolicy": {"a": [2]}}, None),
        "MailerLate": (criteria('{"body": {"a": [3]}}'), False),
    }
    assert items["shop/orders-prod"]["metadata"] == {
        "EventBusName": "shop",
        "State": "DISABLED",
        "Targets": [{"Id": "mail", "Arn": {"Fn::GetAtt": "Mailer.Arn"}}],
    }
    for note, expected in zip(
        notes,
        ("IsTest is false", "scheduled rule Nightly", "all sources", "--parameter Topic=", "all sources"),
        strict=True,
    ):
        assert expected in note


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("!Ref Open", "the parameter Open, which has no default"),
        ("!Ref Secret", "Parameter Store"),
        ("!Sub 'a-${AWS::Region}'", "the reference to AWS::Region"),
        ("!GetAtt Bus.Arn", "Fn::GetAtt"),
        ("!ImportValue other", "Fn::ImportValue"),
        ("'{{resolve:ssm:x}}'", "dynamic reference"),
        ("!If [Missing, a, b]", "undefined condition Missing"),
        ("!Select [9, [a]]", "Fn::Select"),
    ],
)
def test_unresolved_values_are_named_with_their_place(value: str, message: str) -> None:
    enabled = TEMPLATE.replace("DISABLED, ENABLED", "ENABLED, ENABLED")
    items, [error], _ = read(enabled.replace("[kept]", f"[{value}]"))
    assert "Resources.Orders.Properties.EventPattern.Ref[0]: cannot resolve" in error and message in error
    assert len(items) == 5


@pytest.mark.long
def test_templates_that_cannot_be_evaluated_are_errors() -> None:
    huge: Any = "x"
    for _ in range(40):
        huge = {"Fn::Sub": ["${a}${a}", {"a": huge}]}
    rule = {"Type": "AWS::Events::Rule", "Properties": {"EventPattern": {"a": [1]}}}
    for resources, message in (
        ({"A": rule | {"Condition": "Loop"}}, "refer to themselves"),
        (
            {"A": rule | {"Properties": {"EventPattern": {"a": [{"Fn::Join": ["x" * 9999, [huge] * 999]}]}}}},
            "too much",
        ),
        ({"Fn::ForEach::Rules": ["Name", ["a"], {"${Name}": rule}]}, "cannot resolve Fn::ForEach"),
        ({"A": rule | {"Properties": {"EventPatern": {"a": [1]}}}}, "no event pattern"),
        ({"A": rule | {"Properties": {"EventPattern": {"a": [1]}, "State": "PAUSED"}}}, "unknown value"),
    ):
        items, [error], _ = read({"Conditions": {"Loop": {"Condition": "Loop"}}, "Resources": resources})
        assert not items and message in error


def test_terraform_state_joins_targets_in_all_modules() -> None:
    target = resource("aws_cloudwatch_event_target.t", rule="big", target_id="t", arn="arn:f", input="secret")
    target["values"]["event_bus_name"] = "arn:aws:events:eu-west-1:1:event-bus/shop"
    rule = {"name": "big", "event_pattern": '{"a": [1]}'}
    inner = [
        resource("module.m.aws_cloudwatch_event_rule.big", **rule, event_bus_name="shop", state="ENABLED"),
        resource(
            "module.m.aws_cloudwatch_event_rule.old", **rule, event_bus_name="default", is_enabled=False
        ),
        resource("module.m.aws_sns_topic_subscription.s", filter_policy='{"a": [2]}', topic_arn="arn:t"),
        resource(
            "module.m.aws_lambda_event_source_mapping.q",
            enabled=True,
            event_source_arn="arn:q",
            filter_criteria=[{"filter": [{"pattern": '{"a": [3]}'}]}],
        ),
    ]
    root = {
        "resources": [target | {"sensitive_values": {"input": True}}],
        "child_modules": [{"resources": inner}],
    }
    items, errors, notes = read({"format_version": "1.0", "values": {"root_module": root}})
    assert not errors and not notes
    assert [(name, item.get("enabled"), pattern_of(item)) for name, item in items.items()] == [
        ("shop/big", True, {"a": [1]}),
        ("big", False, {"a": [1]}),
        (inner[2]["address"], None, {"FilterPolicy": '{"a": [2]}', "TopicArn": "arn:t"}),
        (inner[3]["address"], True, criteria('{"a": [3]}') | {"EventSourceArn": "arn:q"}),
    ]
    assert items["shop/big"]["metadata"]["Targets"] == [{"Id": "t", "Arn": "arn:f"}]
    assert "Targets" not in items["big"]["metadata"]


def test_terraform_plan_names_what_is_unknown() -> None:
    unnamed, unknown = "aws_cloudwatch_event_rule.a", "aws_cloudwatch_event_rule.b"
    target = resource("aws_cloudwatch_event_target.t", target_id="t")
    resources = [resource(unnamed, event_pattern='{"a": [1]}'), resource(unknown, name="b"), target]
    declared = {"address": target["address"], "expressions": {"rule": {"references": [f"{unnamed}.name"]}}}
    plan = {
        "format_version": "1.2",
        "planned_values": {"root_module": {"resources": resources}},
        "resource_changes": [{"address": unknown, "change": {"after_unknown": {"event_pattern": True}}}],
        "configuration": {"root_module": {"resources": [declared]}},
    }
    items, [error], _ = read(plan)
    assert {name: item["metadata"] for name, item in items.items()} == {unnamed: {"Targets": [{"Id": "t"}]}}
    assert f"{unknown}: cannot resolve event_pattern" in error
    for other in (plan | {"errored": True}, plan | {"format_version": "2.0"}, {"terraform_version": "1.9.0"}):
        items, [error], _ = read(other)
        assert not items and "terraform" in error.lower()


def test_rule_lists_report_missing_pages_and_long_targets(monkeypatch: pytest.MonkeyPatch) -> None:
    rule = {"Name": "a", "EventPattern": '{"a": [1]}', "Targets": [{"Id": "t", "Input": "x" * 5_000}]}
    items, [incomplete], [shortened] = read({"Rules": [rule], "NextToken": "more"})
    assert "NextToken" in incomplete and "only their Id and Arn" in shortened
    assert items["a"]["metadata"] == {"Targets": [{"Id": "t"}]}
    monkeypatch.setattr(file_kinds, "LINE_SIZE_BYTES_MAX", 100)  # a longer list is streamed
    assert read({"Rules": [rule]}).items == items


@pytest.mark.parametrize(
    "pattern", [{"Rules": [{"prefix": "a"}]}, {"Resources": {"a": {"Type": ["b"]}}}, {"Filters": ["a"]}]
)
def test_patterns_are_not_taken_for_exports(pattern: dict[str, Any]) -> None:
    assert pattern_of(read(pattern, dialect="eventbridge").items[1]) == pattern


def test_rules_that_resemble_sigma_are_not_skipped() -> None:
    assert len(read("- id: fraud-detection\n  condition: a = 1\n- expr: a = 2\n").errors) == 1
    assert read("title: [a]\ndetection:\n  kind: [b]\n", dialect="eventbridge").items


def test_lambda_deliveries_are_decoded() -> None:
    deliveries = [
        {"Records": [{"eventSource": "aws:sqs", "body": body} for body in ('{"a": 1}', "text")]},
        {"Records": [{"eventSource": "aws:kinesis", "kinesis": {"data": "eyJhIjogMn0="}}]},
        {"eventSource": "aws:kafka", "records": {"t-0": [{"value": "eyJhIjogMn0="}]}},
        {"body": '{"a": 1}'},
    ]
    events = read_events(io.BytesIO(json.dumps(deliveries).encode()), envelope="lambda")
    payloads = [each.get("body") or each.get("data") or each["value"] for each in events]
    assert payloads == [{"a": 1}, "text", {"a": 2}, {"a": 2}, '{"a": 1}']


@pytest.mark.parametrize(
    ("name", "content", "is_skipped"),
    [
        ("README.md", b"# Rules\n\nUsage\n", True),
        ("deploy.py", b"import os\nx = 1\n", True),
        (".gitignore", b"build\n", True),
        ("logo.png", b"\x89PNG\r\n", True),
        ("pod.yaml", b"apiVersion: v1\nkind: Pod\n", True),
        ("ci.yml", b"on: [push]\njobs: {test: {steps: [a]}}\n", True),
        ("sigma.yml", b"title: A\nlogsource:\n  product: x\ndetection:\n  condition: a\n", True),
        ("main.tf", b'resource "aws_cloudwatch_event_rule" "a" {\n  event_pattern = "{}"\n}\n', False),
        ("serverless.yml", b"service: shop\nprovider: {name: aws}\n", False),
        ("rules.json", b"version https://git-lfs.github.com/spec/v1\n", False),
        ("rules.yaml", b"<html><body>Not found</body></html>", False),
        ("rules.xls", b"\xd0\xcf\x11\xe0", False),
        ("notes.txt", b"Shopping\nbuy some milk today!\nand then call the bank?\n", False),
    ],
)
def test_other_files_are_skipped_only_if_they_hold_no_rules(
    tmp_path: Path, name: str, content: bytes, is_skipped: bool
) -> None:
    (tmp_path / "good.txt").write_text("a = 1")
    (tmp_path / name).write_bytes(content)
    items, errors, notes = read(tmp_path)
    assert list(items.values()) == [{"expr": "a = 1"}]
    assert (len(notes), len(errors)) == (is_skipped, not is_skipped)
    items, [error], _ = read(tmp_path / name)
    assert not items and error.startswith(f"{name}: unsupported format")


def test_damaged_documents_in_a_folder_are_errors(tmp_path: Path) -> None:
    (tmp_path / "commented.json").write_text('// orders\n{\n "source": [\n  "shop"\n ]\n}\n')
    (tmp_path / "empty.json").touch()
    (tmp_path / "none.yaml").write_text("[]")
    (tmp_path / ".gitkeep").touch()
    items, [commented, empty], _ = read(tmp_path)
    assert not items and "not valid JSON" in commented and "the file is empty" in empty


@pytest.mark.parametrize(
    "text",
    ["expr: ! (a = 1)", "- ! (a = 1)", "{id: a, expr: ! flag}", "expr: ! 'a = 1'", "expr: ! >\n  a = 1"],
)
def test_yaml_drops_no_negation(text: str) -> None:
    items, [error], _ = read(text, "rules.yaml")
    assert not items and "write NOT" in error


def test_an_exponent_that_yaml_1_1_takes_as_text_is_noted() -> None:
    items, _, [first, second] = read(
        "4e4: [12e3,\n '1e2', 1.5e+3, !!float 2e1,\n 1.5e3]", dialect="eventbridge"
    )
    assert pattern_of(items[1]) == {"4e4": [12000.0, "1e2", 1500.0, 20.0, 1500.0]}
    assert "line 1: a value like 1e3 was read as a number" in first and "line 3" in second
    assert "12e3" not in first  # it may be a secret


def test_only_the_current_templates_of_a_cloud_assembly_are_read(tmp_path: Path) -> None:
    (packed := tmp_path / "build.zip").write_bytes(zipped(cloud_assembly()))
    shutil.unpack_archive(packed, tmp_path / "app")
    folder = tmp_path / "app" / "cdk.out"
    for stale in ("Old.template.json", "Old1.nested.template.json"):
        (folder / stale).write_text((folder / "Shop.template.json").read_text().replace("Orders", "Old"))
    for given in (packed, folder, folder.parent):
        items, errors, _ = read(given)
        assert (set(items), errors) == ({"Orders", "Inner", "Test/Orders", "Prod/Orders"}, [])
    (folder / "assembly-Prod" / "Prod.template.json").unlink()
    assert "Prod.template.json is missing" in str(read(folder).errors)
    (folder / "manifest.json").write_text('{"version": "36')
    assert "manifest.json cannot be read" in str(read(folder).errors)


@pytest.mark.parametrize("name", ["manifest.json", "tree.json", "shop.assets.json", "shop.metadata.json"])
def test_a_rule_file_may_be_named_like_one_of_the_cdk(name: str) -> None:
    assert read({"version": ["1"]}, name, "eventbridge").items
