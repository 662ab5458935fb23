"""Log files as events: prefiltering, projection, line numbers, refusals and caching."""

import json
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.file_matching import projection as projection_module
from pubsub_cluster.file_matching.detector import Answer, Detector
from pubsub_cluster.file_matching.event_form import Event, EventForm
from pubsub_cluster.file_matching.projection import Projection
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import Atom, Expression, Operator
from pubsub_cluster.language.reference.naive import NaiveMatcher, Test, compile_expression
from pubsub_cluster.language.strings.line_literals import LITERALS_MAX, compile_line_filter
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.values import fold
from pubsub_cluster.readers import BadLine, Block, parse_line
from pubsub_cluster.sigma_rules.events import Normaliser, normalise
from tests.support.vectors import load_vectors


@pytest.mark.parametrize("line", [b"{", b"[1]", b"17", b'{"a": nan}', b'{"a": 1e400}', b'{"a": "\xff"}'])
def test_invalid_line_gets_a_reason(line: bytes) -> None:
    with pytest.raises(EventError, match="the line is"):
        parse_line(line)


# -- the prefilter ------------------------------------------------------------------------------------------


def prefilter(*literals: str, operator: Operator = Operator.CONTAINS) -> Any:
    return compile_line_filter(Atom(None, operator, literal, ignore_case=True) for literal in literals)


@pytest.mark.long
def test_prefilter_folds_case_like_predicates() -> None:
    same = {chr(point) for point in range(128, 0x110000) if not 0xD800 <= point < 0xE000}
    folding = {char: fold(char) for char in same if fold(char).isascii()}
    assert folding  # the Kelvin sign and the long s
    for char, letter in folding.items():
        test = prefilter(f"ab{letter}")
        assert test(json.dumps({"x": f"AB{char}"}).encode())
        assert test(json.dumps({"x": f"AB{char}"}, ensure_ascii=False).encode())


@pytest.mark.parametrize("literal", ["1.5", "-3", "1e5", '"\\', ""])
def test_unselective_prefilter_is_not_built(literal: str) -> None:
    assert prefilter(literal) is None
    assert compile_line_filter([Atom(None, Operator.MATCHES, "abc")]) is None


def test_prefilter_is_not_built_for_very_many_literals() -> None:
    assert prefilter(*(f"word{number}x" for number in range(LITERALS_MAX + 1))) is None


@pytest.mark.long
@given(
    st.text(max_size=6), st.text(max_size=20), st.text(max_size=6), st.booleans(), st.sampled_from(["", "*"])
)
def test_prefilter_passes_every_line_with_a_literal(
    literal: str, before: str, after: str, as_ascii: bool, star: str
) -> None:
    test = prefilter(literal + star, operator=Operator.LIKE if star else Operator.CONTAINS)
    text = before + literal.swapcase() + after
    if test is not None and fold(literal) in fold(text):
        try:
            line = json.dumps({"x": text}, ensure_ascii=as_ascii).encode()
        except UnicodeEncodeError:
            return
        assert test(line)


# -- projections and the detector ---------------------------------------------------------------------------


def _decoded(event: Event | bytes) -> Any:
    return parse_line(event) if isinstance(event, bytes) else event


class NaiveRules:
    """The naive matcher as the detector's engine; counts its calls."""

    def __init__(self, expressions: Sequence[Expression]) -> None:
        self._naive = NaiveMatcher()
        for position, expression in enumerate(expressions):
            self._naive.subscribe(str(position), expression)
        self.asked: list[Event] = []

    def __call__(self, events: list[Event]) -> Answer:
        self.asked += events
        matches: list[list[int]] = []
        refused = {}
        for i, event in enumerate(events):
            try:
                matches.append([int(name) for name in self._naive.match(_decoded(event))])
            except EventError as error:
                refused[i] = error
                matches.append([])
        return Answer(matches, refused)


def run(
    expressions: list[Expression], lines: list[bytes], form: EventForm | None = None, per_block: int = 3
) -> tuple[list[tuple[int, tuple[int, ...]]], list[BadLine], NaiveRules, Detector]:
    bad: list[BadLine] = []
    naive = NaiveRules(expressions)
    detector = Detector(expressions, naive, bad.append, form or EventForm(Normaliser()))
    found: list[tuple[int, tuple[int, ...]]] = []
    for first in range(0, len(lines), per_block):
        some = lines[first : first + per_block]
        block = Block("f", range(first + 1, first + 1 + len(some)), some)
        found += [(each.line, tuple(each.rules)) for each in detector.matches_of(block)]
    return found, bad, naive, detector


