"""Generated normal forms and their catalogue rows."""

import math
from typing import Any

from hypothesis import strategies as st

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue import (
    NewRow,
)

names = st.text(min_size=1, max_size=4)
numbers = st.one_of(
    st.integers(-3, 3),
    st.integers(INT64_MIN, INT64_MAX),
    st.floats(allow_nan=False),
    st.sampled_from([2.0**63, -(2.0**63), 2**53 + 1, 2.0**53, -0.0, 0.5, -0.5, 5e-324, math.inf, -math.inf]),
)
texts = st.one_of(st.sampled_from([b"", b"a"]), st.text(max_size=4).map(str.encode))
constants = {ValueKind.BOOLEAN: st.booleans(), ValueKind.NUMBER: numbers, ValueKind.TEXT: texts}
tagged = st.sampled_from(list(constants)).flatmap(lambda kind: st.tuples(st.just(kind), constants[kind]))
instants = st.integers(-(2**58), 2**58)


@st.composite
def ranges(draw: st.DrawFn) -> Predicate:
    kind = draw(st.sampled_from(list(ValueKind)))
    end = st.none() | constants.get(kind, instants)
    lo, hi = draw(end), draw(end)
    if draw(st.booleans()):
        hi = lo
    return Predicate(PredicateKind.RANGE, draw(names), kind, lo, hi, draw(st.booleans()), draw(st.booleans()))


@st.composite
def lists(draw: st.DrawFn) -> Predicate:
    members = tuple(draw(st.lists(tagged, max_size=5)))
    if draw(st.booleans()):
        return Predicate(PredicateKind.SET, draw(names), constants=members)
    kind = draw(st.sampled_from(list(constants)))
    return Predicate(PredicateKind.EXCEPT, draw(names), kind, constants=members)


predicates = st.one_of(
    names.map(lambda name: Predicate(PredicateKind.EXISTS, name)),
    ranges(),
    lists(),
    st.builds(
        lambda attribute, operator, patterns, ignore_case: Predicate(
            PredicateKind.TEXT,
            attribute,
            constants=tuple((ValueKind.TEXT, pattern) for pattern in patterns),
            text_operator=operator,
            ignore_case=ignore_case,
        ),
        st.none() | names,
        st.sampled_from(
            ["=", "!=", "in", "not in", "prefix", "suffix", "contains", "like", "matches", "in_network"]
        ),
        st.lists(texts, min_size=1, max_size=3),
        st.booleans(),
    ),
    st.builds(
        lambda attribute, operator, other: Predicate(
            PredicateKind.COMPARE, attribute, text_operator=operator, other=other
        ),
        names,
        st.sampled_from(["=", "!=", "<", "<=", ">", ">="]),
        names,
    ),
)


@st.composite
def forms(draw: st.DrawFn) -> NormalForm:
    found = tuple(draw(st.lists(predicates, min_size=1, max_size=5, unique=True)))
    literals = st.integers(0, 2 * len(found) - 1)
    if draw(st.integers(0, 3)) == 0:
        codes = st.lists(literals | st.integers(-9, -2), min_size=1, max_size=12)
        return NormalForm(found, None, tuple(draw(codes)))
    clause = st.sets(literals, max_size=4).map(lambda members: tuple(sorted(members)))
    return NormalForm(found, tuple(draw(st.lists(clause, max_size=4))))


def meaning(form: NormalForm) -> Any:
    """Return a form independently of predicate numbering."""

    def literal(code: int) -> Any:
        return code if code < 0 else (form.predicates[code >> 1], bool(code & 1))

    if form.clauses is None:
        return [literal(code) for code in form.program]
    return [{literal(code) for code in clause} for clause in form.clauses]


def row(number: int, form: NormalForm, **changes: Any) -> NewRow:
    return NewRow(number, f"id-{number}", "owner", form)._replace(**changes)


def exists(name: str) -> NormalForm:
    return NormalForm((Predicate(PredicateKind.EXISTS, name),), ((0,),))
