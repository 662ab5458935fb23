"""Exports that leave rules out or hide them, and plans that keep an old value."""

import io
import json
from typing import Any

import pytest

from pubsub_cluster.gateway.api.sets import _items
from pubsub_cluster.readers import BadLine, SubscriptionReader
from tests.support.rule_files import read, resource

A, B = (f"aws_cloudwatch_event_rule.{name}" for name in "ab")
ENCRYPTED = {"UUID": "b", "FunctionArn": "arn:f", "KMSKeyArn": "arn:k"}
CRITERIA = {"FilterCriteria": {"Filters": [{"Pattern": '{"a": [1]}'}]}}


def module(*addresses: str, **values: Any) -> dict[str, Any]:
    rules = [resource(each, name=each[-1], event_pattern='{"a": [1]}', **values) for each in addresses]
    return {"root_module": {"child_modules": [{"resources": rules}]}}


def plan(*planned: str, **members: Any) -> dict[str, Any]:
    prior = {"values": module(A, B)}
    return {"format_version": "1.2", "planned_values": module(*planned), "prior_state": prior} | members


def change(address: str, action: str, **members: Any) -> list[dict[str, Any]]:
    return [{"address": address, "change": {"actions": [action]}} | members]


@pytest.mark.parametrize(
    ("document", "message"),
    [
        (plan(A, B, complete=False), "not complete"),
        (plan(A), f"{B} exists"),
        (plan(), f"{A} exists"),
        (plan(A, resource_changes=change(B, "delete", deposed="1")), f"{B} exists"),
        ({"EventSourceMappings": [ENCRYPTED]}, "get-event-source-mapping --uuid b"),
        (ENCRYPTED, "get-event-source-mapping --uuid b"),
        (plan(A, B, complete=True), None),
        (plan(A, resource_changes=change(B, "delete")), None),
        (plan(A, resource_changes=change(B, "forget")), None),
        (plan(A, f"{B}2", resource_changes=change(f"{B}2", "no-op", previous_address=B)), None),
        (ENCRYPTED | CRITERIA, None),
        ({"UUID": "b", "FunctionArn": "arn:f"}, None),
    ],
)
def test_an_export_that_leaves_rules_out_cannot_be_applied(document: Any, message: str | None) -> None:
    text = json.dumps(document).encode()
    bad: list[BadLine] = []
    list(SubscriptionReader(io.BytesIO(text), on_bad=bad.append, on_note=lambda _: None).items())
    of_files = [each.error for each in bad]
    over_http = [each for each in _items(text, None, [], len(text)) if isinstance(each, Exception)]
    for errors in (of_files, over_http):
        assert [str(message) in str(each) for each in errors] == ([True] if message else [])


RULE = '{"Name": "a", "EventPattern": {"n": [1]}}'
RESOURCE = '{"Type": "AWS::Events::Rule", "Properties": {"EventPattern": {"n": [1], "n": [2]}}}'
FUNCTION = '{"Type": "AWS::Serverless::Function", "Properties": {"Events": {"E": {}, "E": {}}}}'


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (f'{{"Rules": [{RULE}], "Rules": []}}', "Rules"),
        (f'{{"Rules": [{RULE[:-1]}, {RULE[1:]}]}}', "Name"),
        (f'{{"Resources": {{"A": {RESOURCE}}}, "Resources": {{"B": {RESOURCE}}}}}', "Resources"),
        (f'{{"Resources": {{"A": {RESOURCE}, "A": {RESOURCE}}}}}', "A"),
        (f'{{"Resources": {{"A": {FUNCTION}}}}}', "E"),
        ('[{"id": "a", "expr": "n = 1", "id": "b", "expr": "n = 2"}]', "id"),
        (f'{{"Resources": {{"A": {RESOURCE}, "B": {RESOURCE}}}}}', None),
        ('[{"expr": "n = 1", "metadata": {"expr": 1}}]', None),
    ],
)
def test_a_repeated_key_that_hides_rules_is_an_error(text: str, key: str | None) -> None:
    bad: list[BadLine] = []
    list(SubscriptionReader(io.BytesIO(text.encode()), on_bad=bad.append, on_note=lambda _: None).items())
    gaps = [str(each.error) for each in bad]
    assert [f"{key!r} occurs twice" in each for each in gaps] == ([True] if key else [])


@pytest.mark.parametrize("state", ["DISABLED", "ENABLED"])
def test_only_an_enabled_rule_needs_its_values(state: str) -> None:
    properties = {"State": state, "EventPattern": {"account": [{"Ref": "AWS::AccountId"}]}}
    text = json.dumps({"Resources": {"A": {"Type": "AWS::Events::Rule", "Properties": properties}}}).encode()
    notes: list[Any] = []
    bad: list[Any] = []
    assert not list(SubscriptionReader(io.BytesIO(text), on_note=notes.append, on_bad=bad.append).items())
    assert len(bad) == (state == "ENABLED")
    assert any("skipped the disabled rule A" in each.text for each in notes) == (state == "DISABLED")


@pytest.mark.parametrize("is_enabled", [True, False])
@pytest.mark.parametrize("used", ["state", "is_enabled"])
@pytest.mark.parametrize("passes_both", [True, False])
def test_a_plan_gives_the_state_that_it_will_set(is_enabled: bool, used: str, passes_both: bool) -> None:
    def values(is_on: bool) -> dict[str, Any]:
        return {"state": "ENABLED" if is_on else "DISABLED", "is_enabled": is_on}

    before, wanted = values(not is_enabled), values(is_enabled)
    expressions = {name: {"references": ["var.x"]} for name in (wanted if passes_both else [used])}
    document = {
        "format_version": "1.2",
        "planned_values": module(A, **before | {used: wanted[used]}),
        "resource_changes": [{"address": A, "change": {"before": before}}] if passes_both else [],
        "configuration": {"root_module": {"resources": [{"address": A, "expressions": expressions}]}},
    }
    item = read(document).items["a"]
    assert (item["enabled"], item["metadata"]["State"]) == (is_enabled, wanted["state"])
