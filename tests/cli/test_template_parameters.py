"""``--parameter`` and ``parameters``: values for what a template leaves open."""

import json
import re
from pathlib import Path

import pytest

from pubsub_cluster import read_subscriptions
from pubsub_cluster.base.errors import CallerError, ExpressionError
from tests.support.command_output import in_empty_folder, printed  # noqa: F401
from tests.support.commands import run
from tests.support.rule_files import pattern_of

TEMPLATE = """
Parameters:
  Stage: {Type: String, Default: dev, AllowedValues: [dev, prod]}
  Regions: {Type: CommaDelimitedList}
  Limit: {Type: Number}
  Stored: {Type: "AWS::SSM::Parameter::Value<List<String>>", Default: /a/b, AllowedValues: [/a/b]}
  Key: {Type: String, NoEcho: true}
Conditions:
  IsProd: !Equals [!Ref Stage, prod]
Resources:
  Bucket: {Type: AWS::S3::Bucket}
  Orders:
    Type: AWS::Events::Rule
    Properties:
      Targets: [{Id: !Ref Stage, Input: !Sub "key ${Key}"}]
      EventPattern:
        a: VALUES
"""
SHOP = '[!Sub "${AWS::AccountId}.${Stage}"]'
OPTIONS = ("--parameter", "AWS::AccountId=0123", "--parameter", "Stage=prod")
EVENT = '{"a": "0123.prod"}'


def template(values):
    Path("stack.yaml").write_text(TEMPLATE.replace("VALUES", values))
    return "stack.yaml"


def item(values, parameters=None):
    [found] = read_subscriptions(template(values), parameters=parameters)
    return found


@pytest.mark.parametrize(
    ("values", "name", "value", "expected"),
    [
        ("[!Ref AWS::AccountId]", "AWS::AccountId", 111122223333, ["111122223333"]),
        ("[!Sub '${AWS::StackName}-x']", "AWS::StackName", "", ["-x"]),
        ("!Ref Regions", "Regions", "eu, us", ["eu", "us"]),
        ("!Ref Regions", "Regions", ["a,b"], ["a,b"]),
        ("[{numeric: ['>', !Ref Limit]}]", "Limit", "5", [{"numeric": [">", 5]}]),
        ("!Ref Stored", "Stored", "x,y", ["x", "y"]),
        ("[!Ref Bucket]", "Bucket", "uploads", ["uploads"]),
        ("[!GetAtt Bucket.Arn]", "Bucket.Arn", "arn:b", ["arn:b"]),
        ("[!GetAtt [Bucket, Arn]]", "Bucket.Arn", "arn:b", ["arn:b"]),
        ("[!Sub '${Bucket.Arn}/*']", "Bucket.Arn", "arn:b", ["arn:b/*"]),
        ("[{Fn::ImportValue: !Sub '${Stage}-bus'}]", "dev-bus", "shop", ["shop"]),
        ("['a{{resolve:ssm:/x:2}}']", "resolve:ssm:/x:2", "b", ["ab"]),
    ],
)
def test_the_name_in_a_refusal_gives_the_value(values, name, value, expected):
    with pytest.raises(ExpressionError, match=re.escape(f"--parameter {name}=VALUE")):
        item(values)
    assert pattern_of(item(values, {name: value})) == {"a": expected}


@pytest.mark.parametrize(
    ("region", "expected"),
    [
        (None, ["aws", "amazonaws.com"]),
        ("us-gov-west-1", ["aws-us-gov", "amazonaws.com"]),
        ("cn-north-1", ["aws-cn", "amazonaws.com.cn"]),
    ],
)
def test_the_partition_follows_the_region(region, expected):
    found = item("[!Ref AWS::Partition, !Ref AWS::URLSuffix]", region and {"AWS::Region": region})
    assert pattern_of(found) == {"a": expected}


def test_given_values_decide_conditions_and_secrets_stay_out_of_metadata():
    found = item("[!If [IsProd, live, test]]", {"Stage": "prod", "Key": "secret"})
    assert pattern_of(found) == {"a": ["live"]}
    assert found["metadata"]["Targets"] == [{"Id": "prod", "Input": {"Fn::Sub": "key ${Key}"}}]


@pytest.mark.parametrize("parameters", [{"Stage": "prd"}, {"Stage": None}, {"Stage": {}}, ["Stage=prod"]])
def test_wrong_values_are_refused(parameters):
    with pytest.raises(CallerError, match="Stage"):
        item("[x]", parameters)


def test_every_command_takes_the_option():
    path = template(SHOP)
    assert "--parameter AWS::AccountId=VALUE" in run("match", "--rules", path, EVENT).stderr
    assert len(printed("match", "--rules", path, EVENT, *OPTIONS)) == 1
    assert printed("check", path, "--events", EVENT, *OPTIONS)[0]["match_count"] == 1
    assert printed("explain", "--rules", path, "Orders", "--event", EVENT, *OPTIONS)[0]["holds"]
    assert printed("load", path, "--dry-run", *OPTIONS)[0]["valid"] == 1
    assert "cannot resolve" in run("apply", path, "--name", "shop").stderr
    assert "cannot resolve" not in run("apply", path, "--name", "shop", *OPTIONS).stderr
    for wrong in (["Stage"], ["=x"], ["Stage=dev", "--parameter", "Stage=prod"]):
        assert run("load", path, "--dry-run", "--parameter", *wrong).exit_code == 2


def test_a_name_that_no_file_uses_gets_a_note():
    Path("other.json").write_text(json.dumps({"expr": "a = 1"}))
    paths = template(SHOP), "other.json"
    assert "uses it" not in run("load", *paths, "--dry-run", *OPTIONS).stderr
    result = run("load", *paths, "--dry-run", *OPTIONS[:2], "--parameter", "stage=prod")
    assert result.stderr.count("parameter stage: no rule of a template uses it. Did you mean Stage?") == 1
    for command in (("check", "a = 1"), ("explain", "a = 1", "--event", EVENT)):
        assert run(*command, *OPTIONS).stderr.count("uses it") == 2
