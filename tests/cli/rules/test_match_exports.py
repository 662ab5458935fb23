"""`match` on cloud and network log exports, and on input that has none of the rules' fields."""

import csv
import io
import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import read_events
from pubsub_cluster.cli.main import cli

RECORD = {
    "eventVersion": "1.09",
    "userIdentity": {"userName": "ann", "sessionContext": {"sessionIssuer": {"arn": "role/a, b"}}},
    "eventSource": "s3.amazonaws.com",
    "eventName": "DeleteBucket",
    "awsRegion": "eu-west-1",
    "requestParameters": {"bucketName": "logs"},
}
BASIC = {"eventName": "DeleteBucket", "userIdentity.userName": "ann"}
DEEP = {"requestParameters.bucketName": "logs", "userIdentity.sessionContext.sessionIssuer.arn": "role/a, b"}
ZEEK = (
    "#separator \\x09\n#set_separator\t,\n#empty_field\t(empty)\n#unset_field\t-\n#path\tdns\n"
    "#fields\tts\tid.resp_p\tquery\tAA\tanswers\tTTLs\n#types\ttime\tport\tstring\tbool\tvector[string]\tset[interval]\n"
    "1.5\t53\tcaf\\xc3\\xa9.test\tT\ta\\x2cb,-,c\\\\d\t60.0\n2.5\t-\t(empty)\tF\t(empty)\t-\n#close\tnow\n"
)


def table(row):
    text = io.StringIO()
    csv.writer(text).writerows([row, row.values()])
    return text.getvalue()


TRAILS = {
    "cloudwatch.json": json.dumps(
        {"events": [{"logStreamName": "s", "timestamp": 1, "message": json.dumps(RECORD)}]}, indent=1
    ),
    "eventbridge.json": json.dumps({"detail-type": "AWS API Call via CloudTrail", "detail": RECORD}),
    "lookup.json": json.dumps(
        {"Events": [{"EventId": "1", "CloudTrailEvent": json.dumps(RECORD)}]}, indent=1
    ),
    "athena.csv": table(
        {name.lower(): value for name, value in RECORD.items()}
        | {
            "useridentity": "{invokedby=null, sessioncontext={sessionissuer={arn=role/a, b}}, username=ann}",
            "requestparameters": json.dumps(RECORD["requestParameters"]),
            "resources": "[{arn=a, type=b}, {arn=c, type=null}]",
        }
    ),
}


@pytest.fixture(autouse=True, params=["python", "kernels"])
def in_folder(request, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    if request.param == "kernels":
        monkeypatch.setattr("pubsub_cluster.cli.rules.match_run.DECODED_EVENTS_MAX", 0)


@pytest.fixture
def match(tmp_path):
    def run(rules, name, text, *options, code=0):
        rules_file = tmp_path / ("rules.txt" if isinstance(rules, str) else "rule.yml")
        rules_file.write_text(rules if isinstance(rules, str) else json.dumps(rules))
        if text is not None:
            (tmp_path / name).write_text(text)
        done = CliRunner().invoke(cli, ["match", "--json", "--rules", rules_file.name, name, *options])
        assert done.exit_code == code, done.output
        return len(done.stdout.splitlines()), done.stderr

    return run


def sigma(product, service, selection):
    logsource = {"product": product, "service": service}
    return {"title": "Rule", "logsource": logsource, "detection": {"sel": selection, "condition": "sel"}}


@pytest.mark.parametrize("name", TRAILS)
@pytest.mark.parametrize("options", [(), ("--logsource", "aws/cloudtrail")])
def test_each_cloudtrail_export_gives_the_detection(match, name, options):
    count, notes = match(sigma("aws", "cloudtrail", BASIC | DEEP), name, TRAILS[name], *options)
    assert count == 1 and "Warning" not in notes and "Note" not in notes


def test_the_event_history_is_read_with_a_warning_about_what_it_lacks(match):
    row = {"User name": "ann", "Event source": "s3.amazonaws.com", "Event name": "DeleteBucket"}
    text = table(row | {"AWS region": "eu-west-1", "Event ID": "1"})
    count, notes = match(sigma("aws", "cloudtrail", BASIC), "history.csv", text)
    assert count == 1 and "lacks requestParameters" in notes


def test_the_record_of_a_microsoft_365_export_is_opened(match):
    record = {"Operation": "New-InboxRule", "Workload": "Exchange", "Parameters": [{"Name": "ForwardTo"}]}
    rule, row = sigma("m365", "audit", {"Parameters.Name": "ForwardTo"}), {"RecordType": 1}
    assert match(rule, "audit.csv", table(row | {"AuditData": json.dumps(record)}))[0] == 1
    assert "AuditData is not JSON" in match(rule, "cut.csv", table(row | {"AuditData": '{"Op'}), code=1)[1]


def test_zeek_logs_have_their_declared_types(match, tmp_path):
    assert match(sigma("zeek", "dns", {"query|endswith": "é.test"}), "dns.log", ZEEK * 2)[0] == 2
    assert list(read_events(tmp_path / "dns.log"))[:2] == [
        {"_path": "dns", "ts": 1.5, "id.resp_p": 53, "query": "café.test", "AA": True}
        | {"answers": ["a,b", None, "c\\d"], "TTLs": [60.0]},
        {"_path": "dns", "ts": 2.5, "query": "", "AA": False, "answers": []},
    ]
    assert "as #fields describes" in match("ts > 0", "cut.log", ZEEK + "3.5\t53\n", code=1)[1]


def test_cloudfront_has_fractional_times_and_encoded_agents(match):
    text = "#Version: 1.0\n#Fields: x-edge-location cs(User-Agent) time-taken\nFRA1\tA%20B+/1\t2.503\n"
    assert match("`time-taken` > 2.5 AND `cs-user-agent` = 'A B+/1'", "edge.log", text)[0] == 1


def test_input_without_any_of_the_rules_fields_is_no_all_clear(match, tmp_path):
    wrapped = json.dumps({"payload": RECORD}) + "\n"
    rule, assumed = sigma("aws", "cloudtrail", BASIC), ("--logsource", "aws/cloudtrail")
    _, notes = match(rule, "wrapped.ndjson", wrapped * 3, *assumed, code=1)
    assert "no event has any field that the rules read (`eventName`" in notes and "`payload." in notes
    assert match(rule, "wrapped.ndjson", None, *assumed, "--map", "payload.*=*")[0] == 3
    pq.write_table(pa.table({"n": [1, 2]}), tmp_path / "events.parquet")
    for name, text in (
        ("events.ndjson", '{"n": "price"}\n' * 3),
        ("a.csv", "n,m\n1,2\n"),
        ("events.parquet", None),
    ):
        assert "no event has any field" in match("price > 1", name, text, code=1)[1]
    assert match("NOT price EXISTS", "events.ndjson", None)[0] == 3


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "last", "options"),
    [
        ("a.b = 1", '{"a": {"b": 2}}', ()),
        ("`größe` = 1", '{"gr\\u00f6\\u00dfe": 2}', ()),
        ("ANY items (n = 1)", '{"items": [{"n": 2}]}', ()),
        ("a = 1", '{"a": null}', ()),
        ("a = 1", '{"old": 2}', ("--map", "old=a")),
        ("a = 1", '{"old": {"a": 2}}', ("--map", "old.*=*")),
        ("ANY ATTRIBUTE CONTAINS 'x'", "{}", ()),
    ],
)
def test_one_late_event_with_a_field_makes_it_a_clean_result(match, rules, last, options):
    count, notes = match(rules, "events.ndjson", '{"z": 1}\n' * 300 + last, *options)
    assert count == 0 and "any field" not in notes
