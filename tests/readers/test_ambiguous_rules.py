"""A rule file that could mean two things is refused, and its errors quote no credentials."""

import io
import json

import pytest

from pubsub_cluster import CallerError, read_subscriptions
from pubsub_cluster.readers import SubscriptionReader
from tests.support.rule_files import read

RULE = {"id": "a", "expr": "x > 1"}


def rules(text, name, **options):
    (file := io.BytesIO(text.encode())).name = name
    return list(read_subscriptions(file, **options))


@pytest.mark.parametrize(("name", "start"), [("page.json", ""), ("page.yaml", "---\n")])
@pytest.mark.parametrize("member", ["next", "NextToken", "next_page_token"])
def test_one_page_of_a_list_is_refused(name, start, member):
    for records, page in [
        ("items", lambda more: {"items": [RULE], member: more}),
        ("data.items", lambda more: {member: more, "data": {"items": [RULE]}}),
    ]:
        with pytest.raises(CallerError, match="more rules exist"):
            rules(start + json.dumps(page(13)), name, records=records)
        assert rules(start + json.dumps(page(None)), name, records=records) == [RULE]


def test_a_short_row_may_lack_only_metadata():
    for column in "enabled", "Owner", "valid until":
        found = read(f"id,expr,{column}\na,x > 1\nb,x > 2,\n", "rules.csv")
        assert list(found.items) == ["b"] and column in found.errors[0]
    assert rules("id;expr;note\na;x > 1\n", "rules.csv") == [RULE]


@pytest.mark.parametrize(
    "text",
    [
        '{"id": "a", "expr": "x > 1", "enabled": false, "enabled": true}',
        '{"id": "a", "expr": "x > 1", "enabled": false, "\\u0065nabled" : true}',
        '[{"owner": "ann", "expr": {"x": [1]}, "owner": "bob"}]',
        '{"expr": "x > 1", "expr": "x > 2"}',
        '{"dialect": "sql", "filter": "x > 1", "filter": "x > 2"}',
        '{"queue": "q", "owners": ["ann"], "owners": null}',
        '{"Name": "a", "EventPattern": {"x": [1]}, "State": "DISABLED", "State": "ENABLED"}',
        '{"Rules": [{"Name": "a", "EventPattern": {"x": [1]}, "State": "DISABLED", "State": "ENABLED"}]}',
    ],
)
@pytest.mark.parametrize("as_it_is", [False, True])
def test_a_repeated_member_is_refused(text, as_it_is):
    bad = []
    assert not list(SubscriptionReader(io.BytesIO(text.encode()), on_bad=bad.append).items(None, as_it_is))
    assert "occurs twice" in str(bad[0].error)


def test_a_name_may_recur_inside_a_rule():
    rule = {"id": "id", "expr": {"id": [1]}, "metadata": {"id": "a:b", "url": "https://example.com/a"}}
    assert rules(json.dumps(rule), "rules.ndjson") == [rule]


HOOK = "{url: 'http://h/SECRET', headers: {X-Token: SECRET}}"
JSON_HOOK = '"webhook": {"url": "http://h/SECRET", "headers": {"X-Token": "SECRET"}}'


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("q.yaml", f"- queu: y\n  webhook: {HOOK}\n"),
        ("q.yaml", f"- queu: y\n  webhok: {HOOK}\n"),
        ("q.yaml", f"- queue: 7\n  webhook: {HOOK}\n"),
        ("q.yaml", "- queu: y\n  webhook: http://h/SECRET\n"),
        ("q.yaml", f"queues:\n- queue: y\n  webhook: {HOOK}\n"),
        ("q.yaml", f"- - queue: y\n    webhook: {HOOK}\n"),
        *(
            ("q.yaml", f"- queue: y\n  webhook:\n    headers:\n      X-Token: {value}\n")
            for value in ("*SECRET", "!SECRET", "!SECRET!a", "!!int SECRET")
        ),
        ("q.ndjson", f'{{"queue": "y", {JSON_HOOK},}}\n'),
        ("q.ndjson", f'{{"expr": "x > 1"}}\n[{{"queue": "y", {JSON_HOOK}}}]\n'),
        ("q.json", f'[{{"queue": "y" {JSON_HOOK}}}]'),
        ("q.json", f'[[{{"queue": "y", {JSON_HOOK}}}]]'),
    ],
)
@pytest.mark.parametrize("dialect", [None, "eventbridge"])
def test_no_error_quotes_a_webhook(name, text, dialect):
    found = read(text, name, dialect)
    assert found.errors and "SECRET" not in str(found)
