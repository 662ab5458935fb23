"""Programs that were written against an earlier release keep their results; see the upgrade notes."""

import json
import warnings

import pytest
from click.testing import CliRunner

from pubsub_cluster import read_subscriptions
from pubsub_cluster.cli.main import cli
from pubsub_cluster.gateway.api.documents import subscriptions_of
from pubsub_cluster.readers import SubscriptionReader

VALID, UNSUPPORTED = {"n": [1]}, {"n": [{"no-such-operator": 1}]}


def api_rules(rules):
    return [
        {"Name": name, "State": "ENABLED" if is_on else "DISABLED", "EventPattern": json.dumps(pattern)}
        for name, is_on, pattern in rules
    ]


def template(rules):
    resources = {each["Name"]: {"Type": "AWS::Events::Rule", "Properties": each} for each in api_rules(rules)}
    return json.dumps({"Resources": resources})


def terraform(rules):
    kind = "aws_cloudwatch_event_rule"
    resources = [
        {
            "address": f"{kind}.{name}",
            "mode": "managed",
            "type": kind,
            "name": name,
            "values": {"name": name, "is_enabled": is_on, "event_pattern": json.dumps(pattern)},
        }
        for name, is_on, pattern in rules
    ]
    return json.dumps({"format_version": "1.0", "values": {"root_module": {"resources": resources}}})


def mappings(rules):
    listed = [
        {
            "UUID": name,
            "FunctionArn": "arn:aws:lambda:eu-west-1:1:function:f",
            "State": "Enabled" if is_on else "Disabled",
            "FilterCriteria": {"Filters": [{"Pattern": json.dumps(pattern)}]},
        }
        for name, is_on, pattern in rules
    ]
    return json.dumps({"EventSourceMappings": listed})


SOURCES = {
    "listing": lambda rules: json.dumps({"Rules": api_rules(rules)}),
    "lines": lambda rules: "\n".join(map(json.dumps, api_rules(rules))),
    "template": template,
    "terraform": terraform,
    "mappings": mappings,
}


@pytest.fixture(params=SOURCES)
def export(request, tmp_path):
    path = tmp_path / "rules.json"
    rules = [("live", True, VALID), ("off", False, VALID), ("odd", False, UNSUPPORTED)]
    path.write_text(SOURCES[request.param](rules))
    return path


def run(*arguments, given=None, code=0):
    result = CliRunner().invoke(cli, list(map(str, arguments)), input=given, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def read(path, **options):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        return list(read_subscriptions(path, **options)), " ".join(str(each.message) for each in caught)


def states(items):
    return {item["id"]: item.get("enabled", True) for item in items}


def test_disabled_rules_are_read_as_paused(export):
    items, notes = read(export)
    assert states(items) == {"live": True, "off": False} and "disabled rule odd" in notes


def test_the_commands_and_http_get_the_valid_disabled_rules_paused(export):
    reader = SubscriptionReader(export, on_note=lambda _: None)
    assert states(item for _, _, item in reader.items()) == {"live": True, "off": False}
    posted = subscriptions_of(export.read_bytes(), None, None, 1 << 20, lambda _: None)
    assert states(item for _, item in posted if item is not None) == {"live": True, "off": False}


@pytest.mark.long
def test_a_disabled_rule_fails_no_command(export):
    matched = run("match", "--rules", export, "--envelope", "none", "--json", "-", given='{"n": 1}\n')
    assert [json.loads(line)["rule_id"] for line in matched.stdout.splitlines()] == ["live"]
    assert json.loads(run("load", export, "--dry-run", "--json").stdout)["refused"] == 0
    run("check", export)
    run("explain", "live", "--rules", export, "--envelope", "none", "--event", '{"n": 1}')


@pytest.mark.parametrize("enabled_at", [0, 1, 2, None])
def test_a_disabled_copy_does_not_take_the_place_of_a_rule(enabled_at, tmp_path):
    for region in range(3):
        rules = [("shared", region == enabled_at, VALID), (f"own-{region}", True, VALID)]
        (tmp_path / f"{region}.json").write_text(SOURCES["listing"](rules))
    items, notes = read(tmp_path)
    assert len(items) == 4 and states(items)["shared"] is (enabled_at is not None)
    assert [item["id"] for item in items if item["id"] != "shared"] == ["own-0", "own-1", "own-2"]
    assert notes.count("another rule has its id") == 2
    run("load", tmp_path, "--dry-run")


@pytest.mark.parametrize("is_on", [False, True])
def test_a_warning_about_a_disabled_rule_fails_no_strict_check(is_on, tmp_path):
    (path := tmp_path / "rules.json").write_text(SOURCES["listing"]([("old", is_on, {"gone": [1]})]))
    assert "`gone`" in run("check", path, "--events", '{"n": 1}', "--strict", code=int(is_on)).stderr


@pytest.mark.parametrize("source", SOURCES)
def test_an_enabled_rule_with_an_unsupported_pattern_is_still_refused(source, tmp_path):
    (path := tmp_path / "rules.json").write_text(SOURCES[source]([("odd", True, UNSUPPORTED)]))
    assert "no-such-operator" in run("load", path, "--dry-run", code=1).output


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.ndjson", '{"id": "a", "expr": "n = 1", "enabled": false}'),
        ("a.ndjson", '{"id": "a", "dialect": "eventbridge", "filter": {"n": [1]}, "enabled": false}'),
        ("a.yaml", "- id: a\n  expr: n = 1\n  enabled: false\n"),
        ("a.csv", "id,expr,Enabled\na,n = 1,No\n"),
    ],
)
def test_a_pause_in_our_own_format_is_passed_on(name, text, tmp_path):
    (tmp_path / name).write_text(text)
    assert states(read(tmp_path / name)[0]) == {"a": False}
