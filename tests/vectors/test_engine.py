"""The in-process engine gives the answers that are written in the vectors, before and after rebuilds."""

from typing import Any

import pytest

from pubsub_cluster import Engine
from tests.support.clusters import EngineAdapter
from tests.support.vectors import load_vectors, run_vector


@pytest.mark.long
@pytest.mark.parametrize("vector", load_vectors(), ids=lambda vector: vector["id"])
@pytest.mark.parametrize("first_batch", ["layout", "delta"])
def test_engine_passes_the_vectors(vector: dict[str, Any], first_batch: str) -> None:
    engine = Engine(injected_clock=True, rows_max=4_096)
    if first_batch == "delta":
        engine.rebuild()
    run_vector(vector, EngineAdapter(engine))


@pytest.mark.long
@pytest.mark.usefixtures("interpreted")
@pytest.mark.parametrize("vector", load_vectors(), ids=lambda vector: vector["id"])
def test_interpreter_passes_the_vectors(vector: dict[str, Any]) -> None:
    engine = Engine(injected_clock=True, rows_max=4_096)
    run_vector(vector, EngineAdapter(engine, rebuilds=False))
    assert engine.generation == 0
