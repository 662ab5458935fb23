"""Looks at a rule as it was written, for the checks that a compiled rule cannot answer.

Compiling loses quotes, brackets, tags and dialects. Yet these show whether a strange constant or name is a
mistake, or whether its author has confirmed it. `confirm` adds such confirmations to a rule without changing
its meaning.
"""

import re
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, Final

import msgspec

from pubsub_cluster.language.expression import ELEMENT, full_name
from pubsub_cluster.language.syntax.mistakes import (
    MISREAD_EPOCH_US,
    TIME_EXAMPLES,
    Mistake,
    string_mistake,
)
from pubsub_cluster.language.syntax.text_lexer import TokenKind, cited, tokens_of
from pubsub_cluster.language.timestamps import read_time

QUOTED: Final = "|".join(rf"\br{q}[^{q}]*+{q}|{q}(?:[^{q}\\]|\\.)*+{q}" for q in "\"'`")
"""Patterns for the text form match strings too, so that nothing is found inside one."""

_NEAR_MISREAD_US: Final = range(MISREAD_EPOCH_US.start - 1, MISREAD_EPOCH_US.stop + 1)  # open ends too
_CONSTANT_KEYS: Final = ("value", "lo", "hi")
_NUMBERS: Final = re.compile(
    rf"{QUOTED}|(?<![\w.$@:-])IN\s*+\((?P<list>(?:{QUOTED}|[^][)\"'`])*+)\)"
    r"|(?:(?<![<>])=|<>)\s*+(?P<single>0[0-9]{2,}+)(?![.e])",
    re.IGNORECASE | re.DOTALL,
)
_MAY_BE_TYPED: Final = re.compile(r"""(?:date|timestamp)\s*+r?["']""", re.IGNORECASE)
_PADDED: Final = re.compile(rf"{QUOTED}|(?<![\w.+-])(0[0-9]{{2,}}+)(?![.eE])", re.DOTALL)
_GROUPED: Final = re.compile(r"-?[1-9][0-9]{0,2}(?:,[0-9]{3})*(?:\.[0-9]+)?")
_STRING: Final = r"""(?:'[\w .,@-]*+'|"[\w .,@-]*+")"""
_NUMBER: Final = r"-?(?:0|[1-9][0-9]{0,6})(?:\.[0-9]+)?"  # a larger one may be a time in the wrong unit
_VALUE: Final = rf"(?:{_STRING}|{_NUMBER}|(?i:true|false))"
_PLAIN_TEST: Final = (
    rf"(?:\(|NOT )*[^\W\d][\w.]*+ (?:!?= {_VALUE}|[<>]=? {_NUMBER}|(?:NOT )?IN \({_VALUE}(?:, {_VALUE})*\)"
    rf"|BETWEEN {_NUMBER} AND {_NUMBER}|(?:PREFIX|SUFFIX|CONTAINS(?: WORDS)?) {_STRING})\)*"
)
_PLAIN: Final = rf"{_PLAIN_TEST}(?: (?:AND|OR) {_PLAIN_TEST})*"  # compiled at its first use


def needs_no_confirming(written: Any, tags_times: bool) -> bool:
    """Return True if a valid text or JSON form surely has no mistake; much quicker than the linter."""
    if isinstance(written, str):
        return re.fullmatch(_PLAIN, written) is not None
    return bool(confirm(msgspec.json.decode(msgspec.json.encode(written)), tags_times) == written)


def plain_constants(written: Any) -> set[Any]:
    """Return the strings and numbers of a valid text or JSON form, except a dialect's.

    A string that is confirmed once is left out, because its other uses may need no confirming.
    """
    if isinstance(written, str):
        tokens = tokens_of(f"( {written}")
        confirmed = {token.value for before, token in pairwise(tokens) if before.keyword == "STRING"}
        return {one.value for one in tokens if one.kind in (TokenKind.NUMBER, TokenKind.STRING)} - confirmed
    given = [node[key] for node, _ in native_predicates(written) for key in _CONSTANT_KEYS if key in node]
    constants = [one for each in given for one in (each if type(each) is list else [each])]
    confirmed = {one["$str"] for one in constants if type(one) is dict and type(one.get("$str")) is str}
    return {one for one in constants if type(one) is not dict} - confirmed


def native_predicates(written: Any) -> Iterator[tuple[dict[str, Any], str | None]]:
    """Yield the predicates of a valid JSON form with their scopes; filters in a dialect have none."""
    pending: list[tuple[Any, str | None]] = [(written, None)]
    while pending:
        node, scope = pending.pop()
        if "where" in node:
            pending.append((node["where"], _full_name(node["attr"], scope)))
        if "op" in node:
            yield node, scope
        elif "dialect" not in node:
            (operands,) = node.values()
            pending += [(one, scope) for one in reversed(operands if type(operands) is list else [operands])]


def _full_name(path: str | list[str | int], scope: str | None) -> str:
    return full_name((path,) if isinstance(path, str) else tuple(path), scope)


