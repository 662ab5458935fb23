"""Evaluates CloudFormation's intrinsic functions, as far as a template and the given values decide them.

A value that is known only on deployment is not guessed. It raises `Unresolved`, which says under which name
the user can supply it. The work for one template is limited, because nested substitutions grow exponentially.
"""

import json
import re
from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.readers.rules.parameters import Parameters

WORK_MAX = 8 << 20
"""Characters that the evaluation of one template may produce; nested substitutions grow exponentially."""

_VALUE_WORK = 16
_NO_VALUE: Any = object()
_VARIABLE = re.compile(r"\$\{([^${}]*)\}")
_DYNAMIC = re.compile(r"\{\{(resolve:[^{}]*)\}\}")
_NAME_PROPERTIES = {  # of the resources whose Ref is their name
    "AWS::Events::EventBus": "Name",
    "AWS::S3::Bucket": "BucketName",
    "AWS::DynamoDB::Table": "TableName",
    "AWS::ECR::Repository": "RepositoryName",
    "AWS::Lambda::Function": "FunctionName",
    "AWS::Serverless::Function": "FunctionName",
}


class Unresolved(Exception):
    """A value is known only on deployment.

    `name` is the one under which a user can give it. `place` grows as the error passes the enclosing values.
    """

    def __init__(self, what: str, name: str | None = None) -> None:
        self.what, self.name, self.place = what, name, ""


