"""A new rule that cannot mean what was typed is refused, unless it is confirmed; a stored one stays valid."""

import contextlib
import random
import re
import time
from datetime import time as time_of_day
from datetime import timedelta

import pytest

from pubsub_cluster import Attribute, Engine, ExpressionError, Schema, WindowError, attr, search
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.mistakes import is_mistake
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from pubsub_cluster.language.syntax.written import confirm, needs_no_confirming
from tests.support.manual import section
from tests.support.stored_mistakes import accepting_mistakes

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

GUIDE = section("guides/rule-sets", "Mistakes and warnings")
SCHEMA = Schema((Attribute("seen", "timestamp"), Attribute("label", "string")))
# The kind of mistake, what was typed, what was meant, and the spelling that confirms the literal meaning.
MISTAKES = [
    ("sql_wildcard", "wind LIKE 'N_'", "wind LIKE 'N?'", "wind LIKE STRING 'N_'"),
    ("sql_wildcard", "t LIKE 'Sm_th'", "t LIKE 'Sm?th'", "t LIKE STRING 'Sm_th'"),
    ("sql_wildcard", "title LIKE '%bike%'", "title LIKE '*bike*'", "title LIKE STRING '%bike%'"),
    ("interval_as_list", "rooms IN [1, 3]", "rooms IN (1, 3)", "rooms BETWEEN 1 AND 3"),
    ("bare_word", "city = Berlin", "city = 'Berlin'", "city = `Berlin`"),
    ("stray_word", "city = 'Rome' OR Paris", "city IN ('Rome', 'Paris')", "city = 'Rome' OR Paris = TRUE"),
    ("repeated_scope", "ANY items (items.qty > 5)", "ANY items (qty > 5)", "ANY items (`items.qty` > 5)"),
    ("odd_name", "price:>100", "price > 100", "`price:` > 100"),
    ("field_value", "status:active", "status = 'active'", "status:active = TRUE"),
    ("path_escape", r"path = 'C:\temp'", r"path = r'C:\temp'", r"path = STRING 'C:\temp'"),
    (
        "pattern_path",
        r"path LIKE r'C:\Users\*'",
        r"path LIKE r'C:\\Users\\*'",
        r"path LIKE STRING r'C:\Users\*'",
    ),
    (
        "open_repeat",
        "log MATCHES 'disk.{,20}full'",
        "log MATCHES 'disk.{0,20}full'",
        "log MATCHES STRING 'disk.{,20}full'",
    ),
    ("network_as_string", "ip = '10.0.0.0/8'", "ip IN_NETWORK '10.0.0.0/8'", "ip = STRING '10.0.0.0/8'"),
    ("text_order", "size > '500MB'", "size_mb > 500", "size > STRING '500MB'"),
    ("not_a_time", "day = DATE '5.3.2026'", "day = DATE '2026-03-05'", "day = STRING '5.3.2026'"),
    ("thousands_in_list", "price IN (1,500, 2,000)", "price IN (1500, 2000)", "price IN (1, 500, 2, 0)"),
    ("leading_zero", "zip = 01067", "zip = '01067'", "zip = 1067"),
]
REMEDIES = {
    "t LIKE 'shop.%'": 'LIKE "shop.*"',
    "t NOT LIKE '%a'": 'LIKE "*a"',
    "t in ['Amster]dam', 'Paris']": "IN (a, b)",
    "t != None": "IS NULL",
    "t = $200": "leave out the $",
    "t = budget-10": "spaces around the -",
    "t = 'b' || Paris": 'IN (..., "Paris")',
    "NOT code:404": "code = 404",
    r"t LIKE r'C:\Users\*\app.exe'": r"r'C:\\Users\\*\\app.exe'",
    r"t LIKE 'C:\\Users\\*'": r"r'C:\\Users\\*'",
    r"t LIKE r'\\host\share*'": r"r'\\\\host\\share*'",
    r"t MATCHES 'C:\\Windows\\System32'": r"r'C:\\Windows\\System32'",
    r"t MATCHES 'C:\temp\.*\.exe'": r"r'C:\\temp\\.*\.exe'",
    "t MATCHES 'disk.{,20}full'": "{0,20}",
    "ip NOT IN ('::1', 'fe80::/10')": 'IN_NETWORK "fe80::/10"',
    "t BETWEEN STRING '1 kg' AND '9 kg'": 'STRING "9 kg"',
    "t < TIMESTAMP 'junk'": "2026-01-31",
    "t IN (date'2026-03-05', date'2026-02-30')": "2026-01-31",
    "t > 'PT3600S'": "seconds",
    "t IN (1,500, 2,500)": "IN (1500, 2500)",
    "t NOT IN (10,000)": "IN (10000)",
    "t IN (10115, 01067)": '"01067"',
    "t != 007": "write 7",
}
SOUND = [
    "t LIKE 'order_created'", "t LIKE '*100%'", r"t LIKE r'100\%'", "t = '5%'", "t = label", "t > u",
    "t IN [1, 3)", "t = 'b IN [1, 3]'", "cancelled OR diverted", "t = 'b' OR MultiAZ", "`a:` = 1",
    "aws:secure = TRUE", "`aws:secure`", "dc:title = 'a'", r"t LIKE r'C:\\Users\\*'", r"t LIKE r'5\**'",
    r"t MATCHES r'C:\\Windows\\\w+'", r"t MATCHES 'Q:\swhat'", r"t MATCHES 'a\{,2}[{,2}]'", r"t = 'one\ntwo'",
    r"t CONTAINS 'see also\nexample.com'", "source = '0.0.0.0/0'", "cidr IN ('10.0.0.0/8', 'a')",
    "t CONTAINS '10.0.0.0/8'", "t PREFIX '10'", "t > '2026-01-31'", "t >= '20260131'", "t < '2026-01'",
    "t < '2026-03-05 12:00:00'", "zip BETWEEN '10000' AND '19999'", "t IN (200,201, 404,500)", "t = 0.001",
    "t IN (22, 80,443)", "t IN (80,443, 8080)", "t IN (1,500)", "t IN (100,200,300)", "t IN ('1,000', '007')",
    "t = 09", "t >= 0900", "t = 'x = 007'", "t IN (1.005, 1e-005)", "ANY c (ANY c (t = 1))", "string = 'a'",
    r"t MATCHES STRING '\d{,2}'", "src_ip = dst_ip", "day = '1/2'", "t < '9'", r"t CONTAINS 'Q:\tAnswer'",
]  # fmt: skip
AROUND = ["{}", "a = 1 AND {}", "{} OR a = 1", "ALL x ({})"]


