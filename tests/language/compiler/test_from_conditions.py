"""The fast path over a rule's bytes agrees with the general path, or declines."""

import json

import msgspec
import orjson
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler import vocabulary
from pubsub_cluster.language.compiler.from_conditions import ConditionCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import UNNUMBERED, unnumbered
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from tests.support import strategies
from tests.support.scale import scaled
from tests.support.vectors import load_vectors

SMALL = Limits(nodes_per_subscription_max=90, string_size_bytes_max=3, name_size_bytes_max=3)
A, B = b'{"attr":"a","op":"=","value":1}', b'{"attr":"b","op":"<","value":"x"}'
UNIQUE = Schema.from_json({"attributes": [{"name": "a", "domain": "integer", "unique": True}]})


def check(conjunctions: ConditionCompiler, data: bytes, schema: Schema, limits: Limits) -> bool:
    """Return whether the fast path read `data`; if so, it must agree with the compiler."""
    found = conjunctions.read(data)
    if found is None:
        return False
    expected = normalise(expression_from_any(msgspec.json.decode(data), limits, schema), schema, limits)
    form = unnumbered(found)
    assert form == expected
    kinds = [[type(part) for part in predicate] for predicate in form.predicates]
    assert kinds == [[type(part) for part in predicate] for predicate in expected.predicates]
    return True


@settings(max_examples=scaled(40))
@given(st.data(), st.sampled_from([DEFAULT_LIMITS, SMALL]))
def test_fast_path_agrees_with_the_general_path(data: st.DataObject, limits: Limits) -> None:
    schema = data.draw(st.one_of(st.just(EMPTY_SCHEMA), strategies.schemas()))
    conjunctions = ConditionCompiler(schema, limits)
    trees = data.draw(st.lists(strategies.expressions(schema), min_size=1, max_size=2))
    parts = [expression_to_json(tree) for tree in trees]
    for obj in (parts[0], {"and": parts}):
        for spelt in (msgspec.json.encode(obj), json.dumps(obj).encode()):
            check(conjunctions, spelt, schema, limits)
            check(conjunctions, spelt, schema, limits)


def test_fast_path_agrees_with_the_general_path_on_the_vectors() -> None:
    conjunctions = ConditionCompiler()
    read = [
        check(conjunctions, orjson.dumps(step["expr"]), EMPTY_SCHEMA, DEFAULT_LIMITS)
        for vector in load_vectors()
        for step in vector["steps"]
        if "expr" in step
    ]
    assert sum(read) > 20


@pytest.mark.parametrize("blank", [b"", b" "])
def test_common_conjunctions_take_the_fast_path(blank: bytes) -> None:
    def spelt(*parts: bytes) -> bytes:
        return b'{"and":%b[%b]}' % (blank, (b"," + blank).join(parts))

    conjunctions = ConditionCompiler()
    first, again, other = (conjunctions.read(spelt(*parts)) for parts in ((A, B), (A, B), (B,)))
    assert first is not None and again is not None and other is not None
    assert (first.numbers, again.numbers, other.numbers) == ([0, 1], [0, 1], [1])
    # The truncation falls inside a string.
    assert conjunctions.read(spelt(A, b'{"attr":"c","op":"in","value":["},%b{","y"]}' % blank)) is None
    assert conjunctions.read(A) is not None


