"""Direct evaluation of delta rows: against the naive matcher, and its hand-over to bitmaps."""

import json
import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.calls.encoding import payload_of
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.values import fold
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.delta import direct as delta_direct
from pubsub_cluster.workers.delta import index as delta
from pubsub_cluster.workers.delta import keyed_parts, pairs
from pubsub_cluster.workers.events import names
from pubsub_cluster.workers.kernels.delta.direct import BUCKETS, GUARDED_ROWS_MIN
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.strings.automata import FOLDED_MAX
from tests.support.matching_cases import Case, rows_of_events
from tests.support.scale import scaled
from tests.support.strategies import cases

PROGRAMS = Limits(clauses_max=1)
ATOMS = [
    *(
        f"a {op} {value}"
        for op in ("=", "!=", "<", "<=", ">", ">=")
        for value in (1, -1.5, 1e19, '"ab"', '""')
    ),
    *(f'a {op} "ab"' for op in ("PREFIX", "SUFFIX", "CONTAINS")),
    *("a = TRUE", "a != TRUE", "a EXISTS", "a BETWEEN 1 AND 1.5", 'a IN (1, "é", FALSE)', "a NOT IN (0, 1)"),
    *('a NOT IN ("a", "ab")', 'a LIKE "*a?"', 'a MATCHES "b$"', 'ANY ATTRIBUTE CONTAINS "é"', "b = 1"),
]
VALUES = [None, True, False, 0, 1, 1.25, 1.75, -1.5, -1.75, 2**63 - 1, 1e19, 2e19, "", "a", "ab", "abc", "é"]


