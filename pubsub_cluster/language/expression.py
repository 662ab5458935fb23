"""Defines the syntax tree of a subscription: `And`, `Or` and `Not` over predicates.

The parsers of all forms and dialects produce this tree, so the general compiler and the naive matcher need to
know only one input. An `Atom` is a predicate that can be indexed. The other predicates, called `Computed`,
are evaluated on the candidates that the index finds (`language.checks`).

Constants are kept as written; a timestamp is still a string, for example. The parsers produce only
well-formed trees, and `syntax.wellformed` checks those built by hand. Checks that need the schema are in
`compiler.normalise`.
"""

import enum
from collections.abc import Iterator
from dataclasses import dataclass, field, fields, replace
from operator import attrgetter
from typing import Any, TypeAlias, TypedDict, assert_never, cast

Constant: TypeAlias = bool | int | float | str


class Operator(enum.StrEnum):
    """Operators of `docs/semantics.md`, spelt as in the JSON form."""

    EQ = "="
    NE = "!="
    LT = "<"
    LE = "<="
    GT = ">"
    GE = ">="
    BETWEEN = "between"
    IN = "in"
    NOT_IN = "not in"
    EXISTS = "exists"
    NOT_EXISTS = "not exists"
    PREFIX = "prefix"
    SUFFIX = "suffix"
    CONTAINS = "contains"
    LIKE = "like"
    MATCHES = "matches"
    UNDER = "under"
    IN_NETWORK = "in_network"
    WORDS = "contains words"
    WORD_PATTERN = "matches words"


COMPARISONS = frozenset({Operator.EQ, Operator.NE, Operator.LT, Operator.LE, Operator.GT, Operator.GE})
ORDERS = frozenset({Operator.LT, Operator.LE, Operator.GT, Operator.GE, Operator.BETWEEN})
EXCLUDED_BY = {Operator.NE: Operator.EQ, Operator.NOT_IN: Operator.IN}
"""By exclusion: the test that no value may pass."""
WORD_OPERATORS = frozenset({Operator.WORDS, Operator.WORD_PATTERN})
TEXT_OPERATORS = frozenset(
    {
        Operator.PREFIX,
        Operator.SUFFIX,
        Operator.CONTAINS,
        Operator.LIKE,
        Operator.MATCHES,
        *WORD_OPERATORS,
        Operator.IN_NETWORK,
    }
)
IGNORE_CASE_OPERATORS = frozenset(
    {
        Operator.EQ,
        Operator.NE,
        Operator.IN,
        Operator.NOT_IN,
        Operator.PREFIX,
        Operator.SUFFIX,
        Operator.CONTAINS,
        Operator.LIKE,
        Operator.MATCHES,
        *WORD_OPERATORS,
    }
)


class Reading(enum.StrEnum):
    """What a predicate makes of a value before it tests it (`language.readings`)."""

    PLAIN = "plain"
    NUMBER = "number"
    TIME = "time"
    DATE = "date"


class Modifiers(TypedDict, total=False):
    """The fields of `Atom` that change how texts are compared."""

    ignore_case: bool
    ignore_accents: bool
    stemmed: str | None


@dataclass(frozen=True, slots=True)
class Atom:
    """One predicate.

    Attributes
    ----------
    attribute : str or None
        Name of the attribute; None means *any attribute* (text operators only).
    operator : Operator
    value : Constant, tuple of Constant, or None
        The constant; a tuple for ``in`` and ``not in``; None for ``exists``, ``not exists``,
        ``between`` and comparisons with another attribute.
    lo, hi : Constant or None
        Ends of ``between``.
    lo_open, hi_open : bool
        True where an end of ``between`` is excluded.
    ignore_case : bool
        Compare folded text (`docs/semantics.md`, operators).
    other : str or None
        The second attribute of a comparison of two attributes.
    ignore_accents : bool
        Compare text without accents; for the operators that can ignore case.
    stemmed : str or None
        For `WORD_OPERATORS`: the language whose stems are compared, regardless of case.
    reading : Reading or None
        With None, the constants decide. Otherwise they are values of this reading, so numbers unless it is
        `PLAIN`. Two attributes may have `PLAIN`, or `TIME` to read times but not numbers.
    is_guess : bool
        The equality with a number that a search adds for each field, not knowing the schema. Nobody wrote
        it, so where it cannot fit, as on a declared string, it is false without an error or a warning.
    """

    attribute: str | None
    operator: Operator
    value: Constant | tuple[Constant, ...] | None = None
    lo: Constant | None = None
    hi: Constant | None = None
    lo_open: bool = False
    hi_open: bool = False
    ignore_case: bool = False
    other: str | None = None
    ignore_accents: bool = False
    stemmed: str | None = None
    reading: Reading | None = None
    is_guess: bool = field(default=False, compare=False, repr=False)

    @property
    def is_on_text(self) -> bool:
        """Whether its operator or a modifier applies only to strings."""
        return self.operator in TEXT_OPERATORS or self.ignore_case or self.ignore_accents


