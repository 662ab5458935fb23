"""An engine makes room for many distinct bounds before it compiles them."""

from unittest import mock

from pubsub_cluster import Engine
from pubsub_cluster.embedded import table
from pubsub_cluster.registry.staging import Staging


def test_rules_with_distinct_bounds_are_compiled_once(monkeypatch):
    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 128)
    rules = [" AND ".join(f"a{k} BETWEEN {n}.125 AND {n}.875" for k in range(10)) for n in range(100)]
    engine = Engine()
    with mock.patch.object(
        Staging, "_quick_form", autospec=True, side_effect=Staging._quick_form
    ) as compiled:
        engine.subscribe_many([{"id": str(n), "expr": rule} for n, rule in enumerate(rules)])
    assert compiled.call_count == len(rules)
    assert engine.match({f"a{k}": 7.5 for k in range(10)}) == ["7"]