def confirm(written: dict[str, Any], tags_times: bool = False) -> dict[str, Any]:
    """Change a valid JSON form in place, so that it means the same and is not refused; return it.

    With `tags_times`, also confirm the numbers that would be in 1970 on a timestamp.
    """
    for node, scope in native_predicates(written):
        name = node.get("attr")
        full = _full_name(name, scope) if isinstance(name, str | list) else ELEMENT

        def tagged(one: Any, full: str = full, operator: str = node["op"]) -> Any:
            if type(one) is list:
                return list(map(tagged, one))
            # Two equal ends are compiled to an equality.
            operators = (operator, "=") if operator in ("between", "<=", ">=") else (operator,)
            if type(one) is str and any(string_mistake(full, each, one) for each in operators):
                return {"$str": one}
            is_time = tags_times and type(one) in (int, float) and int(one) in _NEAR_MISREAD_US
            return {f"${type(one).__name__}": repr(one)} if is_time else one

        node.update({key: tagged(node[key]) for key in _CONSTANT_KEYS if key in node})
        if json_name_mistake(node, scope):
            node["attr"] = [name]
    return written


def json_name_mistake(node: dict[str, Any], scope: str | None) -> Mistake | None:
    """Check the attribute of a predicate in the JSON form; a path in a list is confirmed."""
    if type(name := node.get("attr")) is not str:
        return None
    remedy = f'If it is right, write "attr": [{cited(name, chr(34))}], or use backquotes in the text form.'
    if name.startswith("$."):
        return odd_name(name, remedy)
    return repeated_scope(name, scope, remedy) if "where" not in node else None


def is_odd(name: str) -> bool:
    """Return whether a name is in the style of Lucene or JSONPath."""
    return name[-1:] == ":" or name[:2] == "$."


def odd_name(name: str, to_confirm: str) -> Mistake:
    """Return the mistake of a name that `is_odd`."""
    plain = cited(name.removeprefix("$.").removesuffix(":"))[1:-1]
    return Mistake("odd_name", f"{cited(name)} is read as one name", f"Write {plain}. {to_confirm}")


def repeats_scope(name: str, scope: str | None) -> bool:
    """Return whether a name inside ANY or ALL begins with that of the array."""
    return scope is not None and scope != ELEMENT and f"{name}.".startswith(f"{scope}.")


def repeated_scope(name: str, scope: str | None, to_confirm: str) -> Mistake | None:
    """Check for an array's own name inside its ANY or ALL."""
    if not repeats_scope(name, scope):
        return None
    meant = cited(name[len(str(scope)) + 1 :] or ELEMENT)[1:-1]
    condition = f"inside ANY and ALL, {cited(name)} means {cited(f'{scope}.{name}')}"
    return Mistake("repeated_scope", condition, f"Write {meant}. {to_confirm}")


def time_mistake(text: str) -> Mistake | None:
    """Check the strings after DATE and TIMESTAMP in a valid text form."""
    for before, token in pairwise(tokens_of(text) if _MAY_BE_TYPED.search(text) else ()):
        is_typed = before.keyword in ("DATE", "TIMESTAMP") and token.kind is TokenKind.STRING
        if is_typed and read_time(token.value) is None:
            condition = f"""{cited(token.value, '"')} is neither a date nor a time"""
            remedy = f"Write {TIME_EXAMPLES}. To compare text, write STRING in place of {before.keyword}."
            return Mistake("not_a_time", condition, remedy)
    return None


def number_mistake(text: str) -> Mistake | None:
    """Check the numbers of the equalities and lists in a text form."""
    for found in _NUMBERS.finditer(text):
        members = found["list"] or ""
        if meant := _without_separators(members):
            return Mistake(
                "thousands_in_list",
                f"each comma in {cited(found[0])} separates two values",
                f"Write {cited(f'IN ({meant})')[1:-1]}. If they are separate values, put a space after each "
                "comma and omit leading zeros.",
            )
        if digits := found["single"] or next(filter(None, _PADDED.findall(members)), None):
            return Mistake(
                "leading_zero",
                f"{digits} is the number {int(digits)}, which no string equals",
                f'For a code write "{digits}". If it is a number, write {int(digits)}.',
            )
    return None


def _without_separators(members: str) -> str | None:
    """Return a list of numbers without its separators of thousands, if it seems to have some."""
    numbers = re.split(r",\s+|(?<=,[0-9]{3}),(?=[0-9]{1,2},)", members.strip())
    grouped = [one for one in numbers if "," in one]
    if not grouped or not all(map(_GROUPED.fullmatch, numbers)):
        return None
    # Codes and ports are often spaced carelessly, as in (200,201, 404) and (22, 80,443).
    widths = [one.lstrip("-").index(",") for one in grouped]
    is_spaced = ", " in members and (1 in widths or widths.count(2) > 1)
    return ", ".join(one.replace(",", "") for one in numbers) if is_spaced or ",0" in members else None
