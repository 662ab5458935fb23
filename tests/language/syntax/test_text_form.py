"""The text form: parsing, formatting as its inverse, and error positions."""

import contextlib
import itertools

import orjson
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.errors import CallerError, LimitError, TextSyntaxError, error_from_dict
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MIN, Limits
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.language.schema import Attribute, Schema
from pubsub_cluster.language.syntax.text_cursor import RESERVED
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from pubsub_cluster.language.syntax.wellformed import check_tree
from tests.support import strategies
from tests.support.scale import scaled

INF = float("inf")
A1, B2, C3 = (Atom(name, Operator.EQ, number) for name, number in (("a", 1), ("b", 2), ("c", 3)))


def same(left: Expression, right: Expression) -> bool:
    """Compare with types, since dataclass equality conflates 1, 1.0 and True, and both zeros."""
    return left == right and repr(left) == repr(right)


@given(strategies.schemas().flatmap(strategies.expressions))
@settings(max_examples=scaled(150))
def test_text_form_round_trips(expression: Expression) -> None:
    assert same(parse_text(format_text(expression)), expression)


texts = st.text(st.characters(exclude_categories=["Cs"]), max_size=6)


@given(texts.filter(bool), texts, st.floats(allow_nan=False), st.integers(INT64_MIN, -(INT64_MIN + 1)))
def test_any_name_and_constant_round_trips(name: str, text: str, number: float, whole: int) -> None:
    expression = Or(
        (
            Atom(name, Operator.IN, (text, number, whole)),
            Atom(name, Operator.MATCHES, text),
            Atom(name, Operator.EQ, other=name),
        )
    )
    assert same(parse_text(format_text(expression)), expression)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a = 1 OR b = 2 AND c = 3", Or((A1, And((B2, C3))))),
        ("(a = 1 or b = 2) and c = 3", And((Or((A1, B2)), C3))),
        ("a = 1 AND b = 2 And c = 3", And((A1, B2, C3))),
        ("a = 1 AND (b = 2 AND c = 3)", And((A1, And((B2, C3))))),
        ("NOT a = 1 AND b = 2", And((Not(A1), B2))),
        ("NOT (a = 1 AND b = 2)", Not(And((A1, B2)))),
        ("NOT NOT a=1", Not(Not(A1))),
        ("((a=1))", A1),
        ("TRUE", And(())),
        ("false", Or(())),
        ("NOT TRUE OR a = 1", Or((Not(And(())), A1))),
        ("AND (a = 1)", And((A1,))),
        ("OR (a = 1, b = 2 AND c = 3)", Or((A1, And((B2, C3))))),
        ("AND ()", And(())),
        ("a = 1 AND AND (b = 2)", And((A1, And((B2,))))),
        ("a!=1", Atom("a", Operator.NE, 1)),
        ("a<>1", Atom("a", Operator.NE, 1)),
        ("a<-5", Atom("a", Operator.LT, -5)),
        ("a <= 1.5e3", Atom("a", Operator.LE, 1500.0)),
        ("a > -INF", Atom("a", Operator.GT, -INF)),
        ("a >= inf", Atom("a", Operator.GE, INF)),
        ("a = -0.0", Atom("a", Operator.EQ, -0.0)),
        ("a = -9223372036854775808", Atom("a", Operator.EQ, INT64_MIN)),
        ("a = TRUE", Atom("a", Operator.EQ, True)),
        (r"""a = 'it\'s "so"'""", Atom("a", Operator.EQ, 'it\'s "so"')),
        (r'a = "\\\"\n\t\r\u00e9\U0001F600"', Atom("a", Operator.EQ, '\\"\n\t\ré😀')),
        ('a = "x\ny"', Atom("a", Operator.EQ, "x\ny")),
        ('a = "x" IGNORE CASE', Atom("a", Operator.EQ, "x", ignore_case=True)),
        ("a BETWEEN 1 AND 5 AND b = 2", And((Atom("a", Operator.BETWEEN, lo=1, hi=5), B2))),
        ("a IN [1, 5]", Atom("a", Operator.BETWEEN, lo=1, hi=5)),
        ("a IN [1, 5)", Atom("a", Operator.BETWEEN, lo=1, hi=5, hi_open=True)),
        ("a IN (1, 5]", Atom("a", Operator.BETWEEN, lo=1, hi=5, lo_open=True)),
        ("a IN ]1, 5[", Atom("a", Operator.BETWEEN, lo=1, hi=5, lo_open=True, hi_open=True)),
        ("a IN (1, 5)", Atom("a", Operator.IN, (1, 5))),
        ("a IN ()", Atom("a", Operator.IN, ())),
        ("a IN ('x', 2, inf, FALSE)", Atom("a", Operator.IN, ("x", 2, INF, False))),
        ("a not in ('x') ignore case", Atom("a", Operator.NOT_IN, ("x",), ignore_case=True)),
        ("EXISTS a", Atom("a", Operator.EXISTS)),
        ("a EXISTS", Atom("a", Operator.EXISTS)),
        ("NOT EXISTS a", Atom("a", Operator.NOT_EXISTS)),
        ("a NOT EXISTS", Atom("a", Operator.NOT_EXISTS)),
        ("NOT a EXISTS", Not(Atom("a", Operator.EXISTS))),
        ("NOT NOT EXISTS a", Not(Atom("a", Operator.NOT_EXISTS))),
        ("a PREFIX 'x'", Atom("a", Operator.PREFIX, "x")),
        ("a SUFFIX 'x'", Atom("a", Operator.SUFFIX, "x")),
        ("a CONTAINS 'x' IGNORE CASE", Atom("a", Operator.CONTAINS, "x", ignore_case=True)),
        ("a LIKE '*x?'", Atom("a", Operator.LIKE, "*x?")),
        (r"a MATCHES '^\\d+$'", Atom("a", Operator.MATCHES, r"^\d+$")),
        ("a UNDER 'x/y'", Atom("a", Operator.UNDER, "x/y")),
        ("a IN_NETWORK '10.0.0.0/8'", Atom("a", Operator.IN_NETWORK, "10.0.0.0/8")),
        ("ANY ATTRIBUTE CONTAINS 'x'", Atom(None, Operator.CONTAINS, "x")),
        ("any = attribute", Atom("any", Operator.EQ, other="attribute")),
        ("a < b", Atom("a", Operator.LT, other="b")),
        ("`a b` = `in`", Atom("a b", Operator.EQ, other="in")),
        (r"`\`` = 1", Atom("`", Operator.EQ, 1)),
        ("$x.y-z@w:1 = _q", Atom("$x.y-z@w:1", Operator.EQ, other="_q")),
        ("größe=1", Atom("größe", Operator.EQ, 1)),
        ("\n a\t=\n1 ", A1),
    ],
)
def test_text_is_parsed_to_the_expected_tree(text: str, expected: Expression | None) -> None:
    if expected is None:
        with pytest.raises(TextSyntaxError):
            parse_text(text)
    else:
        assert same(parse_text(text), expected)


