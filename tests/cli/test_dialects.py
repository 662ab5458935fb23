"""Filters of other systems through files, commands, clients and storage, and their guide."""

import asyncio
import io
import json
import re
import time
from pathlib import Path

import pytest

from pubsub_cluster import AsyncClient, Cluster, Engine, ExpressionError, read_subscriptions
from tests.support.command_output import in_empty_folder, printed  # noqa: F401 - a fixture
from tests.support.commands import run

ROOT = Path(__file__).parents[2]
RULES, EVENTS = (ROOT / "examples" / "eventbridge" / name for name in ("rules.json", "events.ndjson"))
GUIDE = (ROOT / "docs" / "guides" / "dialects.md").read_text()


def test_guide_examples_give_the_documented_results(monkeypatch):
    monkeypatch.chdir(ROOT)
    command, output = re.search(r"\$ pubsub-cluster (.*?)\n(.*?)```", GUIDE, re.DOTALL).groups()
    result = run(*command.split())
    assert (result.exit_code, result.stdout.split()) == (0, output.split())
    assert "1 paused" in result.stderr and "scheduled rule nightly-report" in result.stderr
    for code in re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL):
        exec(code, {})


@pytest.mark.filterwarnings("ignore:.*no rules were found")
def test_exported_rules_load_in_every_json_layout():
    rules = json.loads(RULES.read_text())["Rules"]
    rules[1]["EventBusName"] = "ops"
    for data in (
        json.dumps({"NextToken": None, "Rules": rules}).encode(),
        json.dumps({"Rules": rules}, indent=4).replace("\n", "\r\n").encode("utf-16"),
        "\n".join(json.dumps({"Rules": page}, indent=4) for page in ([], rules[:1], rules[1:])).encode(),
        json.dumps(rules, indent=2).encode(),
        "\n".join(map(json.dumps, rules)).encode(),
    ):
        with pytest.warns(UserWarning, match="skipped the"):
            items = list(read_subscriptions(io.BytesIO(data)))
        states = {item["id"]: item["enabled"] for item in items}
        assert states == {"bulk-cables": True, "ops/instance-down": True, "old-orders": False}
        assert items[0]["expr"]["filter"] == rules[0]["EventPattern"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("dialect", "text"),
    [
        ("sql", "-- a comment\nid IN ('x', 'y')\n"),
        ("sql", "[id] LIKE 'x%'"),
        ("sql", "\"id\" LIKE 'x%'"),
        ("sql", '{"dialect": null, "expr": "id LIKE \'x*\'"}'),
        ("sql", '{"id": "a", "dialect": "sns", "filter": {"id": ["x"]}}'),
        ("eventbridge", '{"id": [{"prefix": "x"}]}'),
        ("eventbridge", '{\n  "id": ["x"],\n  "filter": [{"exists": false}]\n}'),
        ("sns", '{"id": "a", "expr": {"id": ["x", null]}}'),
        (None, 'dialect,expr\nsns,"{""id"": [""x""]}"\n'),
    ],
)
def test_filter_files_are_read_in_their_dialect(dialect, text):
    Path("filters").write_text(text)
    Path("events").write_text('{"id": "z"}\n{"id": "x"}\n')
    option = ["--dialect", dialect] if dialect else []
    assert [each["line"] for each in printed("match", "--rules", "filters", "events", *option)] == [2]
    assert printed("check", "filters", "--events", "events", *option)[0]["match_count"] == 1
    assert printed("load", "--dry-run", "filters", *option)[0]["valid"] == 1


@pytest.mark.filterwarnings("ignore:.*read as one record")
def test_exported_sns_subscriptions_match_messages():
    policy = {"FilterPolicy": '{"n": [1]}'}
    subscriptions = {"all": {}, "attribute": policy, "body": policy | {"FilterPolicyScope": "MessageBody"}}
    with open("sns.json", "w") as file:
        for arn, own in subscriptions.items():
            common = {"SubscriptionArn": arn, "TopicArn": "t", "RawMessageDelivery": "false"}
            print(json.dumps({"Attributes": common | own}, indent=4), file=file)
    messages = [
        {"TopicArn": "t", "Message": "text", "MessageAttributes": {"n": {"Type": "Number", "Value": "1"}}},
        {"Records": [{"Sns": {"TopicArn": topic, "Message": '{"n": 1}'}} for topic in ("other", "t")]},
    ]
    Path("events").write_text("\n".join(map(json.dumps, messages)))
    found = [(each["line"], each["title"]) for each in printed("match", "--rules", "sns.json", "events")]
    assert found == [(1, "all"), (1, "attribute"), (2, "all"), (2, "body")]
    checked = printed("check", "sns.json", "--events", "events", "--strict")
    assert [each["match_count"] for each in checked] == [2, 1, 1]
    with pytest.raises(ExpressionError, match="get-subscription-attributes"):
        list(
            read_subscriptions(io.BytesIO(b'{"Subscriptions": [{"SubscriptionArn": "a", "TopicArn": "t"}]}'))
        )