def test_the_guide_shows_tested_mistakes():
    table = re.findall(r"(?m)^\| `+ ?(.+?) ?`+ \| `(.+?)` \| `(?:` )?(.+?)(?: `)?` \|$", GUIDE)
    assert table and set(table) <= {one[1:] for one in MISTAKES}


def mistake_of(call, *arguments, **options):
    with pytest.raises((ExpressionError, WindowError)) as refused:
        call(*arguments, **options)
    return refused.value.fields["mistake"]


def form_of(written):
    return normalise(expression_from_any(written))


@pytest.mark.parametrize(("kind", "typed", "meant", "literal"), MISTAKES, ids=[one[0] for one in MISTAKES])
def test_a_mistake_is_refused_and_both_other_spellings_are_accepted(kind, typed, meant, literal):
    engine = Engine()
    engine.subscribe(meant, id="a")
    engine.subscribe(literal, clear_when=literal)
    assert form_of(literal) == form_of(typed)
    for _ in range(2):  # the second time, the caches know it
        assert mistake_of(engine.subscribe, typed) == mistake_of(engine.update, "a", typed) == kind
        assert mistake_of(engine.subscribe, "a = 1", clear_when=typed) == kind
        assert mistake_of(engine.update, "a", clear_when=typed) == kind
        assert mistake_of(engine.preview, typed, [{"a": 1}]) == kind
    results = engine.subscribe_many(
        [{"id": str(n), "expr": one} for n, one in enumerate([meant, typed] * 2)], strict=False
    )
    assert [isinstance(one, ExpressionError) for one in results] == [False, True] * 2
    assert len(engine) == 4 and engine.describe("a", expression=True)["expr"] == meant


