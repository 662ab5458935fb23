"""Short pieces of JSON that are kept in large numbers must not each hold a buffer of the encoder."""

import tracemalloc

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.calls.changes import SUBSCRIBE_ITEM_FIELDS, encode_item, expression_json
from pubsub_cluster.calls.plans import Definition
from pubsub_cluster.coordinator.transport.reply_cache import change_reply
from pubsub_cluster.protocol.messages import as_json

COUNT = 500
EXTRA_BYTES_MAX = 600  # the smallest buffer has 1 KiB or 4 KiB, by the version of orjson
RULES = [{"id": f"r{number}", "expr": f"x = {number}"} for number in range(COUNT)]


def bytes_per_rule(work):
    """Return what the result of `work` holds, and the peak."""
    work()  # imports and caches
    tracemalloc.start()
    try:
        _held = work()
        return [size / COUNT for size in tracemalloc.get_traced_memory()]
    finally:
        tracemalloc.stop()


def in_bulk(engine, details):
    engine.subscribe_many([rule | details(rule["id"]) for rule in RULES])


def one_by_one(engine, details):
    for rule in RULES:
        engine.subscribe(rule["expr"], id=rule["id"], **details(rule["id"]))


def by_update(engine, details):
    engine.subscribe_many(RULES)
    for rule in RULES:
        engine.update(rule["id"], rule["expr"], **details(rule["id"]))


@pytest.mark.long
@pytest.mark.parametrize("fill", [in_bulk, one_by_one, by_update])
def test_metadata_takes_little_more_memory_than_its_text(fill):
    def filled(details):
        fill(engine := Engine(), details)
        return engine

    plain, _ = bytes_per_rule(lambda: filled(lambda _: {}))
    described, _ = bytes_per_rule(lambda: filled(lambda id: {"metadata": {"name": id}}))
    assert described - plain < EXTRA_BYTES_MAX


@pytest.mark.parametrize("more", [[], [{"id": "large", "expr": "x = 1", "metadata": {"n": 2**70}}]])
def test_hashing_a_set_does_not_hold_all_encoded_rules(more):
    _, peak = bytes_per_rule(lambda: Definition("set", RULES + more, None))
    assert peak < EXTRA_BYTES_MAX


@pytest.mark.parametrize(
    "encode",
    [
        pytest.param(lambda rule: as_json(rule["id"]), id="ids to remove"),
        pytest.param(lambda rule: expression_json(rule["expr"]), id="expressions"),
        pytest.param(lambda rule: encode_item(rule, SUBSCRIBE_ITEM_FIELDS, 1_000), id="items"),
        pytest.param(lambda rule: change_reply([rule], 1).encoded, id="replies to changes"),
    ],
)
def test_encoded_values_are_small(encode):
    held, _ = bytes_per_rule(lambda: list(map(encode, RULES)))
    assert held < EXTRA_BYTES_MAX
