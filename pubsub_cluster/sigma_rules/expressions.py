"""Translates a rule's detections and conditions to an expression over normalised events.

The rule's Boolean structure is preserved, except that alternative exact values of a field merge into one
``in``.
"""

import copy
import math
import re
from typing import Any, Final

from sigma.conditions import (
    ConditionAND,
    ConditionFieldEqualsValueExpression,
    ConditionNOT,
    ConditionOR,
    ConditionValueExpression,
    SigmaCondition,
)
from sigma.modifiers import SigmaEndswithModifier, SigmaStartswithModifier
from sigma.policy import SigmaPolicy
from sigma.policy.regex_engine import PythonRegexEngine, RE2RegexEngine, RegexPattern
from sigma.rule import SigmaRule
from sigma.rule.detection import SigmaDetection, SigmaDetectionItem, SigmaDetections
from sigma.types import (
    SigmaBool,
    SigmaCasedString,
    SigmaCIDRExpression,
    SigmaCompareExpression,
    SigmaExists,
    SigmaExpansion,
    SigmaFieldReference,
    SigmaNull,
    SigmaNumber,
    SigmaRegularExpression,
    SigmaRegularExpressionFlag,
    SigmaString,
    SigmaTimestampPart,
    SpecialChars,
)

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or
from pubsub_cluster.sigma_rules.conditions import negated, parse_condition
from pubsub_cluster.sigma_rules.decimals import decimal_pattern
from pubsub_cluster.sigma_rules.logsources import number_atom, text_atom
from pubsub_cluster.sigma_rules.modifiers import PartialReference, time_part_pattern
from pubsub_cluster.sigma_rules.regexes import to_re2
from pubsub_cluster.sigma_rules.sizes import Tally

ANY_RUN: Final = SpecialChars.WILDCARD_MULTI
ANY_CHARACTER: Final = SpecialChars.WILDCARD_SINGLE
_WILDCARDS: Final = {ANY_RUN: "*", ANY_CHARACTER: "?"}
_COMPARISONS: Final = {"LT": Operator.LT, "LTE": Operator.LE, "GT": Operator.GT, "GTE": Operator.GE}
_NAME_PATTERN: Final = re.compile(r"(?:[a-zA-Z0-9_]|\.\*)*")
_CLASS: Final = re.compile(r"\\.|(\[\^?)(\]?(?:\\.|[^\]])*+)", re.DOTALL)
_CLASS_ITEM: Final = re.compile(r"(\\.|.)(?:-(\\.|.))?", re.DOTALL)
_ESCAPED: Final = {one: "\\" + one for one in "[-&~|"}
_CONNECTIVES: Final = (ConditionAND, ConditionOR, ConditionNOT)
_NAMES_PER_VALUE: Final = 16  # comparing so many names with a wildcard costs as much as one value
_FLAGS: Final = (
    (SigmaRegularExpressionFlag.MULTILINE, "m"),
    (SigmaRegularExpressionFlag.DOTALL, "s"),
)


class _RuleSyntax(PythonRegexEngine):
    """Validates rule regexes with Python's syntax, but matches detection names with RE2.

    pySigma turns `1 of name*` into a pattern that could otherwise backtrack catastrophically.
    """

    def compile(self, pattern: str, flags: int = 0) -> RegexPattern:
        compiled = super().compile(_CLASS.sub(_unambiguous, pattern), flags)
        return _names.compile(pattern) if _NAME_PATTERN.fullmatch(pattern) else compiled


def _unambiguous(found: re.Match[str]) -> str:
    """Escape what makes `re` warn of future set operations in a class, such as ``[[`` and ``--``."""
    if found[1] is None:
        return found[0]
    items = _CLASS_ITEM.findall(found[2])
    return found[1] + "".join("-".join(_ESCAPED.get(end, end) for end in item if end) for item in items)


_names = RE2RegexEngine()
PARSER_POLICY: Final = SigmaPolicy(regex_engine=_RuleSyntax())


def detection_expression(rule: SigmaRule, limits: Limits) -> Expression:
    """Return what a rule detects, without its log source.

    Raises
    ------
    ExpressionError
        Something that cannot be expressed; the rest of the rule is then worth nothing.
    LimitError
        The condition refers to too many values.
    sigma.exceptions.SigmaError
        pySigma refuses an operand of a condition.
    """
    for detection in rule.detection.detections.values():
        _check_keywords(detection)
    tally = Tally(limits)

    def resolve(operand: str) -> Expression:
        return _node(_parsed(operand, rule.detection, tally))

    return _joined(Or, [parse_condition(text, resolve, _joined) for text in rule.detection.condition])


