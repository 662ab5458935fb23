"""Parses rule documents with pySigma, and applies filters and processing pipelines to them."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sigma.exceptions import SigmaTitleError
from sigma.filters import EmptySigmaGlobalFilter, SigmaFilter
from sigma.processing.pipeline import ProcessingPipeline
from sigma.rule import SigmaRule
from sigma.rule.base import check_alias_expansion
from sigma.rule.detection import EmptySigmaDetections
from sigma.rule.logsource import EmptyLogSource

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.sigma_rules.expressions import PARSER_POLICY, check_condition
from pubsub_cluster.sigma_rules.scalars import Unquoted
from pubsub_cluster.sigma_rules.sizes import Tally

_WITHOUT_TEXT = frozenset(
    ["exists", "lt", "lte", "gt", "gte", "year", "month", "week", "day", "hour", "minute"]
)
_ANCHORS = {"startswith": "Begin the pattern with ^ instead.", "endswith": "End the pattern with $ instead."}


@dataclass(slots=True)
class Filter:
    """A Sigma filter. `references` are ids and names in lower case; without any, all rules are meant."""

    where: str
    parsed: SigmaFilter
    references: frozenset[str]
    is_used: bool = False

    @property
    def excludes(self) -> bool:
        """Whether its condition has a ``not``. Without one, it selects the events that its rules keep."""
        return any(re.search(r"\bnot\b", text) for text in self.parsed.filter.condition)

    def apply(self, rule: SigmaRule, rule_id: str) -> None:
        """Add the filter's condition to a rule if it is meant for that rule."""
        is_named = not self.references or self.references & {rule_id, str(rule.name).lower()}
        if is_named and rule.logsource in self.parsed.logsource:
            self.parsed.apply_on_rule(rule)
            self.is_used = True


def parse_rule(body: dict[str, Any], limits: Limits, variables: Mapping[str, Any]) -> SigmaRule:
    """Parse a rule. Faults in its metadata are left in ``errors``; any other is raised."""
    prepared = _prepared(body, "detection", limits, variables)
    rule = SigmaRule.from_dict(prepared, collect_errors=True, policy=PARSER_POLICY)
    if isinstance(rule.detection, EmptySigmaDetections) or isinstance(rule.logsource, EmptyLogSource):
        raise rule.errors[-1]
    for error in rule.errors:
        if isinstance(error, SigmaTitleError):
            raise error
    return rule


def parse_filter(body: dict[str, Any], where: str, limits: Limits, variables: Mapping[str, Any]) -> Filter:
    """Parse a filter, or raise."""
    prepared = _prepared(body, "filter", limits, variables)
    parsed = SigmaFilter.from_dict(prepared, collect_errors=True, policy=PARSER_POLICY)
    if isinstance(parsed.filter, EmptySigmaGlobalFilter) or isinstance(parsed.logsource, EmptyLogSource):
        raise parsed.errors[-1]
    check_condition(parsed.filter, limits)  # or each of its rules would be refused in its place
    named = [] if isinstance(parsed.filter.rules, str) else parsed.filter.rules
    parsed.filter.rules = "any"  # pySigma cannot look up an id that is not a UUID
    return Filter(where, parsed, frozenset(str(each.reference).lower() for each in named))


def read_pipelines(paths: Sequence[Path]) -> ProcessingPipeline:
    """Return pipeline files as one pipeline, in order of priority; raises `ExpressionError`."""
    pipelines = []
    for path in paths:
        data = path.read_bytes()
        try:
            pipelines.append(ProcessingPipeline.from_yaml(data.decode("utf-8-sig")))
        except Exception as error:  # pySigma lets errors of many types through
            raise ExpressionError(
                " ".join(f"{path} is not a pySigma processing pipeline: {error}".split()),
                remedy="Give a YAML file with a list of `transformations`.",
            ) from None
    return sum(sorted(pipelines, key=lambda each: each.priority), ProcessingPipeline())


def _prepared(
    body: dict[str, Any], section: str, limits: Limits, variables: Mapping[str, Any]
) -> dict[str, Any]:
    check_alias_expansion(body)
    if section not in body:
        return body
    respelt = _respelt(body[section])
    Tally(limits).add_section(respelt, variables)
    return {**body, section: respelt}


def _respelt(section: Any, modifiers: Sequence[str] = ()) -> Any:
    """Return a ``detection`` or ``filter`` section with its modifiers and values as pySigma needs them."""
    if isinstance(section, Unquoted):
        readings = _readings(section, modifiers)
        return readings if readings[1:] else readings[0]
    if isinstance(section, list):
        return [
            one
            for item in section
            for one in (_readings(item, modifiers) if isinstance(item, Unquoted) else [_respelt(item)])
        ]
    if not isinstance(section, dict):
        return section
    found = {_respelt_key(key): _respelt(value, str(key).split("|")[1:]) for key, value in section.items()}
    if len(found) < len(section):
        raise ExpressionError("a field is tested twice with the same modifiers", seen=list(section))
    return found


def _readings(value: Unquoted, modifiers: Sequence[str]) -> list[Any]:
    """Return the alternatives that a value stands for: its text, its number or Boolean, or both."""
    if not _WITHOUT_TEXT.isdisjoint(modifiers):
        return [value.meaning]
    if not {"all", "neq"}.issuperset(modifiers):
        return [str(value)]
    if str(value.meaning).lower() == value.lower():  # a number or a Boolean also matches its usual text
        return [value.meaning]
    return [str(value)] if "all" in modifiers else [str(value), value.meaning]


def _respelt_key(key: Any) -> Any:
    """pySigma knows ``utf16le`` only as ``wide``, and loses ``cased`` unless that comes after ``windash``."""
    if not isinstance(key, str) or "|" not in key:
        return key
    field, *modifiers = key.split("|")
    for name, remedy in _ANCHORS.items():
        if name in modifiers and "re" in modifiers:  # pySigma would let it match anywhere
            raise ExpressionError(f"`re` cannot be combined with `{name}`", seen=key, remedy=remedy)
    modifiers.sort(key=lambda name: name == "cased")
    return "|".join([field, *("wide" if name == "utf16le" else name for name in modifiers)])
