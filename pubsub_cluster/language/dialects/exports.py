"""Converts rules, subscriptions and filter criteria, in the shapes of AWS's API, to subscription items.

Users can thus load the output of AWS's tools as it is. An export is told from a bare pattern by its shape. An
entry that filters no events, such as a rule with only a schedule, gives no item.
"""

import enum
import json
import re
from collections.abc import Callable, Mapping
from typing import Any

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.language.dialects.lambda_filters import patterns_of

SUBSCRIPTION_KEYS = ("FilterPolicy", "FilterPolicyScope", "TopicArn")
RULE_LIST = re.compile(rb'\s*\{\s*("NextToken"\s*:[^,]*,\s*)?"Rules"\s*:\s*\[\s*(\]|\{\s*"[A-Z])')
"""The start of the output of ``aws events list-rules``."""
LAMBDA_MAPPING, PIPE = "AWS::Lambda::EventSourceMapping", "AWS::Pipes::Pipe"
SUBSCRIBER = "AWS::EventsV2::Subscriber"

_ON = ("true", "yes", "on", "enabled", "enabled_with_all_cloudtrail_management_events", "enabling", "running")
_OFF = ("false", "no", "off", "disabled", "disabling", "stopped")
_IN_TRANSITION = ("creating", "updating", "deleting")

_SELF_MANAGED = {"SelfManagedEventSource", "KafkaBootstrapServers"}
# An unresolved reference, or a wildcard or list of ActiveMQ destinations.
_NOT_ONE_NAME = re.compile(r"[{*>,]")

_OnNote = Callable[[str], None] | None


class Incomplete(str):
    """The text of a note that rules are missing. `apply` must not go on, since it would remove them."""

    __slots__ = ()

    def error(self) -> CallerError:
        """Return the error that refuses the input."""
        return CallerError(self.removesuffix("."))


class Collection(enum.StrEnum):
    """The kinds of document that hold any number of rules."""

    RULES = "a list of EventBridge rules"
    MAPPINGS = "a list of Lambda event source mappings"
    TEMPLATE = "a CloudFormation template"
    TERRAFORM = "Terraform's JSON"


def collection_of(record: dict[str, Any]) -> Collection | None:
    """Return the kind of a document that holds rules. None of these is a valid pattern."""
    match record:
        case {"Rules": [] | [{"Name": str()} | {"EventPattern": _}, *_]}:
            return Collection.RULES
        case {"EventSourceMappings": [] | [{"UUID": str()}, *_]}:
            return Collection.MAPPINGS
        case {"AWSTemplateFormatVersion": str()} | {"Transform": str()}:
            return Collection.TEMPLATE
        case {"format_version": str()} | {"terraform_version": str()}:
            return Collection.TERRAFORM
        case {"Resources": dict(resources)} if any(
            name.startswith("Fn::") or (isinstance(each, dict) and isinstance(each.get("Type"), str))
            for name, each in resources.items()
        ):
            return Collection.TEMPLATE
    return None


def is_export(record: dict[str, Any]) -> bool:
    """Return whether a record describes one rule, subscription or filter. No pattern has a bare string."""
    has_arn = isinstance(_attributes(record).get("SubscriptionArn"), str)
    return has_arn or _is_subscriber(record) or _is_rule(record) or _with_criteria(record) is not None


def exported_item(record: dict[str, Any], on_note: _OnNote) -> dict[str, Any] | None:
    """Return the item of an export, or None for one that filters no events; `on_note` is told why."""
    if _is_subscriber(record):
        raise subscriber_error(record.get("Name"))
    if _is_rule(record):
        return rule_item(record, on_note)
    if (found := _with_criteria(record)) is not None:
        kind = PIPE if "SourceParameters" in record else LAMBDA_MAPPING
        return criteria_item(found.get("UUID", found.get("Name")), found, kind, on_note)
    return _subscription_item(_attributes(record))


