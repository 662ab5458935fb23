"""Checks that an expression tree is well formed, as far as that can be told without a schema.

The checks cover operand types, 64-bit integers, NaN, Unicode, names and size limits. The JSON, text and
Python forms share them, so the same mistake gets the same error in each form. The compiler relies on its
input having passed them.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Any, Final, assert_never

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import (
    DEFAULT_LIMITS,
    INT64_MAX,
    INT64_MIN,
    Limits,
    check_depth,
    check_limit,
)
from pubsub_cluster.language.areas import corner_count, is_area
from pubsub_cluster.language.expression import (
    ARITHMETIC_OPERATORS,
    COMPARISONS,
    IGNORE_CASE_OPERATORS,
    TEXT_OPERATORS,
    WORD_OPERATORS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Constant,
    Expression,
    Inside,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Quantified,
    Reading,
    Reference,
    Spatial,
    Within,
    paths_of,
)
from pubsub_cluster.language.names import check_name, utf8_size_bytes
from pubsub_cluster.language.strings.stems import check_language
from pubsub_cluster.language.syntax.geojson import check_corner_count

WITHOUT_CONSTANT: Final = frozenset({Operator.EXISTS, Operator.NOT_EXISTS})
WITH_LIST: Final = frozenset({Operator.IN, Operator.NOT_IN})
WITH_TEXT: Final = TEXT_OPERATORS | {Operator.UNDER}
WITH_ORDER: Final = frozenset({Operator.LT, Operator.LE, Operator.GT, Operator.GE, Operator.BETWEEN})

QUANTIFIER_LEVELS: Final = 2
"""Levels of nesting that ANY or ALL counts as."""
PATH_STEPS_MAX: Final = 32
POSITION_MAX: Final = 2**31 - 1
_NUMBERS: Final = (int, float)


def checked_constant(value: Any, limits: Limits = DEFAULT_LIMITS) -> Constant:
    """Return `value` if it can be a constant.

    Raises
    ------
    ExpressionError
        Null, NaN, an integer outside 64 bits, a lone surrogate, or of a type that no value has.
    LimitError
        A string longer than `limits.string_size_bytes_max`.
    """
    kind = type(value)
    if kind is bool:
        return value  # type: ignore[no-any-return]
    if kind is int:
        if INT64_MIN <= value <= INT64_MAX:
            return value  # type: ignore[no-any-return]
        raise ExpressionError(
            "an integer constant does not fit 64 bits", seen=value, limit=f"{INT64_MIN} to {INT64_MAX}"
        )
    if kind is float:
        if value == value:
            return value  # type: ignore[no-any-return]
        raise ExpressionError("NaN is not a constant", remedy="Nothing compares with NaN; use `exists`.")
    if kind is str:
        if value.isascii() and len(value) <= limits.string_size_bytes_max:
            return value  # type: ignore[no-any-return]  # mypy does not narrow it by `kind`
        size_bytes = utf8_size_bytes(value)
        if size_bytes < 0:
            raise ExpressionError(
                "a string constant is not valid Unicode",
                seen=value,
                limit="no lone surrogates",
                remedy="Send UTF-8.",
            )
        check_limit(
            "string_size_bytes_max",
            size_bytes,
            limits.string_size_bytes_max,
            "UTF-8 bytes in a string constant",
            "Shorten the string.",
        )
        return value  # type: ignore[no-any-return]
    if value is None:
        raise ExpressionError("null is not a constant", remedy="Use `exists` or `not exists`.")
    raise ExpressionError(
        f"unsupported constant type {kind.__name__}",
        seen=value,
        limit="string, number or boolean",
        remedy="Use the enum member's `.value`." if isinstance(value, Enum) else None,
    )


def common_type(members: Sequence[Any], size_max: int) -> type | None:
    """Return `int` for a list of 64-bit integers, `str` for one of ASCII texts up to `size_max`; else None.

    Most lists are like that, and this is much faster than `checked_constant` on each member.
    """
    kinds = set(map(type, members))
    if kinds == {int}:
        return int if min(members) >= INT64_MIN and max(members) <= INT64_MAX else None
    if kinds == {str} and max(map(len, members)) <= size_max and all(map(str.isascii, members)):
        return str
    return None


def check_atom(atom: Atom, limits: Limits = DEFAULT_LIMITS) -> None:
    """Check one predicate.

    Raises
    ------
    ExpressionError
        Its operator does not take these constants, this attribute, or these modifiers.
    LimitError
        A name or a string is too long.
    """
    operator = atom.operator
    if type(operator) is not Operator:
        raise ExpressionError("an atom's operator is not an `Operator`", seen=operator)
    if atom.attribute is not None:
        check_name(atom.attribute, limits=limits)
    elif operator not in TEXT_OPERATORS:
        raise ExpressionError(
            f"`{operator}` needs the name of an attribute",
            limit=f"any attribute: {', '.join(sorted(TEXT_OPERATORS))}",
            remedy="Name the attribute; to match a whole string in any attribute, use `like` without "
            "wildcards.",
        )
    if atom.stemmed is not None:
        _check_stemmed(atom)
    if atom.reading is not None:
        _check_reading(atom)
    if atom.other is not None:
        _check_comparison_of_attributes(atom, limits)
        return
    constants = _constants(atom)
    is_checked = operator in WITH_LIST and common_type(constants, limits.string_size_bytes_max)
    for constant in () if is_checked else constants:
        checked_constant(constant, limits)
        if operator in WITH_TEXT and type(constant) is not str:
            raise ExpressionError(f"`{operator}` takes a string", seen=constant)
        if operator in WITH_ORDER and type(constant) is bool:
            raise ExpressionError(
                f"booleans have no order, so `{operator}` cannot compare them", seen=constant
            )
    if atom.ignore_case or atom.ignore_accents:
        if operator not in IGNORE_CASE_OPERATORS:
            raise ExpressionError(
                f"`{operator}` cannot ignore {_ignored(atom)}", limit=sorted(IGNORE_CASE_OPERATORS)
            )
        for constant in constants:
            if type(constant) is not str:
                raise ExpressionError(
                    f"only strings can be compared ignoring {_ignored(atom)}", seen=constant
                )


def _check_reading(atom: Atom) -> None:
    if atom.other is not None:
        _check_pair_reading(atom.reading)
    elif atom.reading is not Reading.PLAIN:
        if atom.is_on_text or atom.operator not in COMPARISONS | WITH_LIST | WITH_ORDER:
            raise ExpressionError(
                f"`{atom.operator}` does not apply to a {atom.reading}",
                limit="comparisons, `between` and `in`",
            )
        for constant in _constants(atom):
            _check_term(constant, DEFAULT_LIMITS, 0)


def _check_pair_reading(reading: Reading | None) -> None:
    if reading not in (None, Reading.PLAIN, Reading.TIME):
        raise ExpressionError(
            "two attributes cannot have this reading", seen=reading, limit=["plain", "time"]
        )


def _ignored(atom: Atom) -> str:
    return "case" if atom.ignore_case else "accents"


def _check_stemmed(atom: Atom) -> None:
    if atom.operator not in WORD_OPERATORS:
        raise ExpressionError(f"`{atom.operator}` cannot be stemmed", remedy="Use `contains words`.")
    check_language(atom.stemmed)


def check_computed(node: Computed, limits: Limits = DEFAULT_LIMITS, depth: int = 0) -> int:
    """Check a predicate, apart from a nested condition; return the number of nodes in its terms."""
    node_count = 0
    if isinstance(node, Comparison):
        if type(node.operator) is not Operator or node.operator not in COMPARISONS:
            raise ExpressionError(f"`{node.operator}` cannot compare two terms", limit=sorted(COMPARISONS))
        _check_pair_reading(node.reading)
        node_count = _check_term(node.left, limits, depth) + _check_term(node.right, limits, depth)
    elif isinstance(node, Within):
        check_circle(node)
    elif isinstance(node, Inside):
        _check_point(node)
        if not is_area(node.area):
            raise ExpressionError("not an area", seen=node.area, remedy="Make the condition with `inside`.")
        check_corner_count(corners := corner_count(node.area), limits.nodes_per_subscription_max)
        node_count = corners - 1  # as for the members of a list
    elif isinstance(node, Is) and type(node.presence) is not Presence:
        raise ExpressionError("not a `Presence`", seen=node.presence)
    elif not isinstance(node, Quantified | Is):
        assert_never(node)
    for path in paths_of(node):
        check_path(path, limits)
    return node_count


def check_path(path: Any, limits: Limits = DEFAULT_LIMITS) -> None:
    """Raise `ExpressionError` unless `path` is a name followed by positions and names."""
    if type(path) is not tuple or not 0 < len(path) <= PATH_STEPS_MAX:
        raise ExpressionError("not a path", seen=path, limit=f"1 to {PATH_STEPS_MAX} names and positions")
    for number, step in enumerate(path):
        if number == 0 or (isinstance(step, str) and type(path[number - 1]) is int):
            check_name(step, limits=limits)
        elif type(step) is not int or not 0 <= step <= POSITION_MAX:
            raise ExpressionError(
                "not an array position",
                seen=step,
                limit=f"0 to {POSITION_MAX}",
                remedy="Positions count from 0. Join consecutive names with a dot.",
            )


def _check_term(term: Any, limits: Limits, depth: int) -> int:
    if isinstance(term, Arithmetic):
        if term.operator not in ARITHMETIC_OPERATORS:
            raise ExpressionError("unknown arithmetic", seen=term.operator, limit=list(ARITHMETIC_OPERATORS))
        check_depth(depth + 1, limits)
        return 1 + _check_term(term.left, limits, depth + 1) + _check_term(term.right, limits, depth + 1)
    if not isinstance(term, Reference) and type(checked_constant(term, limits)) not in (int, float):
        raise ExpressionError(
            "arithmetic takes and gives numbers only",
            seen=term,
            remedy="A name that contains + * / or % goes in backquotes.",
        )
    return 1


def _check_point(node: Spatial) -> None:
    if type(node.point) is not tuple or len(node.point) not in (1, 2):
        raise ExpressionError(
            "a point is one GeoJSON attribute, or a latitude and a longitude", seen=node.point
        )
    if len(node.point) == 1 and any(node.as_numbers):
        raise ExpressionError("NUMBER needs a point of two attributes", seen=node.point)


def check_circle(node: Within) -> None:
    """Raise `ExpressionError` unless point, centre and radius are possible."""
    _check_point(node)
    for name, degrees, bound in (("latitude", node.latitude, 90), ("longitude", node.longitude, 180)):
        if type(degrees) not in _NUMBERS or not -bound <= degrees <= bound:
            raise ExpressionError(
                f"not a {name}",
                seen=degrees,
                limit=f"-{bound} to {bound}",
                remedy="Give the centre in degrees, the latitude first.",
            )
    if type(node.meters) not in _NUMBERS or not 0 <= node.meters <= INT64_MAX:
        raise ExpressionError("not a distance", seen=node.meters, limit="a finite number, 0 or more")


def check_tree(expression: Expression, limits: Limits = DEFAULT_LIMITS, depth: int = 0) -> int:
    """Check the atoms, size and nesting of a tree below `depth` levels; return its number of nodes.

    Raises
    ------
    ExpressionError
        Something in the tree is no node, or an atom is not well formed.
    LimitError
        Too many nodes, nested too deep, or a name or string too long.
    """
    node_count = 0
    pending: list[tuple[Any, int]] = [(expression, depth)]
    while pending:
        node, depth = pending.pop()
        if isinstance(node, And | Or) and node.typed is not None:
            node = node.typed
        node_count += 1
        if isinstance(node, Atom):
            check_atom(node, limits)
            if isinstance(node.value, tuple):
                node_count += list_node_count(len(node.value)) - 1
        elif isinstance(node, And | Or | Not):
            children = (node.child,) if isinstance(node, Not) else node.children
            check_depth(depth + 1, limits)
            pending.extend((child, depth + 1) for child in children)
        elif isinstance(node, Computed):
            node_count += check_computed(node, limits, depth)
            if isinstance(node, Quantified):
                check_depth(depth + QUANTIFIER_LEVELS, limits)
                pending.append((node.condition, depth + QUANTIFIER_LEVELS))
        else:
            raise ExpressionError("an expression is made of And, Or, Not and Atom", seen=node)
        if node_count + len(pending) > limits.nodes_per_subscription_max:
            check_node_count(node_count + len(pending), limits)
    return node_count


def list_node_count(member_count: int) -> int:
    """Return the node count of a list predicate: one per member, and at least one."""
    return max(1, member_count)


def check_node_count(node_count: int, limits: Limits) -> None:
    """Raise `LimitError` for more than `limits.nodes_per_subscription_max` nodes (list members count)."""
    check_limit(
        "nodes_per_subscription_max",
        node_count,
        limits.nodes_per_subscription_max,
        "connectives, predicates and list members in one subscription",
        "Split it into several subscriptions.",
    )


def _check_comparison_of_attributes(atom: Atom, limits: Limits) -> None:
    if atom.operator not in COMPARISONS:
        raise ExpressionError(f"`{atom.operator}` cannot compare two attributes", limit=sorted(COMPARISONS))
    if (atom.value, atom.lo, atom.hi) != (None, None, None):
        raise ExpressionError("a comparison of two attributes takes no constant", seen=atom.value)
    if (atom.ignore_case or atom.ignore_accents) and atom.operator not in IGNORE_CASE_OPERATORS:
        raise ExpressionError(
            f"`{atom.operator}` of two attributes cannot ignore {_ignored(atom)}", limit=["=", "!="]
        )
    check_name(atom.other, limits=limits)


def _constants(atom: Atom) -> tuple[Any, ...]:
    """Constants of an atom, after checking that it has those and only those that its operator takes."""
    operator = atom.operator
    is_range = operator is Operator.BETWEEN
    if not is_range and (atom.lo is not None or atom.hi is not None or atom.lo_open or atom.hi_open):
        raise ExpressionError(f"`{operator}` takes no ends `lo` and `hi`", seen=[atom.lo, atom.hi])
    if is_range or operator in WITHOUT_CONSTANT:
        if atom.value is not None:
            raise ExpressionError(f"`{operator}` takes no `value`", seen=atom.value)
        return (atom.lo, atom.hi) if is_range else ()
    if operator in WITH_LIST:
        if not isinstance(atom.value, tuple):
            raise ExpressionError(f"`{operator}` takes a list", seen=atom.value)
        return atom.value
    return (atom.value,)
