"""Pausing and resuming in an `Engine`."""

import pickle
import random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import CallerError


@pytest.mark.parametrize("is_interpreted", [False, True])
def test_only_enabled_subscriptions_match_through_updates_copies_and_compaction(request, is_interpreted):
    if is_interpreted:
        request.getfixturevalue("interpreted")
    draw, engine = random.Random(3), Engine()
    model = {f"s{n}": (n, n % 2 == 0) for n in range(10)}
    engine.subscribe_many({"id": id, "expr": f"n >= {n}", "enabled": on} for id, (n, on) in model.items())
    for step in range(60):
        id, n, on = draw.choice(list(model)), draw.randrange(10), draw.random() < 0.5
        if step % 3 == 0:
            engine.update(id, f"n >= {n}")
            model[id] = n, model[id][1]
        elif step % 3 == 1:
            engine.update(id, enabled=on)
            model[id] = model[id][0], on
        else:
            assert engine.update_many([{"id": id, "enabled": on}])[0].id == id
            model[id] = model[id][0], on
        if step % 20 == 7:
            engine = pickle.loads(pickle.dumps(engine))
        elif step % 20 == 15:
            engine._table.compact()
        assert engine.match({"n": 5}) == [id for id, (n, on) in model.items() if on and n <= 5]
        assert engine.describe(id)["enabled"] == model[id][1]


def test_a_paused_subscription_is_checked_explained_and_stored_without_clauses():
    engine = Engine()
    with pytest.raises(CallerError):
        engine.subscribe("n >", enabled=False)
    engine.subscribe("n = 1 OR m = 2", id="a", enabled=False)
    explained = engine.explain("a", {"n": 1})
    assert not explained and explained.tree.holds and str(explained).startswith("a does not match (paused)")
    assert engine._table.registry.catalogue.counts().clauses == 0