def check_condition(detections: SigmaDetections, limits: Limits) -> None:
    """Raise if a condition is malformed or names a detection that does not exist."""
    copied, tally = copy.deepcopy(detections), Tally(limits)

    def resolve(operand: str) -> Expression:
        _parsed(operand, copied, tally)
        return And(())

    for text in detections.condition:
        parse_condition(text, resolve, _joined)


def _parsed(operand: str, detections: SigmaDetections, tally: Tally) -> Any:
    """Return the tree of an operand, and count its values: each reference to a detection repeats them."""
    count, size = len(detections.detections) // _NAMES_PER_VALUE if "*" in operand else 0, 0
    items: list[Any] = [tree := SigmaCondition(operand, detections).parse()]
    for item in items:  # by exact type: `isinstance` is slow for pySigma's abstract classes
        if type(item) in _CONNECTIVES:
            items += item.args
        elif type(value := getattr(item, "value", item)) is SigmaExpansion:
            items += value.values
        else:
            count += 1
            for part in getattr(getattr(value, "regexp", value), "s", ()):
                size += len(part) if type(part) is str else 1
    tally.add(count, size)
    return tree


def _check_keywords(detection: SigmaDetection) -> None:
    """Reject anchored keywords, which the condition tree cannot distinguish from plain ones."""
    for item in detection.detection_items:
        if isinstance(item, SigmaDetection):
            _check_keywords(item)
        elif isinstance(item, SigmaDetectionItem) and item.field is None:
            for modifier in item.modifiers:
                if issubclass(modifier, SigmaStartswithModifier | SigmaEndswithModifier):
                    raise ExpressionError(
                        "a keyword has no field, so it cannot use `startswith` or `endswith`"
                    )


def _node(item: Any) -> Expression:
    if isinstance(item, ConditionAND):
        return _joined(And, [_node(child) for child in item.args])
    if isinstance(item, ConditionOR):
        return _joined(Or, [_node(child) for child in item.args])
    if isinstance(item, ConditionNOT):
        return negated(_node(item.args[0]))
    if isinstance(item, ConditionFieldEqualsValueExpression):
        return _value_test(item.field, item.value)
    if isinstance(item, ConditionValueExpression):
        return _value_test(None, item.value)
    raise ExpressionError("a part of the condition is empty or unsupported", seen=type(item).__name__)


def _joined(connective: type[And] | type[Or], children: list[Expression]) -> Expression:
    """Join children, flattening nested connectives and merging an OR's equalities by field."""
    flat: list[Expression] = []
    for child in children:
        if type(child) is connective:
            flat.extend(child.children)
        else:
            flat.append(child)
    if connective is Or:
        flat = _gathered(flat)
    return flat[0] if len(flat) == 1 else connective(tuple(flat))


def _gathered(tests: list[Expression]) -> list[Expression]:
    """Gather ``=`` and ``in`` by field and sort of comparison, each at the place of its first one."""
    members: dict[tuple[str, bool], dict[Any, None]] = {}
    places: list[Expression | tuple[str, bool]] = []
    for test in tests:
        if (
            type(test) is Atom
            and test.attribute is not None
            and test.other is None
            and test.operator in (Operator.EQ, Operator.IN)
        ):
            key = (test.attribute, test.ignore_case)
            if key not in members:
                places.append(key)
            values = test.value if isinstance(test.value, tuple) else (test.value,)
            members.setdefault(key, {}).update(dict.fromkeys((type(value), value) for value in values))
        else:
            places.append(test)
    return [_member_test(place, members[place]) if isinstance(place, tuple) else place for place in places]


def _member_test(key: tuple[str, bool], members: dict[Any, None]) -> Atom:
    name, ignore_case = key
    values = tuple(value for _, value in members)
    if len(values) == 1:
        return Atom(name, Operator.EQ, values[0], ignore_case=ignore_case)
    return Atom(name, Operator.IN, values, ignore_case=ignore_case)


# -- values -------------------------------------------------------------------------------------------------


def _value_test(field: str | None, value: Any) -> Expression:
    """Return the test of a field, or of any field's text where it is None."""
    if isinstance(value, SigmaExpansion):
        return _joined(Or, [_value_test(field, each) for each in value.values])
    if isinstance(value, SigmaString):
        return _text_test(field, value.s, not isinstance(value, SigmaCasedString))
    if isinstance(value, SigmaRegularExpression):
        return _regex_test(field, value)
    if isinstance(value, SigmaCIDRExpression):
        return Atom(field, Operator.IN_NETWORK, str(value.network))
    if isinstance(value, SigmaBool):
        return _text_test(field, [str(value.boolean).lower()], True)
    if isinstance(value, SigmaNumber) and not isinstance(value, SigmaTimestampPart):
        number = _number(value)
        return _text_test(None, [str(number)], True) if field is None else number_atom(field, [number])
    if field is None:
        raise ExpressionError("this value needs a field and cannot be a keyword", seen=type(value).__name__)
    if isinstance(value, SigmaNull):
        return Atom(field, Operator.NOT_EXISTS)
    if isinstance(value, SigmaExists):
        return Atom(field, Operator.EXISTS if value else Operator.NOT_EXISTS)
    if isinstance(value, SigmaFieldReference):
        if value.starts_with or value.ends_with:
            test = "endswith" if not value.starts_with else "contains" if value.ends_with else "startswith"
            return Atom(PartialReference(field, test, value.field).name, Operator.EXISTS)
        return Atom(field, Operator.EQ, ignore_case=True, other=value.field)
    if isinstance(value, SigmaTimestampPart):
        return _time_part_test(field, "EQ", value)
    if isinstance(value, SigmaCompareExpression):
        return _comparison(field, value)
    raise ExpressionError("unsupported modifier", seen=type(value).__name__)