RULES = [
    parse_text(text)
    for text in (
        'channel = "s" AND id = "1" AND image SUFFIX "x.exe"',
        'channel = "s" AND id IN ("1", "2") AND NOT user = "me"',
        'channel = "p" AND (ANY ATTRIBUTE CONTAINS "Needle" IGNORE CASE OR n MATCHES "^[6-9]")',
        'channel = "s" AND id = "3" AND a.b = "1"',
        'channel IN ("s", "p") AND id = "4"',
    )
]


def lines_of(*events: Any) -> list[bytes]:
    return [json.dumps(event).encode() for event in events]


def test_gates_are_found_and_projections_omit_unread_fields() -> None:
    projection = Projection(RULES, EventForm(Normaliser()).values, {})
    assert projection.gate_attributes == ("channel", "id")
    kind = projection.class_of(("s", 1))
    assert (kind.candidates, kind.fields) == ((0, 1), ("channel", "id", "image", "user"))
    assert projection.class_of(("s", 9)).candidates == ()
    assert projection.class_of(("s", True)).candidates == ()
    assert projection.class_of((["s", "p"], 4)).candidates == (2, 4)
    lines = [b'{"x": "needle"}', b'{"x": "a NEEDLE"}', '{"x": "\u00e9"}'.encode()]
    assert kind.anywhere.passing(lines) == [False] * 3
    assert projection.class_of(("p", 0)).anywhere.passing(lines) == [True, True, False]


def test_each_projection_is_matched_once() -> None:
    events = [
        {"channel": "s", "id": 1, "image": "x.exe", "time": 1},
        {"channel": "s", "id": 1, "image": "x.exe", "time": 2, "user": None},
        {"channel": "s", "id": 9, "image": "x.exe"},
        {"channel": "s", "id": 1, "image": "x.exe", "time": 3, "user": "me"},
        {"channel": "p", "text": "none", "time": 4},
        {"channel": "p", "text": "none", "time": 5},
        {"channel": "p", "text": "a needle", "time": 6},
        {"channel": "s", "id": 3, "a": {"b": 1}},
    ]
    found, bad, naive, detector = run(RULES, lines_of(*events))
    assert found == [(1, (0, 1)), (2, (0, 1)), (4, (0,)), (7, (2,)), (8, (3,))]
    assert not bad
    assert [sorted(event) for event in naive.asked] == [
        ["channel", "id", "image"],
        ["channel", "id", "image", "user"],
        ["channel"],
        ["channel", "text", "time"],
        ["a.b", "channel", "id"],
    ]
    assert detector.tally.event_count == 8


def test_bad_lines_are_reported_and_do_not_affect_others() -> None:
    long = b'{"channel": "p", "n": "%b"}' % (b"x" * (2**20 + 1))
    lines = [b"{", b"", b" \r", *lines_of({"channel": "p", "n": 6}), long, b'{"a": {"b": 2]}', long]
    found, bad, _, detector = run(RULES, lines)
    assert found == [(4, (2,))]
    assert [each.line for each in bad] == [1, 5, 6, 7]
    assert "too long" in bad[1].error.condition
    tally = detector.tally
    assert (tally.event_count, tally.blank_count, tally.bad_count) == (1, 2, 4)


def test_integers_beyond_64_bits_are_distinguished() -> None:
    """Also in the attributes of gates."""
    rules = [parse_text(f'id = "{number}" AND n = "{number}"') for number in (2**65, 2**65 + 1, 2**65 + 2)]
    events = [{"id": n, "n": m} for n in (2**65, 2**65 + 1, 2**65 + 2) for m in (n, n, 2**65 + 3)]
    found, _, _, _ = run(rules, lines_of(*events), EventForm(Normaliser()))
    assert found == [(1, (0,)), (2, (0,)), (4, (1,)), (5, (1,)), (7, (2,)), (8, (2,))]


def test_only_objects_with_read_fields_are_visited() -> None:
    projection = Projection(
        [parse_text("a.b.c = 1"), parse_text('d = "x"')], EventForm().values, {"d": ("e.f",)}
    )
    assert projection.roots == {"a", "a.b", "e"}
    nested = [
        {"a": {"b": {"c": 1}}},
        {"a": [{"b.c": 1}]},
        {"d": {"x": 1}, "a.b": {"c": 1}},
        {"d": ["x", [1]]},
    ]
    rules = [parse_text('a.b.c = "1"'), parse_text('d = "x"')]
    assert run(rules, lines_of(*nested))[0] == [(1, (0,)), (2, (0,)), (3, (0,)), (4, (1,))]


