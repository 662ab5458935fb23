"""Ten times the rules, at the same matches, do at most three times the work, for every operator.

Each operator is crossed with its positions in a rule, and with small and large constants. A rule is made for
a *key*, and an event has the value of one key. Keys are skewed, and their range grows with the catalogue, so
the matches stay the same. Work is the candidates that the index examines plus the tests that are run.

Three more dimensions have the same limit: the event's size, the sample's size, and unrelated rules beside the
measured ones. For those, work also has the texts that are rewritten and the steps of checks.
"""

import functools
from random import Random
from typing import NamedTuple

import msgspec
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.lint.unindexed import UNINDEXED
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.kernels.matching.observe import CANDIDATES
from pubsub_cluster.workers.matching.engine import MatchEngine
from tests.support.operator_workloads import (
    LARGE,
    OPERATORS,
    SMALL,
    number,
)
from tests.support.scale import scaled
from tests.support.words import watch_readings

pytestmark = pytest.mark.long

EVENT_COUNT = 100
WORK_MIN = 40
"""Per event. Below this, the builder rightly does not bother."""


POSITIONS = {
    "alone": "{test}",
    "beside an equality": "service = {service} AND {test}",
    "in OR": "{test} OR service = {service}",
    "beside NOT": "{test} AND NOT level = 'debug'",
    "in ANY": "ANY items ({test} AND NOT state = 'sent')",
}
TERMS = ("term >", "term =")
EXCEPTIONS = {(operator, "in ANY"): "arithmetic inside NOT or ANY" for operator in TERMS}
"""The combinations above that are in the manual's table, by the name of their row."""


def skewed(random, size):
    return int(size / 100 * (101 ** random.random() - 1))


class Work(NamedTuple):
    """Of an average event."""

    looked_at: float
    rewritten_bytes: float
    steps: float

    def exceeds(self, other, factor):
        least = WORK_MIN, 1, 10 * WORK_MIN
        return any(own > factor * max(*pair) for own, *pair in zip(self, other, least, strict=True))


@functools.lru_cache(maxsize=1)
def catalogue_of(rules):
    writer, reader = CatalogueWriter.in_memory(200 * len(rules)), ExpressionReader(EMPTY_SCHEMA)
    forms = {rule: reader.form_of(msgspec.json.encode(rule)) for rule in dict.fromkeys(rules)}
    writer.append_many([NewRow(at + 1, str(at), None, forms[rule]) for at, rule in enumerate(rules)])
    return writer


