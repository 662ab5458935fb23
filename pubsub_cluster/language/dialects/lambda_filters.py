"""Translates the filter criteria of Lambda and Pipes, which the ``eventbridge`` dialect also accepts.

They are patterns with two additions: the source that the mapping reads, and rules for a payload whose format
is not the one that the pattern expects. No valid pattern has their shape, as ``Pattern`` is no operator.
"""

import json
from collections.abc import Iterator
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects.pattern_json import decode_pattern
from pubsub_cluster.language.dialects.patterns import Combination, Translator, factored, translate_pattern
from pubsub_cluster.language.dialects.trees import all_of, any_of
from pubsub_cluster.language.expression import Atom, Expression, Is, Not, Operator, Presence
from pubsub_cluster.language.readings import plain

BROKER_CONTEXT = "$lambda"
"""The member of a Kafka or Amazon MQ record with its payload's ``format`` and, for MQ, its ``queue``."""
JSON, TEXT, BINARY = "json", "text", "binary"
_FORMAT, _QUEUE, _ARN = f"{BROKER_CONTEXT}.format", f"{BROKER_CONTEXT}.queue", "eventSourceARN"
OPTIONAL_NAMES = (_FORMAT, _QUEUE, _ARN)
"""Fields that the translation adds to a filter. It is no mistake if no event has them."""

_PAYLOADS = ("body", "data", "value")
_MEMBERS = ["FilterCriteria", "EventSourceArn", "Topics", "Queues"]


def translate_pattern_or_criteria(given: Any, limits: Limits) -> Expression:
    """Return the tree of a pattern, or of ``{"FilterCriteria": ...}`` with the source of its mapping."""
    if isinstance(given, str | dict) and "FilterCriteria" in given:
        match json.loads(decode_pattern(given)[0]):
            case {"FilterCriteria": {"Filters": [{"Pattern": _}, *_]}} as mapping:
                return _translate_mapping(mapping, limits)
    return translate_pattern(given, limits)


def patterns_of(criteria: Any) -> list[str]:
    """Return the text of each pattern of ``{"Filters": [...]}``."""
    match criteria:
        case {"Filters": list(filters)} if all(
            isinstance(one, dict) and one.get("Pattern") for one in filters
        ):
            return [decode_pattern(one["Pattern"])[0] for one in filters]
    limit = '{"Filters": [{"Pattern": ...}]}'
    raise ExpressionError("the filter criteria are malformed", seen=criteria, limit=limit)


def _translate_mapping(mapping: dict[str, Any], limits: Limits) -> Expression:
    if unknown := sorted(mapping.keys() - set(_MEMBERS)):
        raise ExpressionError("unknown members beside the filter criteria", seen=unknown, limit=_MEMBERS)
    source = list(_source_tests(mapping))
    arn = mapping.get("EventSourceArn", "")
    may_be_broker = not any(service in arn for service in (":kinesis:", ":sqs:", ":dynamodb:"))
    translator = Translator(limits)
    options = [
        list(_conjuncts(combination, translator, may_be_broker))
        for pattern in patterns_of(mapping["FilterCriteria"])
        for combination in translator.read(pattern)
    ]
    return all_of([factored(options), *source])


def _source_tests(mapping: dict[str, Any]) -> Iterator[Expression]:
    """Yield the tests that reject other sources. An event that does not name its source passes them."""
    names = {"EventSourceArn": _ARN, "Topics": "topic", "Queues": _QUEUE}
    for key, name in names.items():
        if key not in mapping:
            continue
        is_arn = key == "EventSourceArn"
        values = [mapping[key]] if is_arn else mapping[key]
        if not (isinstance(values, list) and values and all(isinstance(one, str) for one in values)):
            raise ExpressionError(
                f"invalid {key}", seen=mapping[key], limit="text" if is_arn else "a list of names"
            )
        if is_arn and ":kinesis:" in values[0]:  # a consumer of a stream gets the records of that stream
            values.append(values[0].partition("/consumer/")[0])
        tests = [plain(Atom(name, Operator.EQ, value)) for value in dict.fromkeys(values)]
        yield any_of([*tests, Atom(name, Operator.NOT_EXISTS)])


def _conjuncts(combination: Combination, translator: Translator, may_be_broker: bool) -> Iterator[Expression]:
    """Yield the conditions of one way to satisfy a pattern.

    If text meets a pattern for JSON, or the reverse, SQS and Kinesis drop the record. Kafka and Amazon MQ
    ignore that part of the pattern, as they do for a payload that is not UTF-8.
    """
    yield from translator.conjuncts(
        {name: field for name, field in combination.items() if name.partition(".")[0] not in _PAYLOADS}
    )
    for payload in _PAYLOADS:
        fields = {name: field for name, field in combination.items() if name.partition(".")[0] == payload}
        if not fields:
            continue
        tests, expects_text = translator.conjuncts(fields), payload in fields
        if all(field.may_be_absent for field in fields.values()):  # any other test fails on the wrong format
            tests.append(
                Not(Is((payload,), Presence.OBJECT)) if expects_text else Atom(payload, Operator.NOT_EXISTS)
            )
        if may_be_broker and payload != "body":
            ignored = (JSON if expects_text else TEXT, BINARY)
            tests = [any_of([all_of(tests), Atom(_FORMAT, Operator.IN, ignored)])]
        yield from tests