def rule_item(rule: dict[str, Any], on_note: _OnNote) -> dict[str, Any] | None:
    """Return the item of an EventBridge rule; None if it only has a schedule."""
    name, bus = rule.get("Name"), bus_name(rule.get("EventBusName"))
    if not rule.get("EventPattern"):
        if not rule.get("ScheduleExpression") and rule.get("State") == "DISABLED":
            _tell(on_note, f"skipped the disabled rule {name}: it has no event pattern.")
            return None
        if not rule.get("ScheduleExpression"):
            raise ExpressionError("the rule has no event pattern", seen=name, remedy="Check its spelling.")
        _tell(on_note, f"skipped the scheduled rule {name}.")
        return None
    item = {"dialect": "eventbridge", "expr": rule["EventPattern"]}
    if name is not None:  # names are unique only within a bus
        item["id"] = name if bus == "default" else f"{bus}/{name}"
    metadata = _picked(rule, "Arn", "Description", "EventBusName", "State", "Targets")
    return item | _enabled(rule) | {"metadata": _fitted(name, metadata, on_note)}


def policy_item(name: str, given: dict[str, Any], topic: Any, on_note: _OnNote) -> dict[str, Any] | None:
    """Return the item of a declared SNS subscription; `topic` is the ARN, or None if it is unknown."""
    if given.get("FilterPolicy") in (None, ""):
        _tell(on_note, f"skipped the SNS subscription {name}: it has no filter policy.")
        return None
    if not topic:
        _tell(on_note, f"{name} applies to all topics: the ARN of its own is known only on deployment.")
    return {
        "id": name,
        "dialect": "sns",
        "expr": _picked(given | {"TopicArn": topic or None}, *SUBSCRIPTION_KEYS),
        "metadata": _picked(given, "TopicArn", "Protocol", "Endpoint"),
    }


def criteria_item(
    name: Any, given: dict[str, Any], kind: str, on_note: _OnNote, arn: Any = None
) -> dict[str, Any] | None:
    """Return one item for all filters of an event source mapping or a pipe; None if it has none.

    `arn` is that of the source, for a template where `given` may hold it unresolved.
    """
    match given.get("FilterCriteria") or {"Filters": None}:
        case {"Filters": None | []} if given.get("KMSKeyArn") or given.get("FilterCriteriaError"):
            text = (
                f"the filters of {name} are encrypted, and this export leaves them out. "
                "Replace it with the output of "
                f"`aws lambda get-event-source-mapping --uuid {shell_word(str(name))}`, which "
                "needs the permission kms:Decrypt. If the mapping has no filters, delete its KMSKeyArn."
            )
            _tell(on_note, Incomplete(text))
            return None
        case {"Filters": None | []}:
            _tell(on_note, f"skipped {name or 'the filter criteria'}: it has no filters.")
            return None
    filters = [{"Pattern": pattern} for pattern in patterns_of(given["FilterCriteria"])]
    source = _source_of(given, arn or given.get("EventSourceArn", given.get("Source")))
    is_self_managed = given.keys() & _SELF_MANAGED or str(given.get("Source")).startswith("smk://")
    if name is not None and "EventSourceArn" not in source and not is_self_managed:
        _tell(on_note, f"{name} applies to all sources: the ARN of its own is known only on deployment.")
    kept = ("EventSourceArn", "FunctionName", "FunctionArn", "Source", "Target", "State", "DesiredState")
    item = {
        "id": name,
        "dialect": "eventbridge",
        "expr": {"FilterCriteria": {"Filters": filters}} | source,
        "metadata": {"Type": kind} | _picked(given, *kept),
    }
    return _picked(item, *item) | _enabled(given)


def subscriber_error(name: Any = None) -> ExpressionError:
    """Return the refusal of a subscriber. Its filters look like Lambda's, but all of them must hold."""
    return ExpressionError(
        f"the filters of an EventBridge subscriber ({SUBSCRIBER}) are not supported",
        seen=name,
        remedy="Write one pattern with the conditions of all its filters, and load that in its place.",
    )


def is_filter_criteria(metadata: Mapping[str, Any] | None) -> bool:
    """Return whether a subscription's metadata comes from `criteria_item`."""
    return metadata is not None and metadata.get("Type") in (LAMBDA_MAPPING, PIPE)


def bus_name(given: Any) -> str:
    """Return the name of an event bus that is given by name or by ARN."""
    return re.sub(r"^arn:[^/]*/", "", given) if given and isinstance(given, str) else "default"


