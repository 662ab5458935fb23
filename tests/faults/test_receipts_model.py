"""The check of receiver logs finds planted errors."""

from __future__ import annotations

import pytest
from receipts_model import Key, Line, judge

SENT = {Key("p", "b1", 0): 10, Key("p", "b1", 2): 12, Key("p", "b2", 0): 20}
FIRST, SECOND, THIRD = SENT
GOOD = [Line("one", 1, FIRST, 10, 0), Line("one", 2, SECOND, 12, 0), Line("two", 2, SECOND, 12, 0)]


def test_duplicates_after_a_death_are_no_violation() -> None:
    counts, violations = judge(SENT, {FIRST, SECOND}, GOOD, deaths=1)
    assert not violations
    assert counts == {"notifications": 3, "repeated": 1, "lost": 0}


@pytest.mark.parametrize(
    ("received", "deaths", "message"),
    [
        (GOOD, 0, "without a death"),
        (GOOD[:1], 1, "is lost"),
        ([*GOOD, Line("two", 3, Key("p", "b1", 1), 11, 0)], 1, "never published"),
        ([*GOOD, Line("two", 3, THIRD, 21, 0)], 1, "has the value 21"),
        ([*GOOD, Line("two", 1, THIRD, 20, 0)], 1, "sequence 1 after 2"),
        ([*GOOD, Line("two", 4, THIRD, 20, 1)], 1, "are reported lost"),
    ],
)
def test_invalid_deliveries_are_violations(received: list[Line], deaths: int, message: str) -> None:
    _, violations = judge(SENT, {FIRST, SECOND}, received, deaths)
    assert len(violations) == 1 and message in violations[0]