def _text_test(field: str | None, parts: list[Any], ignore_case: bool) -> Atom:
    """Return the test of a text's parts: literals and wildcards."""
    if not all(isinstance(part, str | SpecialChars) for part in parts):
        raise ExpressionError(
            "a placeholder (`expand`) has no values",
            seen=[str(part) for part in parts],
            remedy="Put the values into the rule, or define them with --pipeline FILE.",
        )
    if field is None:  # searched for anywhere
        parts = [ANY_RUN, *parts, ANY_RUN]
    parts = [part for part in parts if part != ""]
    starts = bool(parts) and parts[0] is ANY_RUN
    ends = bool(parts) and parts[-1] is ANY_RUN
    while parts and parts[0] is ANY_RUN:
        parts = parts[1:]
    while parts and parts[-1] is ANY_RUN:
        parts = parts[:-1]
    if not parts and starts:
        return Atom(field, Operator.CONTAINS, "") if field is None else Atom(field, Operator.EXISTS)
    if any(not isinstance(part, str) for part in parts):
        pattern = "".join(_escaped(part) for part in parts)
        pattern = f"{'*' if starts else ''}{pattern}{'*' if ends else ''}"
        return Atom(field, Operator.LIKE, pattern, ignore_case=ignore_case)
    text = "".join(parts)
    if starts and ends:
        return Atom(field, Operator.CONTAINS, text, ignore_case=ignore_case)
    if starts:
        return Atom(field, Operator.SUFFIX, text, ignore_case=ignore_case)
    if ends:
        return Atom(field, Operator.PREFIX, text, ignore_case=ignore_case)
    if ignore_case:
        return text_atom(str(field), [text])
    return Atom(field, Operator.EQ, text)


def _escaped(part: Any) -> str:
    """Return a part in the language's own pattern syntax, in which a backslash always escapes."""
    if not isinstance(part, str):
        return _WILDCARDS[part]
    return part.replace("\\", "\\\\").replace("*", "\\*").replace("?", "\\?")


def _regex_test(field: str | None, value: SigmaRegularExpression) -> Atom:
    # pySigma splits the pattern at wildcard characters; rejoin it.
    pattern = ""
    for part in value.regexp.s:
        if not isinstance(part, str | SpecialChars):
            raise ExpressionError("a placeholder (`expand`) has no values", seen=str(value.regexp))
        pattern += part if isinstance(part, str) else _WILDCARDS[part]
    spelt = to_re2(pattern, SigmaRegularExpressionFlag.MULTILINE in value.flags)
    flags = "".join(letter for flag, letter in _FLAGS if flag in value.flags)
    ignore_case = SigmaRegularExpressionFlag.IGNORECASE in value.flags
    return Atom(field, Operator.MATCHES, f"(?{flags}){spelt}" if flags else spelt, ignore_case=ignore_case)


def _comparison(field: str, value: SigmaCompareExpression) -> Expression:
    operator = _COMPARISONS.get(value.op.name)
    if operator is None or not isinstance(value.number, SigmaNumber):
        raise ExpressionError("unsupported comparison", seen=value.op.name)
    if isinstance(value.number, SigmaTimestampPart):
        return _time_part_test(field, value.op.name, value.number)
    number = _number(value.number)
    return Or(
        (Atom(field, operator, number), Atom(field, Operator.MATCHES, decimal_pattern(operator, number)))
    )


def _time_part_test(field: str, comparison: str, value: SigmaTimestampPart) -> Atom:
    return Atom(
        field, Operator.MATCHES, time_part_pattern(value.timestamp_part.name, comparison, value.number)
    )


def _number(value: SigmaNumber) -> int | float:
    number = value.number
    if isinstance(number, float) and (number.is_integer() or not math.isfinite(number)):
        raise ExpressionError(
            "the integer is too large for the Sigma parser to keep exactly",
            seen=number,
            limit=2**53,
            remedy="Write it as a quoted string.",
        )
    return number