def test_explain_accepts_dialects():
    for subject in (["--rules", RULES, "instance-down"], ["--dialect", "sql", "detail.state LIKE 's%'"]):
        results = [printed("explain", *subject, "--event", EVENTS, "--line", line)[0] for line in (3, 4)]
        assert [each["holds"] for each in results] == [False, True]


@pytest.mark.cluster
def test_cluster_keeps_filters_as_written(tmp_path):
    pattern, selector, event = {"a": [None]}, "n  like 'x%'", {"a": None, "n": "xy"}

    async def subscribe(data_dir):
        async with AsyncClient(data_dir, timeout_s=120) as client:
            return await client.subscribe(pattern, dialect="sns", id="null")

    with Cluster() as cluster, cluster.client(timeout_s=120) as client:
        data = ("--data", cluster.data_dir)
        client.publish([event, {"n": "z"}], valid_until=time.time_ns() // 1_000 + 10**9)
        assert asyncio.run(subscribe(cluster.data_dir)).retained.count == 1
        assert client.preview(selector, [event], dialect="sql").match_count == 1
        client.update("null", pattern, dialect="eventbridge")
        printed("subscribe", '{"b": [1]}', "--dialect", "sns", "--id", "like", *data)
        printed("update", "like", selector, "--dialect", "sql", *data)
        assert printed("load", RULES, *data)[0]["loaded"] == 3
        listed = printed("list", *data)
        assert [(each["dialect"], each["expr"]) for each in listed[:2]] == [
            ("eventbridge", pattern),
            ("sql", selector),
        ]
        Path("listed").write_text(run("list", *data).stdout)
        assert printed("load", "listed", "--replace", *data)[0]["replaced"] == 5
        client.backup(tmp_path / "backup", full=False)
        client.restore(tmp_path / "backup")
        assert printed("list", *data) == listed
        assert not client.verify()["differences"]
        assert client.publish([event], ids=True).ids_of(0) == ["null", "like"]
    engine = Engine.load(tmp_path / "backup")
    engine.update("like", "NOT m > 1", dialect="sql")
    assert engine.match(event) == ["null"] and engine.explain("null", event).matches
    assert engine.preview(pattern, [event, {}], dialect="sns").match_count == 1


def test_paused_rules_match_nothing_and_say_so():
    Path("rules.yml").write_text("- {id: live, expr: a = 1}\n- {id: idle, expr: a = 1, enabled: false}\n")
    Path("rules.csv").write_text("id,expr,enabled\nlive,a = 1,\nidle,a = 1,No\n")
    for rules in ("rules.yml", "rules.csv"):
        assert [each["rule_id"] for each in printed("match", "--rules", rules, '{"a": 1}')] == ["live"]
    explained = run("explain", "--rules", "rules.yml", "idle", "--event", '{"a": 1}')
    assert "does not match: it is paused" in explained.stdout
    assert run("check", "rules.yml", "--events", '{"a": 1}').stdout.count("It is paused") == 1


def test_lambda_filters_see_the_decoded_body():
    Path("filter.json").write_text(json.dumps({"Filters": [{"Pattern": '{"body": {"a": [1]}}'}]}, indent=1))
    event = json.dumps({"Records": [{"eventSource": "aws:sqs", "body": '{"a": 1}'}]})
    assert len(printed("match", "--rules", "filter.json", event)) == 1
    assert printed("check", "filter.json", "--events", event)[0]["match_count"] == 1
    assert printed("explain", "--rules", "filter.json", "filter.json:1", "--event", event)[0]["holds"]


@pytest.mark.parametrize("source", [{}, {"EventSourceArn": "arn:aws:kinesis:eu-west-1:1:stream/a"}])
def test_what_a_lambda_filter_implies_causes_no_warning(source):
    criteria = {"Filters": [{"Pattern": '{"data": {"a": [2]}}'}]}
    Path("filter.json").write_text(json.dumps({"FilterCriteria": criteria} | source))
    event = json.dumps({"Records": [{"eventSource": "aws:kinesis", "kinesis": {"data": "eyJhIjogMn0="}}]})
    assert printed("check", "filter.json", "--events", event, "--strict")[0]["match_count"] == 1


def test_replace_warns_of_repeated_ids():
    Path("rules").write_text('{"id": "a", "expr": "x = 1"}\n{"id": "a", "expr": "x = 2"}\nx = 3\nx = 3')
    [report] = printed("load", "rules", "--replace", "--dry-run")
    found = sorted((each["line"], each["code"]) for each in report["warnings"])
    assert found == [(2, "repeated_id"), (4, "repeated_id")]
    assert report["replaced"] == 2