@pytest.mark.parametrize(
    "data",
    [
        b'{"and":[]}',
        b'{"and":[%b,%b]}' % (A, A),
        b'{"and":[%b,%b]' % (A, B),
        b'{"and":[%b,%b]}]}' % (A, B),
        b'{"and":[%b,{"not":%b}]}' % (A, B),
        b'{"and":[%b,{"and":[%b]}]}' % (A, B),
        b'{"and":[%b,{"attr":"b","op":"<","value":"\xff"}]}' % A,
        b'{"and":[%b,{"attr":"b","op":"<","value":01}]}' % A,
        b'{"and":[%b,{"attr":"b","op":"<","value":{"$int":"1"}}]}' % A,
        b'{"and":[%b,{"attr":"b","op":"not exists"}]}' % A,
        b'{"and":[%b,{"attr":"b","op":"in","value":[]}]}' % A,
        b'{"and":[%b],"and":[%b]}' % (A, B),
        b'{"and":[%b,{"attr":"b","op":"="}]}' % A,
        b'{"and":[{},{}]}',
        b'{"not":%b,"not":%b}' % (A, B),
        b'{"or":[1e999],"or":[%b]}' % A,
        b'{"attr":"a","op":"=","value":9223372036854775808}',
        b'{"attr":"a","op":"=","value":99999999999999999999999}',
        b'{"not":' * 200 + A + b"}" * 200,
        b'{"or":[%b,%b]}' % (A, B),
        b'"a = 1',
        b'"a = 1 OR b = 1"',
        b"",
        A[:-1],
    ],
)
def test_odd_expressions_are_declined_or_agree(data: bytes) -> None:
    conjunctions = ConditionCompiler()
    conjunctions.read(b'{"and":[%b,%b]}' % (A, B))
    check(conjunctions, data, EMPTY_SCHEMA, DEFAULT_LIMITS)


def test_expressions_near_the_node_limit_take_the_general_path() -> None:
    data = b'{"and":[%b,%b]}' % (A, B)
    assert (
        ConditionCompiler(EMPTY_SCHEMA, Limits(nodes_per_subscription_max=len(data))).read(data) is not None
    )
    assert (
        ConditionCompiler(EMPTY_SCHEMA, Limits(nodes_per_subscription_max=len(data) - 1)).read(data) is None
    )
    assert ConditionCompiler(EMPTY_SCHEMA, Limits(nesting_depth_max=0)).read(data) is None


def test_ranges_of_a_unique_attribute_are_intersected() -> None:
    data = b'{"and":[{"attr":"a","op":">","value":1},{"attr":"a","op":"<","value":9}]}'
    assert check(ConditionCompiler(UNIQUE), data, UNIQUE, DEFAULT_LIMITS)
    assert ConditionCompiler().read(data) is not None


def test_full_vocabulary_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vocabulary, "PREDICATES_MAX", 3)
    conjunctions = ConditionCompiler()
    found = [
        conjunctions.read(b'{"and":[%b,{"attr":"c","op":"=","value":%d}]}' % (A, number))
        for number in range(9)
    ]
    for number, one in enumerate(found):
        assert one is not None and one.normal_form().predicates[1].lo == number
    assert len({id(one.vocabulary) for one in found if one is not None}) == 5


def test_literal_numbers_are_kept_per_numbering() -> None:
    found = ConditionCompiler().read(A)
    assert found is not None
    one, other = object(), object()
    found.vocabulary.literals(one)[0] = 6
    assert found.vocabulary.literals(one).tolist() == [6]
    assert found.vocabulary.literals(other).tolist() == [UNNUMBERED]
    found.vocabulary.literals(other)[0] = 8
    found.vocabulary.forget_literals()
    assert found.vocabulary.literals(other).tolist() == [UNNUMBERED]


@pytest.mark.parametrize(
    "condition",
    [
        "t >= TIMESTAMP '2011-03-30 09:00:00'",
        "t = timestamp '2011-03-30'",
        "t != TIMESTAMP '2011-03-30T09:00:00.5+01:00'",
        "t BETWEEN TIMESTAMP '2011-03-30' AND TIMESTAMP '2011-03-30 14:00:00'",
        "(t BETWEEN '2011-03-30 09:00' AND TIMESTAMP '2011-03-31' OR timestamp > TIMESTAMP '2012-01-01')",
    ],
)
def test_typed_times_take_the_fast_path(condition: str) -> None:
    data = msgspec.json.encode(f"a = true AND {condition}")
    assert check(ConditionCompiler(), data, EMPTY_SCHEMA, DEFAULT_LIMITS)
