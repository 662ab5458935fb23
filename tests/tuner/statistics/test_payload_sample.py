"""The sample copies bytes, decodes only what a catalogue names, and is bounded."""

from typing import Any
from unittest import mock

import numpy as np
import orjson
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.calls.encoding import payload_of
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.protocol.batch import event_values
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.statistics import payload_sample
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.tuner.statistics.selectivity import EventSample

EVENTS = [{"a": number, "t": f"t{number}"} for number in range(4_096)]
COLUMNS = {"a": np.arange(4_096), "t": [event["t"] for event in EVENTS]}


def decoded_for(sample: PayloadSample, rule: str) -> EventSample:
    catalogue = CatalogueWriter.in_memory(10)
    catalogue.append(1, "s", None, ExpressionReader().normalised(rule), None, None)
    return sample.decoded(CatalogueReader.of(catalogue), catalogue.counts())


def values_of(sample: PayloadSample, name: str) -> list[Any]:
    raw = decoded_for(sample, f"{name} = 1").events()
    return [event_values(raw, event_idx)[name][0] for event_idx in range(raw.event_count)]


@pytest.mark.parametrize("batch", [EVENTS, orjson.dumps(EVENTS), COLUMNS], ids=["dicts", "json", "columns"])
def test_evenly_spaced_events_are_copied(batch: Any) -> None:
    sample, payload = PayloadSample(EMPTY_SCHEMA, DEFAULT_LIMITS), payload_of(batch)
    buffers = [bytearray(buffer) for buffer in payload.buffers]
    assert sample.add(payload.header, buffers) == 1_024
    for buffer in buffers:
        buffer[:] = bytes(len(buffer))
    picked = values_of(sample, "a")
    assert [one // 4 for one in picked] == list(range(1_024)) and {one % 4 for one in picked} == {0, 1, 2, 3}
    assert values_of(sample, "t") == [f"t{number}" for number in picked]


def test_only_the_newest_events_are_decoded_and_only_once() -> None:
    sample = PayloadSample(EMPTY_SCHEMA, DEFAULT_LIMITS)
    with mock.patch.object(payload_sample, "decode_event", wraps=payload_sample.decode_event) as decode:
        for event in EVENTS:
            sample.add_document("json", orjson.dumps(event))
        sample.add_document("json", b"{broken")
        assert not decode.called
        assert values_of(sample, "a") == values_of(sample, "a") == list(range(2_049, 4_096))
    assert decode.call_count == 2_048


def test_large_events_are_bounded_by_bytes() -> None:
    sample = PayloadSample(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for number in range(20):
        sample.add_document("json", orjson.dumps({"a": number, "t": "x" * 1_000_000}))
    assert values_of(sample, "a") == list(range(12, 20))


def test_unnamed_attributes_get_no_arrays() -> None:
    sample = PayloadSample(EMPTY_SCHEMA, DEFAULT_LIMITS)
    for number in range(50):
        sample.add_document("json", orjson.dumps({"k": "y", f"n{number}": 1, "m": {f"u{number}": "x"}}))
    assert list(decoded_for(sample, "k = 1").events().attributes) == ["k"]
    pooled = decoded_for(sample, 'k = 1 AND ANY ATTRIBUTE CONTAINS "x"')
    assert len(pooled.events().attributes) == 2
    assert pooled.texts(None) == ({b"x": 50, b"y": 50}, 50)