_test_of = attrgetter(*[field.name for field in fields(Atom)][1:])
_options_of = attrgetter(*[field.name for field in fields(Atom)][5:])


@dataclass(frozen=True, slots=True)
class And:
    """True when every child is; true without children."""

    children: tuple[Expression, ...]
    # Of a search that got further spellings: its tree without them, which is what the limits count.
    typed: Expression | None = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class Or:
    """True when some child is; false without children."""

    children: tuple[Expression, ...]
    typed: Expression | None = field(default=None, compare=False, repr=False, kw_only=True)  # as in `And`


@dataclass(frozen=True, slots=True)
class Not:
    """Plain two-valued negation."""

    child: Expression


ELEMENT = "@"
"""Inside `Quantified`, the name of the element itself."""

Path: TypeAlias = tuple[str | int, ...]
"""A name, then array positions and further names: ``items[0].sku`` is ``("items", 0, "sku")``."""


@dataclass(frozen=True, slots=True)
class Quantified:
    """`condition` holds for some element at `path`, or for `every` one. Its names are relative."""

    path: Path
    condition: Expression
    every: bool = False


class Presence(enum.StrEnum):
    """What `Is` looks for, spelt as in the JSON form."""

    PRESENT = "is present"
    JSON_NULL = "is json null"
    OBJECT = "is object"
    NOT_NULL = "is not null"


@dataclass(frozen=True, slots=True)
class Is:
    """A test of the event's structure at `path`."""

    path: Path
    presence: Presence


@dataclass(frozen=True, slots=True)
class Reference:
    """The value at `path`; with `as_number`, a string is read as a number."""

    path: Path
    as_number: bool = False


ARITHMETIC_OPERATORS = ("+", "-", "*", "/", "%")


@dataclass(frozen=True, slots=True)
class Arithmetic:
    """One of `ARITHMETIC_OPERATORS` on two terms."""

    operator: str
    left: Term
    right: Term


Term: TypeAlias = int | float | Reference | Arithmetic


@dataclass(frozen=True, slots=True)
class Comparison:
    """One of `COMPARISONS` on two terms; `reading` is as for an `Atom` with two attributes."""

    operator: Operator
    left: Term
    right: Term
    reading: Reading | None = None


@dataclass(frozen=True, slots=True)
class Within:
    """The event's `point` is at most `meters` from (`latitude`, `longitude`).

    `point` has the paths of a latitude and a longitude, or the one path of a GeoJSON point or position.
    With two paths, `as_numbers` says for each whether it has ``NUMBER``, which a declared string needs.
    """

    point: tuple[Path, ...]
    latitude: float
    longitude: float
    meters: float
    as_numbers: tuple[bool, bool] = (False, False)


@dataclass(frozen=True, slots=True)
class Inside:
    """The event's `point`, as in `Within`, lies in an `area` that `syntax.geojson.read_area` has made."""

    point: tuple[Path, ...]
    area: bytes
    as_numbers: tuple[bool, bool] = (False, False)


Spatial: TypeAlias = Within | Inside
Computed: TypeAlias = Quantified | Is | Comparison | Spatial
Connective: TypeAlias = And | Or | Not
Expression: TypeAlias = Atom | Connective | Computed


