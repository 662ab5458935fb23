"""Converts the rules and subscriptions that the AWS CLI prints to subscription items."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from pubsub_cluster.base.errors import ExpressionError

SUBSCRIPTION_KEYS = ("FilterPolicy", "FilterPolicyScope", "TopicArn")
RULE_LIST = re.compile(rb'\s*\{\s*("NextToken"\s*:[^,]*,\s*)?"Rules"\s*:\s*\[\s*(\]|\{\s*"[A-Z])')
"""The start of the output of ``aws events list-rules``."""


def is_export(record: dict[str, Any]) -> bool:
    """Return whether a record describes a rule or a subscription. No pattern has a bare string."""
    return _is_rule(record) or isinstance(_attributes(record).get("SubscriptionArn"), str)


def exported_item(record: dict[str, Any], on_skip: Callable[[str], None] | None) -> dict[str, Any] | None:
    """Return the item of an export, or None for a rule that receives no events; `on_skip` is told why."""
    if not _is_rule(record):
        return _subscription_item(_attributes(record))
    name, bus = record.get("Name"), record.get("EventBusName") or "default"
    is_disabled = record.get("State") == "DISABLED"
    if is_disabled or (record.get("ScheduleExpression") and not record.get("EventPattern")):
        if on_skip is not None:
            on_skip(f"skipped the {'disabled' if is_disabled else 'scheduled'} rule {name}.")
        return None
    item = {"dialect": "eventbridge", "expr": record.get("EventPattern")}
    if name is not None:  # names are unique only within a bus
        item["id"] = name if bus == "default" else f"{bus}/{name}"
    return item | {"metadata": _picked(record, "Arn", "Description", "EventBusName")}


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


def _is_rule(record: dict[str, Any]) -> bool:
    keys = record.keys() & {"EventPattern", "ScheduleExpression"}
    return bool(keys) and any(isinstance(record.get(key), str) for key in (*keys, "Name", "State"))


def _attributes(record: dict[str, Any]) -> dict[str, Any]:
    match record:
        case {"Attributes": dict(inner)}:
            return inner
        case {"Subscriptions": [dict(first), *_]}:  # a listing, which is recognised only to be refused
            return _picked(first, "SubscriptionArn")
    return record


def _picked(record: dict[str, Any], *keys: str) -> dict[str, Any]:
    return {key: record[key] for key in keys if record.get(key) is not None}