def test_formatted_text_is_readable() -> None:
    text = 'origin = "JFK" AND dest IN ("LAX", "SFO") AND dep_delay > 60 AND NOT carrier = "UA"'
    assert format_text(parse_text(text)) == text
    assert format_text(parse_text("(a=1 or b!=2) and c in [1,2)")) == "(a = 1 OR b != 2) AND c IN [1, 2["


# -- errors


@pytest.mark.parametrize(
    ("text", "position", "message"),
    [
        ("", 0, "name of an attribute"),
        ("a =", 3, "expected a constant"),
        ("a = 1 b", 6, "expected AND, OR or the end"),
        ("a = 1 AND", 9, "name of an attribute"),
        ("a = 1 AND OR", 10, "name of an attribute"),
        ("(a = 1", 6, "not closed"),
        ("a = 1)", 5, "expected AND, OR or the end"),
        ("AND (a = 1", 10, "comma or a closing"),
        ("a CONTANS 'x'", 2, "Did you mean CONTAINS"),
        ("a NOT IN [1, 2]", 9, "list in parentheses"),
        ("a IN 5", 5, "list in parentheses or an interval"),
        ("a IN [1, 2, 3]", 5, "two ends"),
        ("a IN (1, 2, 3]", 5, "two ends"),
        ("a IN (1 2)", 8, "comma"),
        ("a IN (1, 2", 10, "comma"),
        ("a BETWEEN 1 OR 2", 12, "needs AND"),
        ("a BETWEEN 1 AND b", 16, "Put strings in quotes"),
        ("a = NULL", 4, "NULL is not a constant"),
        ("a = nan", 4, "NAN is not a constant"),
        ("a IN (b)", 6, "Put strings in quotes"),
        ("in = 1", 0, "backquotes"),
        ("'a' = 1", 0, "name of an attribute"),
        ("a PREFIX 5", 0, "takes a string"),
        ("b = 1 AND a < TRUE", 10, "no order"),
        ("a < b IGNORE CASE", 0, "cannot ignore case"),
        ("a = 5 IGNORE CASE", 0, "only strings"),
        ("ANY ATTRIBUTE = 5", 0, "needs the name"),
        ("`` = 1", 0, "empty"),
        (r'a = "\ud800"', 0, "not valid Unicode"),
        (r'a = "x\d"', 6, "unknown escape"),
        (r'a = "\u00e"', 5, "unknown escape"),
        (r'a = "\U00110000"', 5, "unknown escape"),
        ('a = "x', 4, "not closed"),
        ("a = 2013-01-01", 4, "in quotes"),
        ("a = 1e400", 4, "too large"),
        ("a = 9223372036854775808", 0, "64 bits"),
        ("a = " + "9" * 10_000, 4, "64 bits"),
        ("1a = 5", 0, "not a number"),
        ("a & b", 2, "unexpected character"),
        ("a = 1;", 5, "unexpected character"),
        ("€ = 1", 0, "unexpected character"),
    ],
)
def test_errors_point_at_the_position(text: str, position: int, message: str) -> None:
    with pytest.raises(TextSyntaxError, match=message) as refused:
        parse_text(text)
    error = refused.value
    assert error.fields["position"] == position
    picture, caret = error.fields["picture"].splitlines()
    assert caret.strip() == "^"
    assert (picture + " ")[caret.index("^")] == (text + " ")[position]
    copy = error_from_dict(error.to_dict())
    assert (type(copy), copy.remedy, copy.fields) == (TextSyntaxError, error.remedy, error.fields)


