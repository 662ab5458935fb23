"""An index built from a few events is about as good as one built from none."""

from random import Random

import pytest

from pubsub_cluster import Engine
from tests.support.counted_work import engine_work


@pytest.mark.long
def test_a_few_events_do_not_spoil_the_cells_of_geofences():
    random, engine = Random(1), Engine()

    def point():
        return round(random.uniform(35, 39), 4), round(random.uniform(-100, -96), 4)

    engine.subscribe_many({"expr": f"place WITHIN 3 km OF {point()}"} for _ in range(8_000))
    events = [{"place": {"type": "Point", "coordinates": point()[::-1]}} for _ in range(200)]
    work = []
    for seen in (events[:1], events[1:4], []):
        engine.rebuild()
        work.append(engine_work(engine, events))
        engine.publish(seen)
    assert max(work) <= 3 * work[0], work
