"""Compares the text index with the expected bits."""

import numpy as np

from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.strings.match import compile_text
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch, TextEntries
from pubsub_cluster.workers.strings.bits import TextBits


def entries_of(values: list[tuple[int, str]]) -> AttributeEntries:
    """Return rows in the given order, with bytes of others between them."""
    encoded = [value.encode() for _, value in values]
    start = np.cumsum([3, *(len(text) + 1 for text in encoded)])[:-1].astype(np.int64)
    data = b"xyz" + b"".join(text + b"|" for text in encoded)
    event = np.array([event for event, _ in values], np.int32)
    end = start + np.array([len(text) for text in encoded], np.int64)
    return AttributeEntries(texts=TextEntries(event, start, end, np.frombuffer(data, np.uint8)))


def expected_bits(held: list[Predicate], batch: dict[str, list[tuple[int, str]]], event: int) -> set[int]:
    """Return the bits of an event, test by test."""
    found = set()
    for bit, predicate in enumerate(held):
        test = compile_text(predicate)
        names = batch if predicate.attribute is None else [predicate.attribute]
        if any(test(text) for name in names for at, text in batch.get(name, ()) if at == event):
            found.add(bit)
    return found


def check(
    bits: TextBits, held: list[Predicate], batch: dict[str, list[tuple[int, str]]], event_count: int
) -> None:
    raw = RawBatch(event_count, {name: entries_of(values) for name, values in batch.items()}, {})
    start, bit = bits.evaluate(raw)
    assert start[0] == 0 and start[-1] == len(bit)
    for event in range(event_count):
        found = bit[start[event] : start[event + 1]].tolist()
        assert len(set(found)) == len(found)
        assert set(found) == expected_bits(held, batch, event)


def on_a(operator: str, pattern: str) -> Predicate:
    constants = ((ValueKind.TEXT, pattern.encode()),)
    return Predicate(PredicateKind.TEXT, "a", constants=constants, text_operator=operator)
