"""Refused changes are freed without the cycle collector, which the coordinator hardly runs."""

import gc
import weakref
from typing import Any

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.protocol.messages import Op


@pytest.mark.parametrize(
    ("op", "item"),
    [
        (Op.SUBSCRIBE, {"expr": "a IN (1, 2) AND"}),
        (Op.SUBSCRIBE, {"expr": "a = 1", "id": "taken"}),
        (Op.UPDATE, {"expr": 'a MATCHES "("', "id": "taken"}),
        (Op.UNSUBSCRIBE, "unknown"),
    ],
)
def test_refusal_creates_no_reference_cycle(op: Op, item: Any) -> None:
    engine = Engine()
    engine.subscribe("a = 1", id="taken")
    gc.disable()
    try:
        error = weakref.ref(engine._table.registry.stage_many(op, [item])[0])
        assert error() is None
    finally:
        gc.enable()
