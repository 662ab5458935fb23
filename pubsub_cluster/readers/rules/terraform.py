"""Finds the rules in the output of ``terraform show -json``, for a state or a plan.

Terraform has already evaluated the configuration there, so no HCL has to be parsed. The attributes are
converted to the names of AWS's API, and attributes that are marked as sensitive are left out.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.dialects.exports import (
    LAMBDA_MAPPING,
    PIPE,
    Incomplete,
    bus_name,
    criteria_item,
    policy_item,
    rule_item,
    subscriber_error,
)

_RULE, _TARGET = "aws_cloudwatch_event_rule", "aws_cloudwatch_event_target"
_SUBSCRIPTION, _PIPE = "aws_sns_topic_subscription", "aws_pipes_pipe"
_SUBSCRIBERS = ("aws_eventbridgev2_subscriber", "awscc_eventsv2_subscriber")
_DECISIVE = {  # the attributes without which a rule cannot be loaded
    _RULE: ("event_pattern",),
    _SUBSCRIPTION: ("filter_policy",),
    _PIPE: ("desired_state",),
    "aws_lambda_event_source_mapping": ("filter_criteria", "enabled"),
}
_INDEX = re.compile(r'\[(\d+|"(?:[^"\\]|\\.)*")\]')
_GENERATED_NAME = re.compile(r"terraform-\d{18}[0-9a-f]{8}")


class _Resource(msgspec.Struct):
    address: str
    type: str
    mode: str = "managed"
    index: Any = None
    deposed_key: str | None = None
    values: dict[str, Any] = {}
    sensitive_values: Any = None


class _Module(msgspec.Struct):
    resources: list[_Resource] = []
    child_modules: list[_Module] = []


class _Values(msgspec.Struct):
    root_module: _Module = msgspec.field(default_factory=_Module)


class _ResourceChange(msgspec.Struct):
    address: str
    previous_address: str | None = None
    deposed: str | None = None
    change: dict[str, Any] = {}


class _Declaration(msgspec.Struct):
    address: str
    expressions: dict[str, Any] = {}


class _Call(msgspec.Struct):
    module: _Source | None = None


class _Source(msgspec.Struct):
    resources: list[_Declaration] = []
    module_calls: dict[str, _Call] = {}


class _Configuration(msgspec.Struct):
    root_module: _Source | None = None


class _State(msgspec.Struct):
    values: _Values | None = None


class _Output(msgspec.Struct):
    format_version: str
    errored: bool = False
    complete: bool = True
    prior_state: _State | None = None
    values: _Values | None = None
    planned_values: _Values | None = None
    resource_changes: list[_ResourceChange] = []
    configuration: _Configuration = msgspec.field(default_factory=_Configuration)


def terraform_items(
    document: dict[str, Any], on_note: Callable[[str], None]
) -> Iterator[dict[str, Any] | ExpressionError]:
    """Yield the item of each rule, or the error that names its address."""
    try:
        output = msgspec.convert(document, _Output)
    except msgspec.ValidationError as error:
        yield ExpressionError(f"this is not what `terraform show -json` prints: {error}")
        return
    if output.format_version.partition(".")[0] not in ("0", "1"):
        yield ExpressionError("unknown version of Terraform's JSON", seen=output.format_version, limit="1.x")
        return
    if output.errored:
        yield ExpressionError("Terraform's plan failed, so it is incomplete", remedy="Plan again.")
        return
    stack = _Stack(output, on_note)
    if reason := _why_partial(output, stack.resources):
        remedy = (
            "Plan without -target, -exclude or -refresh-only, or use `terraform show -json` of the state."
        )
        on_note(Incomplete(f"the plan is partial: {reason}. {remedy}"))
    for resource in stack.resources:
        try:
            if resource.type in _SUBSCRIBERS:
                raise subscriber_error()
            if resource.type in _DECISIVE and (item := stack.item(resource)):
                yield item
        except ExpressionError as error:
            error.condition = f"{resource.address}: {error.condition}"
            yield error


def has_resources(document: dict[str, Any]) -> bool:
    """Return whether a state or plan has any resource."""
    try:
        output = msgspec.convert(document, _Output)
    except msgspec.ValidationError:
        return False
    return any(_resources((output.planned_values or output.values or _Values()).root_module))


def _why_partial(output: _Output, planned: list[_Resource]) -> str | None:
    """Return the sign that a plan leaves resources out. Older versions and OpenTofu have no ``complete``."""
    accounted = {each.address for each in planned}
    for each in output.resource_changes:
        if not each.deposed and each.change.get("actions") in (["delete"], ["forget"]):
            accounted.add(each.address)
        if each.previous_address and each.address in accounted:
            accounted.add(each.previous_address)
    prior = output.prior_state and output.prior_state.values
    for resource in _resources(prior.root_module) if prior else ():
        if resource.type in (*_DECISIVE, _TARGET) and resource.address not in accounted:
            return f"{resource.address} exists, but is neither planned nor deleted"
    return None if output.complete else "Terraform marks it as not complete"


class _Stack:
    def __init__(self, output: _Output, on_note: Callable[[str], None]) -> None:
        self.resources = list(_resources((output.planned_values or output.values or _Values()).root_module))
        self._on_note = on_note
        self._changes = {each.address: each.change for each in output.resource_changes if not each.deposed}
        self._declared = dict(_declarations(output.configuration.root_module, ""))
        self._targets: dict[tuple[str, str], list[_Resource]] = {}
        for target in self.resources:
            if target.type == _TARGET:
                self._targets.setdefault(self._rule_of(target), []).append(target)

    def item(self, resource: _Resource) -> dict[str, Any] | None:
        values, address = resource.values, resource.address
        for name in _DECISIVE[resource.type]:
            self._check_known(resource, name)
        record = _record(resource) | _capitalised(
            {name: values.get(name) for name in _DECISIVE[resource.type]}
        )
        if resource.type == _RULE:
            return self._rule(resource, record)
        if resource.type == _SUBSCRIPTION:
            if "filter_policy_scope" in self._expressions(resource):  # otherwise it is the default
                self._check_known(resource, "filter_policy_scope")
            return policy_item(address, record, values.get("topic_arn"), self._on_note)
        path = ("source_parameters", 0, "filter_criteria") if resource.type == _PIPE else ("filter_criteria",)
        self._check_known(resource, *path)
        filters = _at(values, *path, 0, "filter")
        if isinstance(filters, list):
            filters = [{"Pattern": _at(each, "pattern")} for each in filters]
        record["FilterCriteria"] = {"Filters": filters}
        if isinstance(groups := _at(record, "SourceParameters", 0), dict):
            firsts = {name: _at(blocks, 0) for name, blocks in groups.items()}
            record["SourceParameters"] = {
                name: _capitalised(one) for name, one in firsts.items() if isinstance(one, dict)
            }
        return criteria_item(
            address, record, PIPE if resource.type == _PIPE else LAMBDA_MAPPING, self._on_note
        )

    def _rule(self, rule: _Resource, record: dict[str, Any]) -> dict[str, Any] | None:
        for attribute in self._expressions(rule).keys() & {"state", "is_enabled"}:
            self._check_known(rule, attribute)
        name = rule.values.get("name")
        targets = [
            *self._targets.get((_bus(rule), str(name)), ()),
            *(each for each in self._targets.get(("", _block(rule)), ()) if rule.index in (None, each.index)),
        ]
        record |= {"Name": name or rule.address, "Enabled": rule.values.get("is_enabled")}
        if "State" in record and self._follows_is_enabled(rule):
            record["State"] = "ENABLED" if record["Enabled"] else "DISABLED"
        if targets:
            record["Targets"] = list(map(_target, targets))
        item = rule_item(record, self._on_note)
        # A generated name is unknown in the plan, and would give the state another id.
        is_generated = not name or rule.values.get("name_prefix") or _GENERATED_NAME.fullmatch(str(name))
        is_unnamed = is_generated or _is_set(
            _at(self._changes, rule.address, "after_unknown", "event_bus_name")
        )
        return item | {"id": rule.address} if item and is_unnamed else item

    def _follows_is_enabled(self, rule: _Resource) -> bool:
        """Return whether ``is_enabled`` overrides ``state``. A plan keeps the old value of the unused one."""
        is_enabled, state = rule.values.get("is_enabled"), rule.values.get("state")
        if not isinstance(is_enabled, bool) or is_enabled == (state != "DISABLED"):
            return False
        configured = self._expressions(rule).keys() & {"state", "is_enabled"}
        if len(configured) == 1:
            return "is_enabled" in configured
        # A module may pass on both, one of them null. The one in use is then the one that changes.
        return bool(_at(self._changes, rule.address, "before", "state") == state)

    def _rule_of(self, target: _Resource) -> tuple[str, str]:
        """Return the bus and name of a target's rule or, if a plan lacks them, no bus and its block."""
        if name := target.values.get("rule"):
            return _bus(target), str(name)
        module = _block(target).rpartition(f"{_TARGET}.")[0]
        reference = _INDEX.sub("", str(_at(self._expressions(target), "rule", "references", 0)))
        return "", module + ".".join(reference.split(".")[:2])

    def _expressions(self, resource: _Resource) -> dict[str, Any]:
        return self._declared.get(_INDEX.sub("", resource.address), {})

    def _check_known(self, resource: _Resource, *path: str | int) -> None:
        if _is_set(_at(self._changes, resource.address, "after_unknown", *path)):
            raise ExpressionError(
                f"cannot resolve {path[-1]}, which is known only after `terraform apply`",
                remedy="Apply the plan, and save `terraform show -json` of the state.",
            )


