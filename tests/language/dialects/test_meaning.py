"""What filters match, in the naive matcher and the compiled engine, and how invalid ones are refused."""

import json
import math
from random import Random

import pytest

from pubsub_cluster import Engine, EventError, ExpressionError, LimitError, sns_event
from pubsub_cluster.base.errors import TextSyntaxError
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.syntax.text_form import parse_text
from tests.support.random_filters import random_document, random_pattern, random_properties, random_selector
from tests.support.shared_data import SHARED, needs_data

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

CASES = SHARED / "data" / "dialects"
ACCEPTED_ON_PURPOSE = {
    "localstack/content_wildcard_complex_EXC",
    "aws/validate_policy_nested_anything_but_operator#2",
}
ABSENT = {"exists": False}


def tree(given, dialect):
    return expression_from_json(in_dialect(given, dialect))


def answers(dialect, pairs):
    """Whether each filter matches its event; the engine and the naive matcher must agree."""
    engine = Engine()
    ids = [engine.subscribe(given, dialect=dialect)["id"] for given, _ in pairs]
    engine.rebuild()
    matches = engine.publish([event for _, event in pairs], ids=True, strict=True)
    found = [name in matches.ids_of(at) for at, name in enumerate(ids)]
    assert found == [holds(tree(given, dialect), flatten_event(event)) for given, event in pairs]
    return found


@pytest.mark.long
@needs_data(CASES)
@pytest.mark.parametrize(
    ("file", "dialect"), [("eventbridge", "eventbridge"), ("sns", "sns"), ("jms", "sql")]
)
def test_public_cases_match_as_published(file, dialect):
    valid = []
    for case in map(json.loads, (CASES / f"{file}.ndjson").read_bytes().splitlines()):
        if case["expect"] != "invalid":
            valid.append(case)
        elif case["name"] in ACCEPTED_ON_PURPOSE:
            tree(case["filter"], dialect)
        else:
            with pytest.raises(TextSyntaxError):
                tree(case["filter"], dialect)
    for case in [each for each in valid if each.get("scope") == "MessageBody"]:
        scoped = {"FilterPolicy": case["filter"], "FilterPolicyScope": "MessageBody"}
        message = sns_event({"TopicArn": "t", "Message": json.dumps(case["event"])})
        valid += [case | {"filter": scoped}, case | {"filter": scoped, "event": message}]
    found = answers(dialect, [(case["filter"], case["event"]) for case in valid])
    assert [case["name"] for case, answer in zip(valid, found, strict=True) if answer != case["expect"]] == []


@pytest.mark.parametrize(
    ("pattern", "hit", "miss"),
    [
        ({"f": {"w": [3]}, "f.h": [9]}, {"f": [{"w": 3, "h": 9}]}, {"f": [{"w": 3}, {"h": 9}]}),
        ({"f": {"a": [1], "b": [ABSENT]}}, {"f": [{"a": 1}, {"b": 1}]}, {"f": [{"a": 1, "b": None}]}),
        ({"f": {"a": [ABSENT], "b": [1]}}, {"f": [{"b": 1}]}, {"f": [{"a": 1}, {"b": 1}]}),
        ({"f": {"a": [ABSENT, 1], "b": [ABSENT]}}, {}, {"f": {"a": 2}}),
        ({"f": {"@": [1], "": [2]}}, {"f": {"@": 1, "": 2}}, {"f": [1, 2]}),
        ({"a": [{"anything-but": {"suffix": ".md"}}]}, {"a": ["x.md", "y.py"]}, {"a": ["x.md", {"b": 1}]}),
        ({"a": [{"anything-but": "x"}]}, {"a": None}, {"a": []}),
        ({"a": [{"numeric": [">", 1, "<", 3]}]}, {"a": 2}, {"a": [1, 3]}),
        ({"a": [{"wildcard": "a?*\\*"}]}, {"a": "a?b*"}, {"a": "abb*"}),
        ({"a": ["2001:db8::1"]}, {"a": "2001:DB8:0::1"}, {"a": "2001:db8::2"}),
        ({"$or": [{"a": [1]}, {"a": [True]}]}, {"a": True}, {"a": "1"}),
        ({"$or": ["x"], "dialect": ["sql"]}, {"$or": "x", "dialect": "sql"}, {"dialect": "sql"}),
        ('{"d": {"a": [1], "b": [1]}, "d": {"b": [2]}}', {"d": {"a": 1, "b": 2}}, {"d": {"b": 2}}),
    ],
)
def test_eventbridge_patterns_match_and_miss_as_expected(pattern, hit, miss):
    assert answers("eventbridge", [(pattern, hit), (pattern, miss)]) == [True, False]


