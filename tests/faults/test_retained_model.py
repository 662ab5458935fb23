"""The retained model finds wrong events, missing events and losses that no death explains."""

import time
from typing import Any

import numpy as np
from catalogue_model import CatalogueModel
from retained_model import RetainedModel

TRUTH = np.array([[True, False], [True, True]])


def judged(result: dict[str, Any] | None, deaths_after: int = 0, expression: int = 0) -> list[str]:
    """Return the violations for a subscription's result; events 0 and 1 are retained."""
    run_count = [0]
    catalogue = CatalogueModel(TRUTH)
    model = RetainedModel(catalogue, lambda *_: None, lambda: run_count[0])
    model.about_to_publish("p", "b", np.array([0, 1]), int((time.time() + 60.0) * 1e6))
    model.answered("p", "b")
    asked = model.moment()
    run_count[0] = deaths_after
    model.judge(expression, result, asked)
    model.settle(after_s=0.0)
    return catalogue.violations


def result(*event_idxs: int) -> dict[str, Any]:
    events = [{"publisher": "p", "batch_id": "b", "event_index": idx} for idx in event_idxs]
    return {"count": len(events), "events": events}


def test_correct_result_is_no_violation() -> None:
    assert not judged(result(0))
    assert not judged(result(0, 1), expression=1)


def test_wrong_missing_and_needlessly_lost_events_are_violations() -> None:
    assert judged(result(0, 1))
    assert judged(None)
    assert judged(result(0), expression=1)
    assert judged({"error": {"condition": "lost"}})


def test_death_excuses_only_missing_events() -> None:
    assert not judged(None, deaths_after=1)
    assert not judged({"error": {"condition": "lost"}}, deaths_after=1)
    assert judged(result(1), deaths_after=1)


def test_batch_answered_after_a_death_may_be_missing() -> None:
    run_count = [0]
    model = RetainedModel(CatalogueModel(TRUTH), lambda *_: None, lambda: run_count[0])
    valid_until = int((time.time() + 60.0) * 1e6)
    model.about_to_publish("p", "b", np.array([0, 1]), valid_until)
    run_count[0] = 1
    model.answered("p", "b")
    model.about_to_publish("p", "c", np.array([0]), valid_until)
    model.answered("p", "c")
    assert [batch.events.tolist() for batch in model.moment().answered] == [[0]]
