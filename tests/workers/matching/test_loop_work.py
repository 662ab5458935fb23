"""What a worker does in one turn of its loop does not grow with the catalogue, for any operator.

Work is counted as calls, of Python functions and from them, and as the peak of allocated memory.
"""

import functools
import sys
import tracemalloc
from typing import NamedTuple

import msgspec
import numpy as np
import pytest

from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.storage.layout_folder import map_part, write_part
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.delta import index as delta
from pubsub_cluster.workers.matching import costs, prepared
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.prepared import with_prepared
from tests.support.operator_workloads import OPERATORS

pytestmark = [pytest.mark.xdist_group("loop_work")]
SMALL, LARGE = 12, 120
EVENTS = [{"service": key, **values(key, 1)} for _, values in OPERATORS.values() for key in (1, 2)]


class Work(NamedTuple):
    calls: int
    size_bytes: int


def work_of(call):
    calls = 0

    def count(frame, event, argument):
        nonlocal calls
        calls += event in ("call", "c_call")

    tracemalloc.start()
    sys.setprofile(count)
    try:
        call()
    finally:
        sys.setprofile(None)
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    return Work(calls, peak)


def append(writer, keys):
    texts = [
        position.format(test=test(key, 1), key=key)
        for key in keys
        for test, _ in OPERATORS.values()
        for position in ("{test}", "service = {key} AND {test}")
    ]
    forms, first = map(ExpressionReader().form_of, map(msgspec.json.encode, texts)), writer.counts().rows
    writer.append_many([NewRow(at + 1, str(at), None, form) for at, form in enumerate(forms, first)])


@functools.cache
def built(key_count):
    """Return a catalogue with two rules per key and operator, its layout, and the counts after an edit."""
    writer = CatalogueWriter.in_memory(1 << 16)
    append(writer, range(key_count))
    catalogue = CatalogueReader.of(writer)
    layout = with_prepared(catalogue, build_layout(catalogue, writer.counts(), 0, None, 1))
    append(writer, [1_000])
    return catalogue, layout, writer.counts()


def matches(engine, counts):
    batch = engine.read(*payload_from_dicts(EVENTS)[:2], counts)
    offsets, rows, _ = engine.match_batch(batch, 1, counts)
    return [sorted(each.tolist()) for each in np.split(rows, offsets[1:-1])]


def attached(catalogue, layout):
    engine = MatchEngine(catalogue)
    engine.attach_layout(1, layout)
    return engine


def turns(key_count):
    catalogue, layout, edited = built(key_count)
    matches(attached(catalogue, layout), edited)  # loads the kernels
    engine = MatchEngine(catalogue)
    work = {"swap": work_of(lambda: engine.attach_layout(1, layout))}
    matches(engine, layout.counts)
    work["edit"] = work_of(lambda: matches(engine, edited))
    blocks = engine.cost_scan(1, edited, 0).blocks()
    next(blocks)  # allocates the counts by predicate
    work["idle"] = max(
        work_of(lambda: next(blocks, None)) for _ in range(edited.rows // costs.BLOCK_ROWS * 2)
    )
    return work


@pytest.mark.long
def test_a_swap_an_edit_and_a_step_of_the_cost_report_do_not_grow_with_the_catalogue(monkeypatch):
    monkeypatch.setattr(costs, "BLOCK_ROWS", 256)
    small, large = turns(SMALL), turns(LARGE)
    for turn in small:
        assert large[turn].calls <= 1.1 * small[turn].calls, (turn, small, large)
        assert large[turn].size_bytes <= 2 * small[turn].size_bytes, (turn, small, large)


@pytest.mark.long
def test_no_edit_of_a_long_series_compiles_all_earlier_ones_again(monkeypatch):
    monkeypatch.setattr(delta, "MERGE_WORK_MAX", 8_000)
    writer = CatalogueWriter.in_memory(1 << 16)
    engine, calls = MatchEngine(CatalogueReader.of(writer)), []
    for key in range(40):
        append(writer, [key])
        calls.append(work_of(lambda: engine.prepare(0, writer.counts(), 0, 1, 0, 1_000)).calls if key else 0)
        engine.prepare(0, writer.counts(), 0, 1, 0, 1_000)
    assert max(calls[12:]) <= 1.2 * max(calls[4:12])


def test_new_rules_with_known_words_need_no_search_of_their_own(monkeypatch):
    writer, reader = CatalogueWriter.in_memory(1 << 10), ExpressionReader()
    catalogue = CatalogueReader.of(writer)
    for row, word in enumerate(["red", "blue", "blue", "green"]):
        if row == 2:
            engine = attached(catalogue, build_layout(catalogue, writer.counts(), 0, None, 1))
        writer.append(row + 1, str(row), None, reader.normalised(f"a CONTAINS WORDS '{word}'"))
    decoded, decode = [], catalogue.predicate
    monkeypatch.setattr(catalogue, "predicate", lambda number: decoded.append(number) or decode(number))
    engine.prepare(1, writer.counts(), 0, 1, 0, 1_000)
    assert [decode(number).constants[0][1] for number in decoded] == [b"green"]
    batch = engine.read(
        *payload_from_dicts([{"a": "red"}] * 1_500 + [{"a": "blue green"}])[:2], writer.counts()
    )
    assert sorted(engine.match_batch(batch, 1, writer.counts()).rows) == [0] * 1_500 + [1, 2, 3]


def test_the_cost_report_does_not_depend_on_the_size_of_its_blocks(monkeypatch):
    catalogue, layout, edited = built(SMALL)
    engine = attached(catalogue, layout)
    matches(engine, edited)
    whole = engine.costs(1, edited, 0)
    monkeypatch.setattr(costs, "BLOCK_ROWS", 7)
    in_blocks = engine.costs(1, edited, 0)
    assert len(whole.rows) > 20
    assert dict(zip(in_blocks.rows, in_blocks.ns, strict=True)) == pytest.approx(
        dict(zip(whole.rows, whole.ns, strict=True))
    )


def test_prepared_arrays_match_as_derived_ones_also_from_a_file_and_from_other_code(tmp_path, monkeypatch):
    catalogue, layout, _ = built(SMALL)
    expected = matches(attached(catalogue, layout._replace(prepared=layout.prepared[:0])), layout.counts)
    assert all(expected) and matches(attached(catalogue, layout), layout.counts) == expected

    write_part(tmp_path / "part", pack_catalogue(catalogue.columns, layout.counts, 0), layout)
    part = map_part(tmp_path / "part")
    assert prepared._unpacked(part.layout.prepared) is not None
    assert matches(attached(*part), layout.counts) == expected

    monkeypatch.setattr(prepared, "_key", lambda: ["another stemmer"])
    assert prepared._unpacked(layout.prepared) is None
    assert matches(attached(*part), layout.counts) == expected