def renamed(atom: Atom, attribute: str | None) -> Atom:
    """Return an atom on another attribute, in a third of the time of `dataclasses.replace`."""
    return Atom(attribute, *_test_of(atom))


def with_constants(atom: Atom, value: Any, lo: Any, hi: Any) -> Atom:
    """Return the same test with other constants."""
    return Atom(atom.attribute, atom.operator, value, lo, hi, *_options_of(atom))


def at_path(path: Path, atom: Atom) -> Expression:
    """Return the test of `atom`, whatever its own attribute, on the values at `path`."""
    if len(path) == 1:
        return renamed(atom, cast(str, path[0]))
    if atom.operator is Operator.NOT_EXISTS:
        return Not(Quantified(path, Atom(ELEMENT, Operator.EXISTS)))
    some = Quantified(path, atom := renamed(atom, ELEMENT))
    if atom.operator in EXCLUDED_BY:
        return And((some, Not(Quantified(path, replace(atom, operator=EXCLUDED_BY[atom.operator])))))
    return some


def relative(path: Path, scope: str | None) -> Path:
    """Return a path without its leading `ELEMENT`, which has that meaning only inside a scope."""
    if scope is None:
        return path
    return path[1:] if path[0] == ELEMENT else (str(path[0]).removeprefix(f"{ELEMENT}."), *path[1:])


def objects_around(name: str) -> Iterator[str]:
    """Yield the objects that contain an attribute, innermost first. A rule may name one of those instead."""
    while "." in name:
        yield (name := name.rpartition(".")[0])


def full_name(path: Path, scope: str | None = None) -> str:
    """Return the attribute at `path`; `scope` is the full name of the enclosing `Quantified`, if any."""
    if scope is None and len(path) == 1:
        return cast(str, path[0])
    return ".".join([step for step in (scope, *relative(path, scope)) if isinstance(step, str)])


def with_full_names(atom: Atom, scope: str | None) -> Atom:
    """Return an atom of a `Quantified` condition with the full names of its attributes."""
    if scope is None or atom.attribute is None:
        return atom
    atom = renamed(atom, full_name((atom.attribute,), scope))
    return atom if atom.other is None else replace(atom, other=full_name((atom.other,), scope))


def references(*terms: Term) -> Iterator[Reference]:
    """Yield the references of some terms, from left to right."""
    for term in terms:
        if isinstance(term, Arithmetic):
            yield from references(term.left, term.right)
        elif isinstance(term, Reference):
            yield term


def point_references(node: Spatial) -> list[Reference]:
    """Return the one or two attributes of a point, as they are written."""
    return list(map(Reference, node.point, node.as_numbers))


def paths_of(predicate: Atom | Computed) -> tuple[Path, ...]:
    """Return the paths that a predicate names, without those of a nested condition."""
    if isinstance(predicate, Atom):
        return tuple((name,) for name in (predicate.attribute, predicate.other) if name is not None)
    if isinstance(predicate, Comparison):
        return tuple(each.path for each in references(predicate.left, predicate.right))
    if isinstance(predicate, Spatial):
        return predicate.point
    if isinstance(predicate, Quantified | Is):
        return (predicate.path,)
    assert_never(predicate)


def predicates_of(
    expression: Expression, scope: str | None = None
) -> Iterator[tuple[Atom | Computed, str | None]]:
    """Yield every predicate, nested ones too, with its scope."""
    pending = [(expression, scope)]
    while pending:
        node, scope = pending.pop()
        if isinstance(node, Atom):
            yield node, scope
        elif isinstance(node, Not):
            pending.append((node.child, scope))
        elif isinstance(node, And | Or):
            pending += [(child, scope) for child in reversed(node.children)]
        else:
            yield node, scope
            if isinstance(node, Quantified):
                pending.append((node.condition, full_name(node.path, scope)))


def has_computed(expression: Expression) -> bool:
    """Return whether some predicate is not an `Atom`."""
    pending = [expression]
    for node in pending:
        if type(node) is And or type(node) is Or:
            pending += node.children
        elif type(node) is Not:
            pending.append(node.child)
        elif type(node) is not Atom:
            return True
    return False