@pytest.mark.parametrize(
    "typed", [*(one[1] for one in MISTAKES), *REMEDIES, "$.a > 1", "ANY x (x.a + 1 > 2)"]
)
def test_what_the_writers_make_of_a_mistake_is_accepted(typed):
    tree, engine = parse_text(typed), Engine()
    for written in (format_text(tree), confirm(expression_to_json(tree)), tree):
        assert form_of(engine.describe(engine.subscribe(written).id, expression=True)["expr"]) == normalise(
            tree
        )


@pytest.mark.parametrize("around", AROUND)
def test_the_error_names_the_spelling_that_works(around):
    engine = Engine()
    for typed, spelling in REMEDIES.items():
        for error in engine.subscribe_many([{"expr": around.format(typed)}] * 3, strict=False):
            assert spelling in getattr(error, "remedy", ""), typed


def test_the_quick_test_passes_no_mistake():
    rng = random.Random(1)
    names = ["t", "seen", "a.b", "a:", "$.a", "Paris", "ip"]
    operators = ["=", "!=", ">", "<=", "IN ({}, {})", "IN ({},{})", "BETWEEN {} AND {}", "CONTAINS", "LIKE"]
    values = [
        "1",
        "007",
        "000",
        "99999999",
        "1800000000",
        "TRUE",
        "u",
        "'x y'",
        "'10'",
        "'%a'",
        "'1.0.0.0/8'",
    ]
    drawn = [
        f"{rng.choice(names)} {(one if '{' in one else one + ' {}').format(*rng.choices(values, k=2))}"
        for one in operators * 120
    ]
    typed = [*(one[1] for one in MISTAKES), *REMEDIES, *drawn]
    passed_count = 0
    for text in [*typed, *(f"a = 'b' OR {one}" for one in typed)]:
        with contextlib.suppress(CallerError):
            for written in text, expression_to_json(parse_text(text)):
                if needs_no_confirming(written, tags_times=True):
                    passed_count += 1
                    try:
                        lint(written, SCHEMA)
                    except CallerError as error:
                        assert not is_mistake(error), written
    assert passed_count > 300


@pytest.mark.parametrize("around", AROUND)
def test_ordinary_rules_are_accepted(around):
    engine = Engine(Schema((Attribute("label", "string"), Attribute("x.label", "string"))))
    engine.subscribe_many([{"expr": around.format(one)} for one in SOUND])
    assert len(engine) == len(SOUND)


@pytest.mark.parametrize(
    ("kind", "condition"),
    [
        ("sql_wildcard", attr("t").like("%bike%")),
        ("text_order", (attr("a") == 1) & (attr("price") > "$100")),
        ("duration_order", attr("wait") > timedelta(hours=1)),
        ("duration_order", attr("label").between(timedelta(0), timedelta(days=2, seconds=0.5))),
        ("network_as_string", attr("hops")[0]["ip"] == "10.0.0.0/8"),
        ("path_escape", attr("path") == "C:\temp"),
        ("network_as_string", ~attr("ip").is_in(["10.0.0.0/8", "::1"])),
        ("repeated_scope", attr("items").any(attr("items.qty") > 5)),
        ("odd_name", attr("$.price") > 100),
        ("timestamp_unit", attr("seen") > 1767225600),
    ],
)
def test_the_python_and_json_forms_are_refused_too(kind, condition):
    engine, written = Engine(SCHEMA), expression_to_json(condition.expression)
    assert mistake_of(engine.subscribe, condition) == mistake_of(engine.subscribe, written) == kind
    engine.subscribe(confirm(written, tags_times=True))
    assert form_of(written) == normalise(condition.expression)