@pytest.mark.parametrize(
    ("selector", "true", "false", "unknown"),
    [
        ("a > 5", 6, "6", None),
        ("a <> 5", "5", [5, 6], None),
        ("a not in ('x', 'it''s')", "y", "it's", 1),
        ("a = 1 OR (a = 2 AND missing)", 1, 3, 2),
        ("12 / [a] - 1 = 0x3 /* c */", 3, 4, 0),
        ("a BETWEEN -1 AND 010", 8, 9, None),
        ("a LIKE '_*!%%' ESCAPE '!'", "x*%y", "xy%y", None),
        ("'<' + a + '>' = '<x>'", "x", "<x>", None),
        ("(a > 1) = (a < 3)", 2, 3, None),
    ],
)
def test_selectors_use_three_valued_logic(selector, true, false, unknown):
    pairs = [(text, {"a": a}) for text in (selector, f"NOT ({selector})") for a in (true, false, unknown)]
    assert answers("sql", pairs) == [True, False, False, False, True, False]


@pytest.mark.long
@pytest.mark.parametrize(
    ("dialect", "draw", "event"),
    [("eventbridge", random_pattern, random_document), ("sql", random_selector, random_properties)],
)
def test_random_filters_match_as_in_the_naive_matcher(dialect, draw, event):
    rng = Random(2)
    assert 20 < sum(answers(dialect, [(draw(rng), event(rng)) for _ in range(200)])) < 180


def test_common_filters_need_no_check():
    native = parse_text("a = 6 AND (b.c PREFIX 'x' OR d IN (1, 2))")
    assert tree("a = 2 * 3 AND (b.c LIKE 'x%' OR d IN (1, 2))", "sql") == native
    assert tree({"a": [6], "$or": [{"b": {"c": [{"wildcard": "x*"}]}}, {"d": [1, 2]}]}, "sns") == native


@pytest.mark.parametrize(
    ("dialect", "marked"),
    [
        ("eventbridge", '{"a": ["],", ^{}, 1]}'),
        ("eventbridge", '{"a": [1],\n "b": {"c": [1, {^"prefx": "x"}]}}'),
        ("eventbridge", '{"a": [{"numeric": [">", ^NaN]}]}'),
        ("eventbridge", '{"a": [1] ^"b": [2]}'),
        ("eventbridge", "^{}"),
        ("sns", '{^"a": "x"}'),
        ("sql", "a = 1 ^AMD b = 2"),
        ("sql", "a = ^NULL"),
        ("sql", 'a = ^"x"'),
        ("sql", "a = ^'x"),
        ("sql", "a = ^09"),
        ("sql", "a AND ^3 + 5"),
        ("sql", "a + b ^= 'xy'"),
        ("sql", "^lower(a) = 'x'"),
        ("sql", "a NOT^"),
    ],
)
def test_errors_have_their_position(dialect, marked):
    with pytest.raises(TextSyntaxError) as caught:
        tree(marked.replace("^", ""), dialect)
    assert caught.value.fields["position"] == marked.index("^")


def test_unusable_filters_are_refused():
    engine = Engine()
    for given, dialect in [
        ({"a": [math.nan]}, "sns"),
        ({"a": {1}}, "sns"),
        ({"FilterPolicy": "{}", "FilterPolicyScope": "Body"}, "sns"),
        ({"a": [1]}, "sql"),
        ("a = 1", "jms"),
    ]:
        with pytest.raises(ExpressionError):
            engine.subscribe(given, dialect=dialect)
    for given, dialect in [
        ({f"k{n}": {"$or": [{"a": [1]}, {"b": [1]}]} for n in range(40)}, "eventbridge"),
        ({"a." * 400 + key: [1] for key in "xy"}, "eventbridge"),
        ("(a > 1)" + " = b" * 40, "sql"),
        ("a = (" * 2_000, "sql"),
    ]:
        with pytest.raises(LimitError):
            engine.subscribe(given, dialect=dialect)


def test_linter_checks_sql_selectors():
    assert [each.code for each in lint(in_dialect("color = red", "sql"))] == ["bare_word"]
    assert not lint(in_dialect("a = [b] AND c LIKE '5!%' ESCAPE '!'", "sql"))


def test_sns_messages_are_read_in_every_envelope():
    typed = {
        "n": ("Number", "1.5"),
        "l": ("String.Array", '["x"]'),
        "s": ("String", "1"),
        "b": ("Binary", "eA=="),
    }

    def attributes(*keys):
        return {name: dict(zip(keys, pair, strict=True)) for name, pair in typed.items()}

    notification = {"Message": '{"k": 1}', "MessageAttributes": attributes("Type", "Value")}
    for message in (
        notification,
        {"Sns": notification},
        {"ReceiptHandle": "h", "Body": json.dumps(notification)},
        {
            "receiptHandle": "h",
            "body": '{"k": 1}',
            "messageAttributes": attributes("dataType", "stringValue"),
        },
        notification | {"MessageAttributes": attributes("DataType", "StringValue")},
    ):
        event = sns_event(message)
        assert event.pop("$sns")["Message"] == {"k": 1}
        # Lambda labels numbers as strings, so in its records "1" may be either.
        assert event == {"n": 1.5, "l": ["x"], "s": ["1", 1] if "Sns" in message else "1"}
    assert sns_event({"Message": "plain"}) == {"Message": "plain"}
    with pytest.raises(EventError, match="'n'"):
        sns_event({"MessageAttributes": {"n": {"Type": "Number", "Value": "nan"}}})