def test_batch_over_a_limit_is_split() -> None:
    bad: list[BadLine] = []
    naive = NaiveRules(RULES)

    def narrow(events: list[Event]) -> Answer:
        size = sum(int(event["n"]) for event in events)
        check_limit("batch_size_bytes_max", size, 10, "size of a batch", "Split the batch.")
        return naive(events)

    detector = Detector(RULES, narrow, bad.append, EventForm(Normaliser()))
    lines = lines_of(*({"channel": "p", "n": n} for n in (6, 1, 12, 7, 5, 8, 11)))
    assert [tuple(each) for each in detector.matches_of(Block("f", range(1, 8), lines))] == [
        (line, (2,)) for line in (1, 4, 6)
    ]
    assert [each.line for each in bad] == [3, 7]
    assert detector.tally.event_count == 5


@pytest.fixture
def gate_tests(monkeypatch: pytest.MonkeyPatch) -> list[Expression]:
    """Every gate that is tested, once for each time."""
    tested: list[Expression] = []

    def counting(gate: Expression) -> Test:
        test = compile_expression(gate)

        def counted(values: Any) -> bool:
            tested.append(gate)
            return test(values)

        return counted

    monkeypatch.setattr(projection_module, "compile_expression", counting)
    monkeypatch.setattr(projection_module, "WORK_FREE", 2_000)
    return tested


def shop(condition: str) -> tuple[list[Expression], list[Event]]:
    """Return rules and events with three cities and many prices."""
    rng = Random(1)
    rules = [parse_text(f'city = "c{n % 3}" AND {condition.format(n)}') for n in range(100)]
    events = [
        {"city": f"c{rng.randrange(3)}", "price": str(rng.randrange(400)), "note": f"w{rng.randrange(400)}x"}
        for _ in range(600)
    ]
    return rules, events


def naive_matches(rules: list[Expression], events: list[Event]) -> list[tuple[int, tuple[int, ...]]]:
    found = enumerate(NaiveRules(rules)(events).matches, start=1)
    return [(line, tuple(sorted(positions))) for line, positions in found if positions]


def test_subscriptions_get_the_raw_lines_and_no_gate_is_tested(gate_tests: list[Expression]) -> None:
    rules, events = shop('price = "{}"')
    found, _, naive, _ = run(rules, lines_of(*events), EventForm(), per_block=200)
    assert found == naive_matches(rules, events) != []
    assert (naive.asked, gate_tests) == (lines_of(*events), [])


@pytest.mark.long
@pytest.mark.parametrize("per_block", [7, 200])
@pytest.mark.parametrize(
    "condition",
    [
        'price = "{}"',
        'price IN ("{0}", "1{0}") AND note > STRING "w2"',
        'price = "{0}" AND ANY ATTRIBUTE CONTAINS "w1"',
    ],
)
def test_a_gate_attribute_with_many_values_is_given_up(
    gate_tests: list[Expression], condition: str, per_block: int
) -> None:
    rules, events = shop(condition)
    found, _, _, detector = run(rules, lines_of(*events), per_block=per_block)
    assert found == naive_matches(rules, events) != []
    assert len(gate_tests) < 5 * len(events)
    assert detector._projection.gate_attributes == ("city",)


def test_gate_attributes_that_many_events_share_are_kept(gate_tests: list[Expression]) -> None:
    rules, events = shop('price = "{}"')
    _, _, _, detector = run(rules, lines_of(*events[:5] * 100), per_block=50)
    assert len(gate_tests) == 5 * len(rules)
    assert detector._projection.gate_attributes == ("city", "price")


def test_classes_with_many_candidates_use_up_the_budget(gate_tests: list[Expression]) -> None:
    """Few gates, but every class reads the 300 rules that have none."""
    rules = [parse_text(f'note PREFIX "w{n}x"') for n in range(300)]
    rules += [parse_text(f'price = "7" AND note SUFFIX "{n}x"') for n in range(40)]
    events = shop('price = "{}"')[1][:200]
    found, _, _, detector = run(rules, lines_of(*events), per_block=20)
    assert found == naive_matches(rules, events)
    assert len(gate_tests) < 20
    assert detector._projection.gate_attributes == ()