@pytest.mark.parametrize(("text", "position"), [('a = "\udced"', 5), ("a\ud800 = 1", 1), ("\udced", 0)])
def test_lone_surrogate_is_refused_with_a_printable_error(text: str, position: int) -> None:
    with pytest.raises(TextSyntaxError, match=r"not valid Unicode.*Send UTF-8") as refused:
        parse_text(text)
    error = refused.value
    picture, caret = error.fields["picture"].splitlines()
    assert error.fields["position"] == caret.index("^") == position and picture[position] == "?"
    assert rf'seen "\u{ord(text[position]):04x}"' in str(error)
    assert str(error).isascii() and orjson.dumps(error.to_dict())


def test_error_excerpt_shows_part_of_one_line() -> None:
    text = "a = 1 AND\n" + "b = 2 AND " * 50 + "c = = 3 AND d = 4" + " AND e = 5" * 50 + "\nAND f = 6"
    with pytest.raises(TextSyntaxError) as refused:
        parse_text(text)
    picture, caret = refused.value.fields["picture"].splitlines()
    assert picture[caret.index("^") - 4 :].startswith("c = = 3 AND")
    assert len(picture) < 80


@given(st.text(st.sampled_from("a1\"'`\\ ()[],=<>!-.é\nu") | st.characters(), max_size=20))
@settings(max_examples=scaled(200))
def test_garbage_raises_only_typed_errors(text: str) -> None:
    with contextlib.suppress(CallerError):
        check_tree(parse_text(text))


WORDS = [
    "a",
    "b",
    "NOT",
    "AND",
    "OR",
    "(",
    ")",
    "[",
    "]",
    ",",
    "=",
    "<",
    "1",
    "'x'",
    "IN",
    "EXISTS",
    "BETWEEN",
    "PREFIX",
]


@given(
    st.lists(st.sampled_from([*WORDS, "ANY", "ATTRIBUTE", "IGNORE", "CASE", "TRUE", "FALSE"]), max_size=14)
)
@settings(max_examples=scaled(300))
def test_random_token_sequences_parse_or_are_refused(words: list[str]) -> None:
    try:
        expression = parse_text(" ".join(words))
    except TextSyntaxError as refused:
        assert 0 <= refused.fields["position"] <= len(" ".join(words))
    else:
        assert same(parse_text(format_text(expression)), expression)


# -- with a schema

SCHEMA = Schema((Attribute("origin", "string"), Attribute("dep_delay", "integer")))


def test_a_misspelt_attribute_is_suggested() -> None:
    with pytest.raises(TextSyntaxError, match="Did you mean 'dep_delay'") as refused:
        parse_text('origin = "JFK" AND dep_dealy > 60', SCHEMA)
    assert refused.value.fields["position"] == 19
    with pytest.raises(TextSyntaxError, match="Did you mean 'origin'"):
        parse_text("dep_delay < orgin", SCHEMA)
    assert parse_text("`orgin` = 1 AND price < 5", SCHEMA) == parse_text("orgin = 1 AND price < 5")


