"""Comparing two attributes of an event, against trying all pairs."""

import operator
from typing import Any

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.workers.strings.bits import TextBits
from tests.support.matching_cases import raw_batch

OPERATORS = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
VALUES = st.sampled_from(
    [
        0,
        1,
        2,
        2**53,
        2**53 + 1,
        0.5,
        2.0**53,
        float("inf"),
        float("-inf"),
        "",
        "a",
        "A",
        "b",
        "é",
        "É",
        True,
        False,
    ]
)


def kind(value: Any) -> type:
    return bool if isinstance(value, bool) else str if isinstance(value, str) else float


@given(
    st.lists(
        st.dictionaries(st.sampled_from(["a", "b", "c"]), st.lists(VALUES, min_size=1, max_size=4).map(tuple))
    ),
    st.sampled_from(sorted(OPERATORS)),
    st.booleans(),
)
def test_attribute_comparison_agrees_with_trying_all_pairs(
    events: list[dict[str, tuple[Any, ...]]], name: str, folded: bool
) -> None:
    folded = folded and name in ("=", "!=")

    def prepared(value: Any) -> Any:
        return value.lower() if folded and isinstance(value, str) else value

    def some_pair(event: dict[str, tuple[Any, ...]], name: str) -> bool:
        return any(
            kind(x) is kind(y)
            and (kind(x) is not bool or name in ("=", "!="))
            and OPERATORS[name](prepared(x), prepared(y))
            for x in event.get("a", ())
            for y in event.get("b", ())
        )

    expected = [
        idx
        for idx, one in enumerate(events)
        if some_pair(one, name) and not (name == "!=" and some_pair(one, "="))
    ]
    bits = TextBits(
        [Predicate(PredicateKind.COMPARE, "a", text_operator=name, ignore_case=folded, other="b")]
    )
    start, _ = bits.evaluate(raw_batch(events))
    assert np.flatnonzero(np.diff(start)).tolist() == expected