class Checked:
    """An engine whose every answer is compared with the naive matcher's."""

    def __init__(self, *rules: Any, schema: Any = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self.case = Case([], schema, limits)
        self.engine = MatchEngine(self.case.reader, schema, limits)
        self.generation = 0
        self.trees: list[Any] = []
        self.add(*rules)

    def add(self, *rules: Any) -> None:
        trees = [parse_text(rule) if isinstance(rule, str) else rule for rule in rules]
        self.trees += trees
        self.case.add(trees)

    def build(self) -> None:
        self.generation = 1
        self.engine.attach_layout(1, build_layout(self.case.reader, self.case.writer.counts(), 1, None, 1))

    @property
    def part_sizes(self) -> list[int]:
        return [len(part.rows) for part in self.engine._generations[self.generation].delta._parts]

    def match(self, *events: Any, counts: Any = None, version: int = 0, shards: int = 1) -> list[list[int]]:
        counts, payload = counts or self.case.writer.counts(), payload_of(list(events))
        batch = self.engine.read(payload.header, payload.buffers, counts)
        answers = [
            rows_of_events(self.engine.match_batch(batch, self.generation, counts, shard, shards, version))
            for shard in range(shards)
        ]
        found = [sorted(row for rows in parts for row in rows) for parts in zip(*answers, strict=True)]
        removed, schema = self.case.writer.columns.removed_version, self.case.schema
        live = [row for row in range(counts.rows) if not 0 < removed[row] <= version]
        for event, rows in zip(events, found, strict=True):
            values = flatten_event(event, schema, DEFAULT_LIMITS)
            assert rows == [row for row in live if holds(self.trees[row], values, schema)], event
        return found


@settings(max_examples=scaled(60))
@given(case=cases(), limits=st.sampled_from((DEFAULT_LIMITS, PROGRAMS)))
def test_direct_matcher_agrees_with_the_naive_matcher_under_any_schema(case: Any, limits: Limits) -> None:
    for expression in case.expressions:  # one by one, so that a rule that needs bitmaps hides no other
        Checked(expression, schema=case.schema, limits=limits).match(*case.events)


@pytest.mark.parametrize("limits", [DEFAULT_LIMITS, PROGRAMS], ids=["clauses", "programs"])
def test_operators_and_their_combinations_need_no_bitmaps(limits: Limits) -> None:
    rng = random.Random(1)
    literals = [*ATOMS, *(f"NOT ({atom})" for atom in ATOMS)]
    combined = ["({} OR {}) AND ({} OR {})".format(*rng.sample(literals, 4)) for _ in range(30)]
    checked = Checked(*literals, *combined, limits=limits)
    for value in [*VALUES, *(rng.sample(VALUES[-7:], 2) for _ in range(20))]:
        checked.match({"a": value, "b": rng.choice([1, "é"])})
    assert checked.part_sizes == []


@pytest.mark.parametrize("has_layout", [False, True])
def test_churn_across_all_delta_matchers_stays_correct(
    has_layout: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Small budgets move rows between the matchers; some batches are bound to an earlier moment."""
    monkeypatch.setattr(delta, "PART_MATCH_STEPS", 300)
    monkeypatch.setattr(delta, "PART_BUILD_STEPS", 1_000)
    rng, checked, moments, had_parts = random.Random(2), Checked("b = 1 AND a = 1"), [], set()
    if has_layout:
        checked.build()
    removed = checked.case.writer.columns.removed_version
    for version in range(1, 80):
        checked.add(rng.choice(ATOMS) + rng.choice(["", " AND b = 1", f" OR n{version} = 1"]))
        if version % 3 == 0 and not removed[row := rng.randint(1, version)]:
            removed[row] = version
        moments.append({"counts": checked.case.writer.counts(), "version": version})
        events = [{"a": value, "b": 1, f"n{version}": 1} for value in rng.sample(VALUES, rng.choice([1, 6]))]
        shards = 2 if version % 25 == 0 and not has_layout else 1
        checked.match(*events, **rng.choice(moments[-3:]), shards=shards)
        had_parts.add(bool(checked.part_sizes))
    assert had_parts == {False, True}


@settings(max_examples=scaled(40))
@given(case=cases())
def test_guards_hide_no_match_under_any_schema(case: Any) -> None:
    checked = Checked(*case.expressions * GUARDED_ROWS_MIN, schema=case.schema)
    for event in case.events:
        checked.match(event)


def test_guards_hide_no_match_of_substrings_and_equalities() -> None:
    rng = random.Random(4)
    pieces = [
        "ab",
        "AB",
        "cdef",
        "k",
        "\u212a",
        "S",
        "\u017f",
        "é",
        "É",
        "*",
        "?",
        "\\",
        "@",
        "`",
        "0123456789",
    ]
    texts = ["".join(rng.choices(pieces, k=rng.randint(1, 6))) for _ in range(40)]

    def atom() -> str:
        if rng.random() < 0.3:
            return f"n = {rng.choice(['1', '1.5', '-1', '1e19', 'TRUE', json.dumps(rng.choice(texts))])}"
        text = rng.choice(texts)
        constant = json.dumps(rng.choice([text, text[1:], text[:-1], f"*{text[1:]}*", fold(text)]))
        operator = rng.choice(["CONTAINS", "SUFFIX", "PREFIX", "LIKE", "="])
        return f"t {operator} {constant}{rng.choice(['', ' IGNORE CASE', ' IGNORE ACCENTS'])}"

    forms = ["{0}", "{0}", "{0} AND {1}", "{0} OR {1}", "{0} AND ({1} OR {2})", "NOT ({0})"]
    for _ in range(10):
        checked = Checked(*(rng.choice(forms).format(atom(), atom(), atom()) for _ in range(25)))
        for text in texts:
            numbers = rng.sample([1, 1.0, 1.5, -1, 1e19, True, text], 2)
            checked.match({"t": rng.choice([text, text.swapcase(), ["", text]]), "n": numbers})
        assert checked.part_sizes == []


@pytest.mark.parametrize(
    ("condition", "text"),
    [
        ('LIKE "ab?def"', "abcdef"),
        ('LIKE "ab*def"', "abccdef"),
        ('LIKE "ab\\\\cdef"', "abcdef"),
        ('CONTAINS "cafe noir" IGNORE ACCENTS', "café noir"),
        ('CONTAINS "CAFÉ noir" IGNORE CASE', "café NOIR"),
        ('CONTAINS WORDS "cafe, noir"', "cafe noir"),
        ('MATCHES "ab.def"', "abcdef"),
    ],
)
def test_guards_require_only_literal_parts_of_a_pattern(condition: str, text: str) -> None:
    assert Checked(*[f"t {condition}"] * GUARDED_ROWS_MIN).match({"t": text})[0]


def test_only_k_and_s_are_the_folding_of_a_sign_beyond_ascii() -> None:
    """Guards rely on it."""
    folded = fold("".join(map(chr, range(0x80, FOLDED_MAX))))
    assert set(folded.encode("ascii", "ignore")) == set(b"ks")


@pytest.mark.parametrize("rule", ["a = {} AND b < 0.5", 't CONTAINS "<{:04}>"'])
def test_guards_spare_a_single_event_the_other_rows(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without guards, the steps would not be enough."""
    for name, steps in (("PART_MATCH_STEPS", 1_000), ("PART_BUILD_STEPS", 0), ("PART_ROW_STEPS", 0)):
        monkeypatch.setattr(delta, name, steps)
    monkeypatch.setattr(delta, "SINGLE_ROW_STEPS", 0)
    checked = Checked(*map(rule.format, range(600)))
    assert checked.match({"a": 77, "b": 0, "t": "x<0077>"}) == [[77]]
    assert checked.part_sizes == []


def test_single_events_index_a_bulk_load_a_little_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delta, "INDEX_STEPS", 0)
    monkeypatch.setattr(delta, "INDEX_ROWS", 30)
    checked = Checked(*(f"a = {value}" for value in range(10)))
    checked.build()
    checked.add(*(f"a = {value % 10}" for value in range(100)))
    keyed, sizes = checked.engine._generations[1].delta._keyed, []
    assert keyed is not None
    for value in range(6):
        checked.match({"a": value})
        sizes.append(keyed.clause_count)
    assert sizes == [0, 30, 60, 90, 100, 100]


@pytest.mark.parametrize("shards", [1, 3])
def test_churn_across_keyed_parts_and_new_rows_stays_correct(
    shards: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Parts fill, are pruned and go away, while single events and batches look at recent moments."""
    for name, value in (("PART_SIZE", 6), ("STEP_ROWS", 2), ("PRUNE_INTERVAL", 1), ("PRUNE_CLAUSES_MIN", 2)):
        monkeypatch.setattr(keyed_parts, name, value)
    monkeypatch.setattr(delta, "INDEX_STEPS", 150)
    monkeypatch.setattr(delta, "INDEX_ROWS", 5)
    rng, moments = random.Random(5), []
    checked = Checked(*(f"a = {value} AND b = {value}" for value in range(3)))
    checked.build()
    engines = [MatchEngine(checked.case.reader) for _ in range(shards)]
    for engine in engines:
        engine.attach_layout(1, checked.engine.layout(1))
    removed, live = checked.case.writer.columns.removed_version, []
    for version in range(1, 120):
        for _ in range(rng.choice([0, 1, 1, 4])):
            live.append(len(checked.trees))
            form = rng.choice(["a = {}", "a = {} AND b = {}", "a = {} OR b = {}", "a > {}"])
            checked.add(form.format(rng.randrange(4), rng.randrange(3)))
        while len(live) > 25:
            removed[live.pop(rng.randrange(4))] = version
        moments.append((checked.case.writer.counts(), version))
        counts, seen = rng.choice(moments[-2:]) if version % 10 == 0 else moments[-1]
        events = [{"a": rng.randrange(4), "b": rng.randrange(3)} for _ in range(1 if version % 9 else 3)]
        header, buffers, _ = payload_of(events)
        answers = [
            rows_of_events(
                engine.match_batch(engine.read(header, buffers, counts), 1, counts, at, shards, seen)
            )
            for at, engine in enumerate(engines)
        ]
        found = [sorted({row for rows in parts for row in rows}) for parts in zip(*answers, strict=True)]
        assert found == checked.match(*events, counts=counts, version=seen)
    keyed = engines[0]._generations[1].delta._keyed
    assert keyed is not None
    assert 1 < len(keyed._parts) < len(checked.trees) / shards / 6 - 1


def test_a_part_is_built_only_when_batches_have_paid_for_it() -> None:
    checked = Checked('t CONTAINS "x"', 't SUFFIX "y"')
    events = [{"t": "xy"}] * 200
    checked.match(*events)
    assert checked.part_sizes == []
    for _ in range(5):
        checked.match(*events)
    assert checked.part_sizes == [2]
    checked.add('t LIKE "x?"')
    assert checked.match(*events)[0] == checked.match(events[0])[0] == [0, 1, 2]
    assert checked.part_sizes == [2]


@pytest.mark.parametrize(
    ("rule", "events"),
    [
        ("a = 4", [{"a": [0, 1, 2, 3, 4]}]),
        ("a = 1 OR b = 1 OR c = 1 OR d = 1 OR e = 1", [{"e": 1}]),
        ('a CONTAINS "x"', [{"a": "x"}] * 5),
        ("a = 1", [{"a": 1}] * 4),
        ('a CONTAINS "x"', [{"a": "x"}] * 4),
    ],
    ids=["values", "operands", "questions", "pairs", "pairs after answers"],
)
def test_rows_that_do_not_fit_use_bitmaps(rule: str, events: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delta_direct, "SCRATCH_ITEMS", 4)
    monkeypatch.setattr(pairs, "PAIRS_MIN", 3)
    checked = Checked(rule, limits=PROGRAMS)
    assert checked.match(*events) == [[0]] * len(events)
    assert checked.part_sizes == [1]


def test_colliding_and_renumbered_names_match_correctly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "LEARNED_NAMES_MAX", 8)
    checked = Checked("a = 1", *["b = 1"] * GUARDED_ROWS_MIN)
    others = {f"n{number}": 1 for number in range(BUCKETS + 10)}
    assert checked.match({"a": 0, **others}) == [[]]
    assert checked.match({"z": 0, "a": 1, **others}) == [[0]]


def test_too_many_matches_leave_the_engine_usable() -> None:
    checked = Checked("a > 0", "a > 1", "a > 2", limits=Limits(matches_per_batch_max=2))
    with pytest.raises(LimitError):
        checked.match({"a": 3})
    assert checked.match({"a": 2}) == [[0, 1]]


def test_single_events_of_changing_width_reuse_buffers_safely() -> None:
    checked = Checked(*(f"a = {value}" for value in range(600)))
    checked.build()
    checked.add("a = 7", "a > 598.5")
    for width in (1, 600, 0, 8):
        assert len(checked.match({"a": list(range(width))})[0]) == width + (width > 7) + (width > 599)
