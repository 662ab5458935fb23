"""Finds the rules of a CloudFormation or SAM template, so that the template can be loaded as it is deployed.

The properties of a resource may contain functions, which `intrinsics` evaluates. A SAM event is converted to
the resource that SAM would generate. A rule that cannot be read gives an error that names its resource.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.language.dialects.exports import (
    LAMBDA_MAPPING,
    PIPE,
    SUBSCRIBER,
    criteria_item,
    policy_item,
    rule_item,
    subscriber_error,
)
from pubsub_cluster.readers.rules.intrinsics import WORK_MAX, Evaluator, Unresolved
from pubsub_cluster.readers.rules.parameters import Parameters

_RULE, _SUBSCRIPTION = "AWS::Events::Rule", "AWS::SNS::Subscription"
_WITH_EVENTS = ("AWS::Serverless::Function", "AWS::Serverless::StateMachine")
_WITH_RULES = (_RULE, _SUBSCRIPTION, LAMBDA_MAPPING, PIPE, SUBSCRIBER, *_WITH_EVENTS)
_NESTED = ("AWS::CloudFormation::Stack", "AWS::Serverless::Application")
_SAM_TYPES = {"EventBridgeRule": _RULE, "CloudWatchEvent": _RULE, "SNS": _SUBSCRIPTION} | dict.fromkeys(
    ("SQS", "Kinesis", "DynamoDB", "MSK", "MQ", "SelfManagedKafka", "DocumentDB"), LAMBDA_MAPPING
)
_SAM_PROPERTIES = {
    "Pattern": "EventPattern",
    "RuleName": "Name",
    "Topic": "TopicArn",
    **dict.fromkeys(("Queue", "Stream", "Broker", "Cluster"), "EventSourceArn"),
}
_TARGET_PROPERTIES = ("Input", "InputPath", "InputTransformer", "RetryPolicy", "DeadLetterConfig")


def template_items(
    template: dict[str, Any], parameters: Parameters, on_note: Callable[[str], None]
) -> Iterator[dict[str, Any] | ExpressionError]:
    """Yield the item of each rule, or the error that names its resource."""
    resources = template.get("Resources")
    if not isinstance(resources, dict):
        yield ExpressionError("the template has no Resources", remedy="Check its indentation.")
        return
    reader = _Template(Evaluator(template, parameters), on_note)
    try:
        for name, resource in resources.items():
            yield from reader.items(name, resource)
    except OverflowError, RecursionError:
        yield ExpressionError(
            f"Resources.{name}: its functions refer to themselves or produce too much, in characters",
            limit=WORK_MAX,
            remedy="Simplify them. The rest was not read.",
        )


def has_other_resources(template: dict[str, Any]) -> bool:
    """Return whether a template has resources, and none may be a rule that is cut off or switched off."""

    def is_other(resource: Any) -> bool:
        kind = resource.get("Type") if isinstance(resource, dict) else None
        if kind in _WITH_RULES:  # such as a schedule
            return "Condition" not in resource
        return isinstance(kind, str) and not any(each.startswith(kind) for each in _WITH_RULES)

    resources = template.get("Resources")
    return isinstance(resources, dict) and bool(resources) and all(map(is_other, resources.values()))


class _Template:
    def __init__(self, evaluator: Evaluator, on_note: Callable[[str], None]) -> None:
        self._evaluator, self._on_note = evaluator, on_note
        self._place = ""  # of what is being evaluated, for errors

    def items(self, name: str, resource: Any) -> Iterator[dict[str, Any] | ExpressionError]:
        place = self._place = f"Resources.{name}"
        try:
            if name.startswith("Fn::"):
                raise Unresolved(name)
            kind = self._evaluator.members(resource).get("Type")
            if not isinstance(kind, str):
                raise ExpressionError("the resource has no Type", remedy="Check its indentation.")
            if kind in _NESTED:
                self._on_note(f"skipped the nested stack {name}: its template is a file of its own.")
            if kind not in _WITH_RULES:
                return
            place = self._place = f"{place}.Properties"
            properties = self._evaluator.members(resource.get("Properties"))
            events = self._evaluator.members(properties.get("Events")) if kind in _WITH_EVENTS else None
        except (Unresolved, ExpressionError) as error:
            yield self._located(error)
            return
        for event_name, event in ({"": None} if events is None else events).items():
            try:
                self._place = place if events is None else f"{place}.Events.{event_name}.Properties"
                own_kind, own = (kind, properties) if events is None else self._sam_event(name, event)
                if own_kind and (item := self._item(name, event_name, resource, own_kind, own)):
                    yield item
            except (Unresolved, ExpressionError) as error:
                yield self._located(error)

    def _sam_event(self, function: str, event: Any) -> tuple[str, dict[str, Any]]:
        """Return the type and properties of the resource that SAM generates; no type if that is no rule."""
        event = self._evaluator.members(event)
        if not (kind := _SAM_TYPES.get(str(event.get("Type")), "")):
            return "", {}
        given = self._evaluator.members(event.get("Properties"))
        arn = {"Fn::GetAtt": [function, "Arn"]}
        target = {"Id": function, "Arn": arn} | {
            key: given[key] for key in _TARGET_PROPERTIES if key in given
        }
        implied = {"Targets": [target], "Endpoint": arn, "FunctionName": {"Ref": function}}
        return kind, implied | {_SAM_PROPERTIES.get(key, key): value for key, value in given.items()}

    def _item(
        self, resource_name: str, event_name: str, resource: Any, kind: str, properties: dict[str, Any]
    ) -> dict[str, Any] | None:
        name, place = resource_name + event_name, self._place
        if "Condition" in resource:
            self._place = f"Resources.{resource_name}.Condition"
            if not self._evaluator.holds(resource["Condition"]):
                self._on_note(f"skipped {name}: the condition {resource['Condition']} is false.")
                return None
            self._place = place
        if kind == SUBSCRIBER:
            raise subscriber_error()
        if kind == PIPE:
            criteria = self._evaluator.members(properties.get("SourceParameters")).get("FilterCriteria")
            properties = properties | {"FilterCriteria": criteria}
        record = self._evaluator.described(properties)
        decisive = ("EventPattern", "FilterPolicy", "FilterPolicyScope", "FilterCriteria")
        for key in ("State", "Enabled", "DesiredState", *decisive):
            self._place = f"{place}.{'Pattern' if event_name and key == 'EventPattern' else key}"
            try:
                record[key] = self._evaluator.value(properties.get(key))
            except Unresolved as error:
                if kind != _RULE or key not in decisive or not _is_disabled(record):
                    raise
                advice = f" To store it paused, give {_option(error.name)}." if error.name else ""
                self._on_note(f"skipped the disabled rule {name}: cannot resolve {error.what}.{advice}")
                return None
        self._place = place
        if kind == _RULE:
            own, bus = (
                self._text(properties.get("Name")),
                self._text(properties.get("EventBusName") or "default"),
            )
            item = rule_item(record | {"Name": own or name}, self._on_note)
            return item if item is None or (own and bus) else item | {"id": name}
        key = {_SUBSCRIPTION: "TopicArn", PIPE: "Source"}.get(kind, "EventSourceArn")
        source, advice = None, ""
        try:
            source = self._evaluator.value(properties.get(key))
        except Unresolved as error:
            advice = f" Give it with {_option(error.name)}." if error.name else ""
        notes: list[str] = []
        if kind == _SUBSCRIPTION:
            item = policy_item(name, record, source if isinstance(source, str) else None, notes.append)
        else:
            item = criteria_item(name, record, kind, notes.append, source)
        for note in notes:  # with an item, the only note is that of its unknown source
            self._on_note(note + advice if item else note)
        return item

    def _text(self, given: Any) -> str | None:
        with suppress(Unresolved):
            if isinstance(found := self._evaluator.value(given), str):
                return found
        return None

    def _located(self, error: Unresolved | ExpressionError) -> ExpressionError:
        if isinstance(error, Unresolved):
            remedy = "Write the value in the template, or export the deployed rule."
            if error.name is not None:
                option = _option(error.name)
                remedy = f"Give it with {option} (`parameters` in Python), or write it in the template."
            return ExpressionError(f"{self._place}{error.place}: cannot resolve {error.what}", remedy=remedy)
        error.condition = f"{self._place}: {error.condition}"
        return error


def _is_disabled(rule: dict[str, Any]) -> bool:
    return rule["Enabled"] is False if rule["State"] is None else bool(rule["State"] == "DISABLED")


def _option(name: str) -> str:
    return f"--parameter {shell_word(f'{name}=VALUE')}"