class Evaluator:
    """Evaluates the values of one template. Given values come before the template's defaults."""

    def __init__(self, template: dict[str, Any], parameters: Parameters) -> None:
        self._template, self._parameters = template, parameters
        self._hides_secrets = False
        self._conditions: dict[str, bool] = {}
        self._work = 0

    def value(self, given: Any) -> Any:
        """Return a value without functions, or None for ``AWS::NoValue``; raises `Unresolved`."""
        found = self._value(given, is_strict=True)
        return None if found is _NO_VALUE else found

    def described(self, given: Any) -> Any:
        """Return a value in which the functions that cannot be evaluated stay as they are written.

        So do those that need a given secret, because the result becomes metadata.
        """
        self._hides_secrets = True
        try:
            found = self._value(given, is_strict=False)
        finally:
            self._hides_secrets = False
        return None if found is _NO_VALUE else found

    def members(self, given: Any) -> dict[str, Any]:
        """Return a mapping without evaluating its members; raises `Unresolved`."""
        match given:
            case {"Fn::If": [str(name), if_true, if_false]}:
                return self.members(if_true if self.holds(name) else if_false)
        found = self.value(given) if _is_call(given) else given
        if not isinstance(found, dict | None):
            raise Unresolved(f"{_shown(found)}, which is not a mapping")
        return found or {}

    def holds(self, name: Any) -> bool:
        """Return the value of a named condition; raises `Unresolved`."""
        if (condition := self._entry("Conditions", name)) is None:
            raise Unresolved(f"the undefined condition {name}")
        if name not in self._conditions:
            self._conditions[name] = self._test(condition)
        return self._conditions[name]

    def _test(self, condition: Any) -> bool:
        self._spend(_VALUE_WORK)
        match condition:
            case {"Condition": name}:
                return self.holds(name)
            case {"Fn::Equals": [left, right]}:
                return _text(self.value(left)) == _text(self.value(right))
            case {"Fn::Not": [inner]}:
                return not self._test(inner)
            case {"Fn::And": list(parts)} | {"Fn::Or": list(parts)}:
                decisive, unknown = "Fn::Or" in condition, None
                for part in parts:
                    try:
                        if self._test(part) == decisive:
                            return decisive
                    except Unresolved as error:
                        unknown = error
                if unknown is not None:
                    raise unknown
                return not decisive
        if (text := _text(self.value(condition))) not in ("true", "false"):
            raise Unresolved(f"the condition {_shown(condition)}")
        return text == "true"

    def _value(self, given: Any, is_strict: bool) -> Any:
        self._spend(_VALUE_WORK + (len(given) if isinstance(given, str) else 0))
        if _is_call(given):
            try:
                found = self._call(given, is_strict)
                return self._value(found, is_strict) if isinstance(found, str) else found
            except Unresolved:
                if is_strict:
                    raise
                return given
        if isinstance(given, dict):
            pairs = ((key, self._member(f".{key}", each, is_strict)) for key, each in given.items())
            return {key: each for key, each in pairs if each is not _NO_VALUE}
        if isinstance(given, list):
            items = (self._member(f"[{at}]", each, is_strict) for at, each in enumerate(given))
            return [each for each in items if each is not _NO_VALUE]
        if is_strict and isinstance(given, str) and "{{resolve:" in given:
            return self._with_dynamic_values(given)
        return given

    def _member(self, step: str, given: Any, is_strict: bool) -> Any:
        try:
            found = self._value(given, is_strict)
        except Unresolved as error:
            error.place = step + error.place
            raise
        if step == ".numeric" and isinstance(found, list):  # parameters are text, also those of type Number
            return [json.loads(each) if _is_number(each) else each for each in found]
        return found

    def _call(self, call: dict[str, Any], is_strict: bool) -> Any:
        match call if len(call) == 1 else None:
            case {"Ref": name}:
                return self._reference(self.value(name))
            case {"Fn::GetAtt": str(name)}:
                return self._given(name, f"Fn::GetAtt of {name}")
            case {"Fn::GetAtt": [_, *_] as parts}:
                name = ".".join(map(_text, self.value(parts)))
                return self._given(name, f"Fn::GetAtt of {name}")
            case {"Fn::ImportValue": inner}:
                name = _text(self.value(inner))
                return self._given(name, f"Fn::ImportValue of {name}")
            case {"Fn::If": [name, if_true, if_false]}:
                return self._value(if_true if self.holds(name) else if_false, is_strict)
            case {"Fn::Sub": str(text)}:
                return self._substituted(text, {})
            case {"Fn::Sub": [str(text), dict(variables)]}:
                return self._substituted(text, variables)
            case {"Fn::FindInMap": [name, first, second, *default]}:
                found = self._entry("Mappings", self.value(name))
                for key in (first, second):
                    found = found.get(_text(self.value(key))) if isinstance(found, dict) else None
                if found is None and default:
                    found = self.members(default[0]).get("DefaultValue")
                if found is not None:
                    return self.value(found)
            case {"Fn::ToJsonString": inner}:
                return json.dumps(self.value(inner), separators=(",", ":"))
            case {"Fn::Join": _} | {"Fn::Split": _} | {"Fn::Select": _}:
                [(function, arguments)] = call.items()
                match function, self.value(arguments):
                    case "Fn::Join", [str(separator), list(parts)]:
                        self._spend(len(separator) * len(parts))
                        return separator.join(map(_text, parts))
                    case "Fn::Split", [str(separator), str(text)] if separator:
                        return text.split(separator)
                    case "Fn::Select", [index, list(parts)] if _text(index) in map(str, range(len(parts))):
                        return parts[int(index)]
        raise Unresolved(_shown(call))

    def _substituted(self, text: str, variables: dict[str, Any]) -> str:
        def replacement(found: re.Match[str]) -> str:
            name = found[1].strip()
            if name.startswith("!"):
                return f"${{{found[1][1:]}}}"
            return _text(self.value(variables.get(name, {"Ref": name})))

        return _VARIABLE.sub(replacement, text)

    def _reference(self, name: Any) -> Any:
        if name == "AWS::NoValue":
            return _NO_VALUE
        name = _text(name)
        if (given := self._parameters.value(name)) is not None:
            return self._as_declared(name, given)
        match self._entry("Parameters", name), self._entry("Resources", name):
            case {"Type": str(kind)}, _ if kind.startswith("AWS::SSM::Parameter::Value"):
                raise Unresolved(f"the parameter {name}, whose value is in Parameter Store", name)
            case {"Type": str(kind), "Default": str(default)}, _ if "List" in kind:
                return self.value([part.strip() for part in default.split(",")])
            case {"Default": default}, _ if default is not None:
                return self.value(default if isinstance(default, list) else _text(default))
            case dict(), _:
                raise Unresolved(f"the parameter {name}, which has no default", name)
            case _, {"Type": str(kind), "Properties": dict(given)} if _NAME_PROPERTIES.get(kind) in given:
                if (found := self.value(given[_NAME_PROPERTIES[kind]])) is not None:
                    return found
        raise Unresolved(f"the reference to {name}", name)

    def _as_declared(self, name: str, given: Any) -> Any:
        """Return a given value as CloudFormation would pass it: as text, or as a list of texts."""
        declared = self._entry("Parameters", name)
        declared = declared if isinstance(declared, dict) else {}
        is_secret = str(declared.get("NoEcho")).lower() == "true"
        if is_secret and self._hides_secrets:
            raise Unresolved(f"the secret parameter {name}")
        kind = str(declared.get("Type"))
        if not isinstance(given, list) and ("List" in kind or name == "AWS::NotificationARNs"):
            given = [part.strip() for part in _text(given).split(",")]
        texts = list(map(_text, given if isinstance(given, list) else [given]))
        allowed = declared.get("AllowedValues")
        # For Parameter Store, these are the allowed keys and not the values behind them.
        if isinstance(allowed, list) and not kind.startswith("AWS::SSM::"):
            self._spend(_VALUE_WORK * len(allowed))
            if not set(texts) <= set(map(_text, allowed)):
                raise ExpressionError(
                    f"the template does not allow this value of the parameter {name}",
                    seen="(hidden)" if is_secret else given,
                    limit=allowed,
                    remedy="Give one of its AllowedValues.",
                )
        return self.value(texts if isinstance(given, list) else texts[0])

    def _given(self, name: str, what: str) -> Any:
        if (given := self._parameters.value(name)) is None:
            raise Unresolved(what, name)
        return self.value(list(map(_text, given)) if isinstance(given, list) else _text(given))

    def _with_dynamic_values(self, text: str) -> str:
        def replacement(found: re.Match[str]) -> str:
            if self._hides_secrets or (given := self._parameters.value(found[1])) is None:
                raise Unresolved(f"the dynamic reference in {_shown(text)}", found[1])
            self._spend(len(value := _text(given)))
            return value

        if "{{resolve:" in (result := _DYNAMIC.sub(replacement, text)):
            raise Unresolved(f"the dynamic reference in {_shown(text)}")
        return result

    def _entry(self, section: str, name: Any) -> Any:
        entries = self._template.get(section)
        return entries.get(name) if isinstance(entries, dict) and isinstance(name, str) else None

    def _spend(self, work: int) -> None:
        self._work += work
        if self._work > WORK_MAX:
            raise OverflowError


def _is_call(given: Any) -> bool:
    """Return whether a value is a function call. In a pattern, a field named Ref has a list or fields."""
    return isinstance(given, dict) and (
        any(key.startswith("Fn::") for key in given)
        or (len(given) == 1 and (isinstance(name := given.get("Ref"), str) or _is_call(name)))
    )


def _is_number(value: Any) -> bool:
    return isinstance(value, str) and bool(re.fullmatch(r"-?(0|[1-9][0-9]{0,99})(\.[0-9]+)?", value))


def _text(value: Any) -> str:
    if value is None or isinstance(value, list | dict):
        raise Unresolved(f"{_shown(value)}, which is not text")
    return value if isinstance(value, str) else json.dumps(value)


def _shown(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)[:120]