@pytest.mark.parametrize("declared", ["price", "dep_delay", "order.customerName", "temperature", "größe"])
def test_each_slip_of_one_letter_is_refused(declared: str) -> None:
    schema = Schema((Attribute(declared, "string"),))
    for at in range(1, len(declared) - 1):
        start, letter, rest = declared[:at], declared[at], declared[at + 1 :]
        if start[-1].isalpha() and (letter + rest[0]).islower() and (letter + rest[0]).isalpha():
            for slip in ("", letter * 2, "x", None):
                name = start + (rest[0] + letter + rest[1:] if slip is None else slip + rest)
                if name != declared:
                    with pytest.raises(TextSyntaxError, match=f"Did you mean '{declared}'"):
                        parse_text(f"{name} = 1", schema)


@pytest.mark.parametrize("name", ["Price", "rpice", "depDelay", "depdelay", "tempratur"])
def test_other_slips_are_refused(name: str) -> None:
    schema = Schema(tuple(Attribute(each, "float") for each in ("price", "dep_delay", "temperature")))
    with pytest.raises(TextSyntaxError, match="misspelt"):
        parse_text(f"{name} = 1", schema)


def test_a_name_that_only_resembles_a_declared_one_is_accepted() -> None:
    names = """price service device place prime_rate min_price max_price price_eur price_usd price2 price.x
    rate dep_delay arr_delay src_ip dst_ip src_id line1 line2 latitude altitude longitude user.name user.age
    date cpc cpm status state country amount account pos_x pos_y created_at updated_at created_by type time"""
    for name, declared in itertools.permutations(names.split(), 2):
        schema = Schema((Attribute(declared, "string"),))
        assert parse_text(f'{name} = "web"', schema) == parse_text(f'{name} = "web"')


def test_closed_schema_refuses_unknown_names() -> None:
    closed = Schema(SCHEMA.attributes, closed=True)
    for text in ("price < 5", "`orgin` = 1", "origin = JFK"):
        with pytest.raises(TextSyntaxError, match="closed"):
            parse_text(text, closed)


# -- limits


def test_limits_are_enforced() -> None:
    deep = "NOT " * 128 + "a = 1"
    check_tree(parse_text(deep))
    nested = "a = 1"
    for level in range(127):
        nested = f"b = 2 {'AND' if level % 2 else 'OR'} ({nested})"
    check_tree(parse_text(f"a = 1 AND ({nested})"))
    for text in (f"NOT {deep}", "(" * 100_000 + "a = 1", f"NOT NOT ({nested})", "AND (" * 500 + "a = 1"):
        with pytest.raises(LimitError):
            parse_text(text)
    with pytest.raises(LimitError):
        parse_text("a = 1 OR b = 2", limits=Limits(nodes_per_subscription_max=2))
    with pytest.raises(LimitError):
        parse_text("a = 'éé'", limits=Limits(string_size_bytes_max=3))
    assert DEFAULT_LIMITS.nesting_depth_max == 128


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("a => 1", "Write >=."),
        ("a =< 1", "Write <=."),
        ('a STARTSWITH "x"', "Write PREFIX."),
        ('a endswith "x"', "Write SUFFIX."),
        ("a roughly 1", "Operators: = != < <="),
        ('a PREFX "1"', "Did you mean PREFIX? Operators"),
        ("a 1", "docs/guides/rules.md"),
        ("a IN (LAX)", 'in quotes: "LAX"'),
    ],
)
def test_syntax_of_other_languages_gets_a_hint(text: str, advice: str) -> None:
    with pytest.raises(TextSyntaxError) as refused:
        parse_text(text)
    assert advice in str(refused.value.remedy)


def test_error_without_a_hint_has_an_excerpt_and_no_remedy() -> None:
    with pytest.raises(TextSyntaxError) as refused:
        parse_text("(a = 1")
    assert refused.value.remedy is None
    assert str(refused.value).splitlines()[1:] == ["  (a = 1", "        ^"]


def test_undeclared_name_on_the_right_suggests_quoting() -> None:
    closed = Schema((Attribute("origin", "string"),), closed=True)
    with pytest.raises(TextSyntaxError) as refused:
        parse_text("origin = JFK", closed)
    assert 'for a string write "JFK"' in str(refused.value.remedy)
    with pytest.raises(TextSyntaxError) as refused:
        parse_text("JFK = origin", closed)
    assert "for a string" not in str(refused.value.remedy)


def test_no_word_is_reserved_beyond_the_released_ones():
    """A further one would refuse the stored rules that have it as a name."""
    tests = "BETWEEN CONTAINS EXISTS IN IN_NETWORK LIKE MATCHES PREFIX SUFFIX UNDER"
    assert {*tests.split(), "AND", "OR", "NOT", "TRUE", "FALSE", "INF", "NULL", "NAN"} == RESERVED