def test_a_time_in_1970_is_confirmed_as_text():
    engine = Engine(SCHEMA)
    for operator in (">", ">=", "<", "="):
        assert mistake_of(engine.subscribe, f"seen {operator} 1767225600") == "timestamp_unit"
    engine.subscribe("seen > '1970-01-01T00:29:27.2256Z' AND label > '100'", id="a")
    times = "1970-01-01T00:29:27Z", "1970-01-01T00:29:28Z"
    assert [engine.match({"seen": one, "label": "2"}) for one in times] == [[], ["a"]]


def test_a_dialect_is_not_refused_but_a_native_part_beside_it_is():
    sql = {"dialect": "sql", "filter": "price > '100' AND city = Berlin AND zip = 01067"}
    pattern = {"dialect": "eventbridge", "filter": {"ip": ["10.0.0.0/8"], "$.a": [1]}}
    assert [one.code for one in lint(sql)] == ["bare_word"] and not lint(pattern)
    assert mistake_of(lint, {"and": [sql, {"attr": "t", "op": "like", "value": "a%"}]}) == "sql_wildcard"


def test_warnings_hide_no_mistake():
    assert (
        mistake_of(lint, " AND ".join(f"(a = 'b' OR c{n})" for n in range(6)) + " AND c > '1 m'")
        == "text_order"
    )


@pytest.mark.parametrize(
    ("typed", "literal", "matches"),
    [
        ({"valid_until": int(time.time()) + 3600}, {"valid_until": 0}, False),
        ({"valid_from": 1893456000_000}, {}, True),
        ({"valid_from": 1893456000 * 10**9}, {"enabled": False}, False),
    ],
    ids=["seconds", "milliseconds", "nanoseconds"],
)
def test_a_window_in_the_wrong_unit_is_refused(typed, literal, matches):
    engine = Engine()
    engine.subscribe("a = 1", id="a", **literal)
    assert bool(engine.match({"a": 1})) == matches
    with pytest.raises(WindowError, match="microseconds"):
        engine.subscribe("a = 1", **typed)
    assert mistake_of(engine.update, "a", **typed) == "validity_unit"
    assert Engine(injected_clock=True).subscribe("a = 1", **typed).id


def test_a_stored_mistake_loads_and_can_be_edited_but_not_copied(tmp_path):
    old = {"expr": "city = Berlin", "clear_when": "price > '$100'", "valid_from": 1767225600}
    with accepting_mistakes():
        before = Engine()
        before.subscribe_many([{"id": "a", **old}])
        before.save(tmp_path / "rules")
    engine = Engine.load(tmp_path / "rules")
    engine.update("a", enabled=False, metadata={"n": 1})
    engine.update("a", enabled=True, valid_until="2100-01-01")
    engine.subscribe_many([{"id": "a", **old}], replace=True)
    assert engine.match({"city": "x", "Berlin": "x"}) == ["a"]
    assert mistake_of(engine.update, "a", "city = Paris") == "bare_word"
    assert mistake_of(engine.update, "a", clear_when="price > '$200'") == "text_order"
    assert mistake_of(engine.update, "a", valid_from=1767225601) == "validity_unit"
    assert mistake_of(engine.subscribe, "a = 1", clear_when=old["clear_when"]) == "text_order"
    assert mistake_of(engine.subscribe, old["expr"]) == "bare_word"


def test_the_error_for_a_path_in_like_advises_a_pattern_that_matches():
    engine = Engine()
    with pytest.raises(ExpressionError) as refused:
        engine.subscribe(r"t LIKE 'C:\Users\*'")
    engine.subscribe("t LIKE " + re.search("r'[^']+'", refused.value.remedy)[0])
    assert engine.match({"t": r"C:\Users\ann"})


def test_a_confirmed_string_may_also_stand_where_it_is_no_mistake():
    engine, text = Engine(), "price > STRING '$100' AND code = '$100'"
    as_json = [
        {"attr": "price", "op": ">", "value": {"$str": "$100"}},
        {"attr": "code", "op": "=", "value": "$100"},
    ]
    engine.subscribe(text, id="text")
    engine.subscribe({"and": as_json}, id="json")
    assert engine.match({"price": "$9", "code": "$100"}) == ["text", "json"]