def _source_of(given: dict[str, Any], arn: Any) -> dict[str, Any]:
    """Return what is known of the source that a mapping or a pipe reads."""
    found: dict[str, Any] = {}
    if _is_one_name(arn) and str(arn).startswith("arn:"):
        found["EventSourceArn"] = arn
    of_pipe = given.get("SourceParameters")
    groups = [one for one in of_pipe.values() if isinstance(one, dict)] if isinstance(of_pipe, dict) else []
    for key, key_of_pipe in (("Topics", "TopicName"), ("Queues", "QueueName")):
        names = given.get(key) or [one[key_of_pipe] for one in groups if key_of_pipe in one]
        if isinstance(names, list) and names and all(map(_is_one_name, names)):
            found[key] = names
    return found


def _is_one_name(given: Any) -> bool:
    return isinstance(given, str) and not _NOT_ONE_NAME.search(given)


def _subscription_item(attributes: dict[str, Any]) -> dict[str, Any]:
    if not attributes.keys() & {"FilterPolicy", "RawMessageDelivery", "PendingConfirmation"}:
        raise ExpressionError(
            "the output of `aws sns list-subscriptions` has no filter policies",
            remedy="Save `aws sns get-subscription-attributes` for each subscription.",
        )
    return {
        "id": attributes["SubscriptionArn"],
        "dialect": "sns",
        "expr": {"FilterPolicy": "{}"} | _picked(attributes, *SUBSCRIPTION_KEYS),
        "metadata": _picked(attributes, "Protocol", "Endpoint"),
    }


def _enabled(record: dict[str, Any]) -> dict[str, bool]:
    for key, state in _picked(record, "State", "DesiredState", "Enabled").items():
        if (word := str(state).lower()) in _ON + _OFF:
            return {"enabled": word in _ON}
        if word not in _IN_TRANSITION:
            raise ExpressionError(f"unknown value of {key}", seen=state)
    return {}


def _fitted(name: Any, metadata: dict[str, Any], on_note: _OnNote) -> dict[str, Any]:
    """Shorten the targets if the metadata would be refused for its size."""
    targets, size_max = metadata.get("Targets"), DEFAULT_LIMITS.metadata_size_bytes_max
    if not isinstance(targets, list) or len(json.dumps(metadata)) <= size_max:
        return metadata
    short = metadata | {"Targets": [_picked(each, "Id", "Arn") for each in targets if isinstance(each, dict)]}
    fits = len(json.dumps(short)) <= size_max
    kept = "only their Id and Arn are" if fits else "they are not"
    _tell(on_note, f"the targets of {name} exceed {size_max:,} bytes of metadata, so {kept} kept.")
    return short if fits else _picked(metadata | {"Targets": None}, *metadata)


def _is_rule(record: dict[str, Any]) -> bool:
    keys = record.keys() & {"EventPattern", "ScheduleExpression"}
    return bool(keys) and any(isinstance(record.get(key), str) for key in (*keys, "Name", "State"))


def _is_subscriber(record: dict[str, Any]) -> bool:
    match record.get("FilterConfiguration", record):
        case {"Filters": list(filters)} if any(
            isinstance(one, dict) and "Scope" in one and "Pattern" in one for one in filters
        ):
            return True
    return isinstance(record.get("SubscriberArn"), str)


def _with_criteria(record: dict[str, Any]) -> dict[str, Any] | None:
    """Return a mapping, a pipe or bare criteria with the member ``FilterCriteria``; None for others."""
    match record:
        case {"Filters": [] | [{"Pattern": str() | dict()}, *_]}:
            return {"FilterCriteria": record}
        case {"FilterCriteria": {"Filters": [] | [{"Pattern": _}, *_]}} | {
            "UUID": str(),
            "FunctionArn": str(),
        }:
            return record
        case {"Name": str(), "SourceParameters": dict(parameters)}:
            return record | {"FilterCriteria": parameters.get("FilterCriteria")}
    return None


def _attributes(record: dict[str, Any]) -> dict[str, Any]:
    match record:
        case {"Attributes": dict(inner)}:
            return inner
        case {"Subscriptions": [dict(first), *_]}:  # a listing, which is recognised only to be refused
            return _picked(first, "SubscriptionArn")
    return record


def _picked(record: dict[str, Any], *keys: str) -> dict[str, Any]:
    return {key: record[key] for key in keys if record.get(key) is not None}


def _tell(on_note: _OnNote, text: str) -> None:
    if on_note is not None:
        on_note(text)