def work_per_event(rules, make_event, sample_count=2 * EVENT_COUNT):
    """Match events against a tuned layout, check some answers, and return the work."""
    writer = catalogue_of(tuple(rules))
    catalogue, counts = CatalogueReader.of(writer), writer.counts()
    sample = PayloadSample(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for _ in range(sample_count):
        sample.add_document("json", msgspec.json.encode(make_event()))
    engine = MatchEngine(catalogue)
    engine.attach_layout(1, build_layout(catalogue, counts, 0, sample.decoded(catalogue, counts), 1))
    events = [make_event() for _ in range(EVENT_COUNT)]
    batch = engine.read(*payload_from_documents("json", list(map(msgspec.json.encode, events)))[:2], counts)
    sizes = []
    with pytest.MonkeyPatch.context() as patch:
        watch_readings(patch, lambda texts: sizes.append((texts.stop - texts.start).sum()))
        offsets, rows, _ = engine.match_batch(batch, 1, counts)
    steps = engine._generations[1].confirmer.meter.arrays.row_steps.sum()
    tests = engine.costs(1, counts, 0).test_count
    if len(rules) == SMALL:
        naive = NaiveMatcher()
        for at, rule in enumerate(rules):
            naive.subscribe(str(at), parse_text(rule))
        for at, event in enumerate(events[:10]):
            assert sorted(rows[offsets[at] : offsets[at + 1]]) == list(map(int, naive.match(event)))
    candidates = engine.observe(batch, 1, EVENT_COUNT).work[:, CANDIDATES].sum()
    return Work._make(each / EVENT_COUNT for each in (candidates + tests, sum(sizes), steps))


def catalogue_work(
    make_test,
    make_values,
    position,
    size,
    rule_count,
    *,
    value_count=1,
    sample_count=2 * EVENT_COUNT,
    others=(),
):
    random = Random(f"{position} {size} {rule_count}")
    # Beside an equality, the test's own values need not be selective.
    key_count = 20 if position == "beside an equality" else rule_count

    def rule():
        test = make_test(skewed(random, key_count), size)
        return POSITIONS[position].format(test=test, service=skewed(random, rule_count))

    def event():
        each = [make_values(skewed(random, key_count), size) for _ in range(value_count)]
        if position == "in ANY":
            values = {"items": [{**one, "state": "late"} for one in each]}
        else:
            values = {name: [one[name] for one in each] for name in each[0]} if each[1:] else each[0]
        return {**values, "service": skewed(random, rule_count), "level": "info"}

    return work_per_event([*(rule() for _ in range(rule_count)), *others], event, sample_count)


def grows(*arguments):
    return catalogue_work(*arguments, LARGE).looked_at > 3 * max(
        catalogue_work(*arguments, SMALL).looked_at, WORK_MIN
    )


def warning_of(rule):
    warnings = Engine().subscribe(rule).warnings
    return next((one.message for one in warnings if one.code == "unindexed"), None)


@pytest.mark.parametrize("operator", OPERATORS)
def test_work_grows_with_the_rules_only_where_the_table_and_a_warning_say_so(operator):
    """Has every pair of operator, position and size, and at full scale every triple."""
    make_test, make_values = OPERATORS[operator]
    rows = {one.name: one for one in UNINDEXED}
    first, count = list(OPERATORS).index(operator), 2 * len(POSITIONS)
    for turn in range(first, first + min(count, scaled(count, at_least=len(POSITIONS)))):
        position, size = list(POSITIONS)[turn % len(POSITIONS)], (8, 1)[turn % 2]
        row = rows.get(EXCEPTIONS.get((operator, position)))
        assert grows(make_test, make_values, position, size) == (row is not None), (position, size)
        warning = warning_of(POSITIONS[position].format(test=make_test(1, size), service=1))
        assert warning == (row and row.finding().message), position


@pytest.mark.parametrize("operator", OPERATORS)
def test_rules_of_another_service_add_no_work(operator):
    make_test, make_values = OPERATORS[operator]
    others = [f"service = -1 AND {make_test(key, 1)}" for key in range(LARGE // 3)]
    arguments = lambda k, s: "level = 'info'", make_values, "beside an equality", 1, SMALL
    assert not catalogue_work(*arguments, others=others).exceeds(catalogue_work(*arguments), 2)


@pytest.mark.parametrize("operator", OPERATORS)
def test_a_small_sample_is_not_much_worse_than_none(operator):
    none, *small = (
        catalogue_work(*OPERATORS[operator], "alone", 1, LARGE, sample_count=n) for n in (0, 1, 10)
    )
    assert not any(one.exceeds(none, 3) for one in small)


@pytest.mark.parametrize(
    "operator", [name for name in OPERATORS if name != "within"]
)  # which takes one point
def test_ten_times_the_values_do_at_most_three_times_the_work_for_each(operator):
    # Inside ANY, only an equality finds its elements without a walk.
    for position in ["alone"] + ["in ANY"] * (operator in ("=", "number =")):
        short, long = (
            catalogue_work(*OPERATORS[operator], position, 1, LARGE, value_count=n) for n in (4, 40)
        )
        assert not long.exceeds(short, 30 if position == "alone" else 15), position


def test_a_long_array_is_searched_by_the_rarest_equality():
    arguments = lambda k, s: f"u = 2 AND v = {k} AND state = 'late'", number, "in ANY", 1, LARGE
    assert not catalogue_work(*arguments, value_count=200).exceeds(
        catalogue_work(*arguments, value_count=20), 10
    )


@pytest.mark.parametrize("field_count", [0, 6], ids=["clauses", "programs"])
@pytest.mark.parametrize("absence", ["IS NULL", "NOT EXISTS"])
def test_an_alternative_for_a_missing_value_adds_no_growth(absence, field_count):
    more = "".join(f" AND (f{at} = 1 OR f{at} {absence})" for at in range(field_count))
    assert not grows(lambda k, s: f"u = 2 AND (v = {k} OR v {absence}){more}", number, "alone", 1)


@pytest.mark.parametrize("row", UNINDEXED, ids=lambda row: row.name)
def test_an_equality_makes_each_unindexed_condition_cheap(row):
    values = {"status": "bad", "code": "12345", "price": 9, "limit": 1, "items": [{"price": 101, "qty": 99}]}
    assert not grows(lambda k, s: f"({row.example})", lambda k, s: values, "beside an equality", 1)


@pytest.mark.parametrize(
    "test",
    ["ANY lines (state = 'late' AND days > 3)", "ALL lines (days > 3)", "a > b", "m MATCHES '[0-9]{4}'"],
)
def test_a_failing_test_that_many_rules_share_runs_once(test):
    event = {"kind": 1, "lines": [{"state": "late", "days": 1}, {"days": 9}], "a": 1, "b": 2, "m": "12-34"}
    assert work_per_event([f"kind = 1 AND {test}"] * LARGE, lambda: event).looked_at < WORK_MIN