@pytest.mark.parametrize(
    "text",
    [
        *(
            "$5",
            "1,000",
            "9,99 ",
            "500MB",
            "warning",
            "2.9.0",
            "now-15m",
            "-24h",
            "9:00",
            "25:00",
            "2026-3-5",
        ),
        *("March 5, 2026", "15.04.2026 10:00", "2026-02-30", "2026-13", "2026-01-31 09:30 CET", "A1"),
    ],
)
def test_an_order_on_other_text_needs_confirming_or_declaring(text):
    for around in AROUND:
        for test in "t < {}", "t >= {}", "t BETWEEN {} AND 'z'", "t NOT BETWEEN '' AND {}":
            rule = around.format(test)
            assert mistake_of(lint, rule.format(f"'{text}'")) == "text_order"
            assert not lint(rule.format(f"STRING '{text}'"))
    assert not lint(f"label < '{text}' OR t = '{text}' OR t PREFIX '{text}'", SCHEMA)
    assert not lint({"dialect": "sql", "filter": f"t < '{text}'"})


@pytest.mark.parametrize(
    "constant",
    [
        *(
            "2026-03-05",
            "2026-03-05 09:30+01:00",
            "2026-03",
            "2026-W09",
            "09:00",
            "23:59:59",
            "24:00",
            "2020",
        ),
        *("-1.5", "01067", "m", "Mc", "é", "", time_of_day(9, 30, 0, 500)),
    ],
)
def test_these_constants_may_be_ordered_and_print_as_they_are(constant):
    engine, condition = Engine(), attr("t") >= constant
    printed = repr(condition).removeprefix("<Condition ").removesuffix(">")
    assert "STRING" not in printed
    assert not engine.subscribe(condition).warnings and not engine.subscribe(printed).warnings


@pytest.mark.parametrize("around", [*AROUND, "ANY x (a = 1 AND {})"])
def test_a_typed_constant_must_be_a_date_or_time(around):
    engine = Engine()
    for typed in (
        "DATE 'March 5, 2026'",
        'timestamp "junk"',
        "DATE '2026'",
        "TIMESTAMP '2026-3-5'",
        "DATE '1772708400'",
    ):
        for error in engine.subscribe_many([{"expr": around.format(f"t = {typed}")}] * 5, strict=False):
            assert error.fields["mistake"] == "not_a_time"
    for sound in "t < DATE '2026-03-05'", "t = TIMESTAMP '2026-03-05'", "t IN ('update', 'DATE \"x\"')":
        engine.subscribe(around.format(sound))


def test_a_list_with_separators_of_thousands_needs_no_spaces_to_be_refused():
    assert mistake_of(lint, "price IN (1,500,2,000)") == "thousands_in_list"


def test_a_built_condition_is_confirmed_by_its_expression():
    engine, condition = Engine(), search("bike") & (attr("seller") >= "Miller")
    with pytest.raises(ExpressionError, match=r"pass its `\.expression`"):
        engine.subscribe(condition)
    engine.subscribe(condition.expression, id="it")
    assert engine.match({"title": "bike", "seller": "Smith"}) == ["it"]


@pytest.mark.parametrize("around", AROUND)
@pytest.mark.parametrize(
    "rule",
    [
        *("qty_ordered != qty_shipped", "price != price_old", "card.country != ip.country_code"),
        *("user.id = ownerId", "ip.a != ip.b", "arr_delay > dep_delay", "stock < minimum"),
        *(f"{name} = '10.0.0.0/16'" for name in ("destination", "ip_range", "CidrIp", "address.subnet")),
        "tag IN ('vpn', '10.0.0.0/8')",
    ],
)
def test_related_names_and_networks_as_values_get_no_finding(around, rule):
    assert not lint(around.format(rule))


@pytest.mark.parametrize("name", ["client_ip", "source.ip", "srcaddr", "sourceIPAddress", "ipv4"])
def test_a_network_is_refused_for_an_address(name):
    assert mistake_of(lint, f"{name} = '10.0.0.0/8'") == "network_as_string"