def _resources(module: _Module) -> Iterator[_Resource]:
    yield from (each for each in module.resources if each.mode == "managed" and not each.deposed_key)
    for child in module.child_modules:
        yield from _resources(child)


def _declarations(source: _Source | None, prefix: str) -> Iterator[tuple[str, dict[str, Any]]]:
    if source is not None:
        yield from ((prefix + each.address, each.expressions) for each in source.resources)
        for name, call in source.module_calls.items():
            yield from _declarations(call.module, f"{prefix}module.{name}.")


def _block(resource: _Resource) -> str:
    """Return the address without the resource's own ``count`` or ``for_each`` key."""
    module, separator, name = resource.address.rpartition(f"{resource.type}.")
    return module + separator + name.partition("[")[0]


def _bus(resource: _Resource) -> str:
    return bus_name(resource.values.get("event_bus_name"))


def _record(resource: _Resource) -> dict[str, Any]:
    """Return the attributes under the names of AWS's API, without those that are marked as sensitive."""
    hidden = resource.sensitive_values
    return _capitalised({key: each for key, each in resource.values.items() if not _is_set(_at(hidden, key))})


def _target(target: _Resource) -> dict[str, Any]:
    record = _record(target) | {"Id": target.values.get("target_id") or target.address}
    own = ("Rule", "TargetId", "EventBusName", "ForceDestroy", "Region")
    return {key: value for key, value in record.items() if key not in own}


def _capitalised(values: dict[str, Any]) -> dict[str, Any]:
    return {
        key.title().replace("_", ""): each for key, each in values.items() if each not in (None, "", [], {})
    }


def _at(value: Any, *path: str | int) -> Any:
    for step in path:
        if isinstance(value, dict):
            value = value.get(step)
        elif isinstance(value, list):
            value = value[0] if value and step == 0 else None
        else:
            return None
    return value


def _is_set(marks: Any) -> bool:
    """Return whether any part of a value is marked, in the shape of ``after_unknown``."""
    if isinstance(marks, dict | list):
        return any(map(_is_set, marks.values() if isinstance(marks, dict) else marks))
    return marks is True