def test_projection_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pubsub_cluster.file_matching.detector.REMEMBERED_MAX", 2)
    events = [{"channel": "p", "n": n} for n in (1, 2, 3, 4, 5, 6, 1, 6)]
    found, _, naive, detector = run(RULES, lines_of(*events), per_block=1)
    assert [line for line, _ in found] == [6, 8]
    assert len(naive.asked) == 7
    assert len(detector._newer) + len(detector._older) <= 4


@pytest.mark.parametrize("normaliser", [None, Normaliser()])
def test_fields_are_renamed_unless_the_new_name_exists(normaliser: Normaliser | None) -> None:
    form = EventForm(normaliser, {"Event.Channel": "channel", "Event.Id": "id"})
    inner = {"Channel": "p", "Id": "4"}
    events = [{"Event": inner}, {"Event": inner, "channel": "x"}]
    assert run(RULES, lines_of(*events), form)[0] == [(1, (4,))]


def test_sigma_events_are_normalised_after_projection() -> None:
    rules = [
        parse_text('Channel = "Security" IGNORE CASE AND EventID IN (4688, "4688") AND Image SUFFIX "a"'),
        parse_text('Channel = "System" AND EventID IN (1, "1") AND Provider_Name = "P" AND n = "7"'),
    ]
    events: list[dict[str, Any]] = [
        {"Channel": "security", "EventID": 4688, "NewProcessName": "aa"},
        {"Channel": "security", "EventID": "4688", "NewProcessName": "aa", "Image": "b"},
        {"Channel": "System", "EventID": 1, "SourceName": "P", "n": 7},
        {"Channel": "System", "EventID": 1, "SourceName": "P", "n": {"m": 1}},
    ]
    found, _, naive, _ = run(rules, lines_of(*events), EventForm(Normaliser()))
    assert found == [(1, (0,)), (3, (1,))]
    assert all("EventID" in event and type(event["EventID"]) is str for event in naive.asked)
    reference = NaiveRules(rules)
    assert reference([normalise(event) for event in events]).matches == [[0], [], [1], []]


SCALARS = st.sampled_from(
    [None, 1, 2, 1.0, True, "s", "p", "x.exe", "needle", "1", ["s", "p"], [1, None], []]
)
EVENTS = st.dictionaries(st.sampled_from(["channel", "id", "image", "user", "n", "a", "text"]), SCALARS)


@given(st.lists(EVENTS, max_size=12), st.integers(1, 5))
def test_projection_does_not_change_matches(events: list[Any], per_block: int) -> None:
    found, _, _, _ = run(RULES, lines_of(*events), per_block=per_block)
    whole = NaiveRules(RULES)([normalise(event) for event in events]).matches
    assert found == [(i, tuple(rules)) for i, rules in enumerate(whole, start=1) if rules]


def test_detector_passes_the_vectors() -> None:
    """On every vector without removals, the detector gives the expected matches."""
    checked = 0
    for vector in load_vectors():
        steps = vector["steps"]
        subscribed = [step for step in steps if step["op"] == "subscribe"]
        published = [step for step in steps if step["op"] == "publish" and "event" in step]
        plain = all(step["op"] in ("subscribe", "publish") and "valid_from" not in step for step in steps)
        if not plain or not published or any("expect" in step for step in subscribed):
            continue
        if any("$" in json.dumps(step.get("event")) or step["expect"] == "error" for step in published):
            continue
        if any(step["op"] == "subscribe" for step in steps[steps.index(published[0]) :]):
            continue
        rules = [expression_from_json(step["expr"]) for step in subscribed]
        found, bad, _, _ = run(rules, lines_of(*(step["event"] for step in published)), EventForm())
        by_line = dict(found)
        for line, step in enumerate(published, start=1):
            ids = sorted(subscribed[i]["id"] for i in by_line.get(line, ()))
            assert ids == step["expect"], vector["id"]
        assert not bad
        checked += 1
    assert checked > 20


ALIASED = st.dictionaries(
    st.sampled_from(["Channel", "EventID", "Message", "Data", "SourceName", "NewProcessName", "Image", "x"]),
    st.sampled_from([None, "Security", "a", 4688, "4688", 1.5, True, [], ["a", 2], {"y": 1}]),
)


@given(ALIASED)
def test_a_log_event_is_normalised_as_the_reference_does(event: dict[str, Any]) -> None:
    form = EventForm(Normaliser())
    flat = form.flat(json.dumps(event).encode())
    assert flat is not None
    assert flatten_event(form.seen(flat)) == flatten_event(normalise(flat))
    if not any(type(value) is dict for value in event.values()):
        assert flat == event
