"""The switch from the naive matcher to the engine changes no answer."""

import pytest

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.embedded import Engine
from pubsub_cluster.file_matching.matching import EngineMatcher
from pubsub_cluster.file_matching.rules import RuleBook
from pubsub_cluster.file_matching.warm_up import WarmUpMatcher
from pubsub_cluster.language.syntax.text_form import parse_text


@pytest.mark.parametrize("refuses", [False, True])
def test_answers_survive_the_switch(refuses: bool) -> None:
    books = []

    def indexed(book: RuleBook) -> EngineMatcher:
        books.append(book)
        if refuses:
            book.without(0, LimitError("too large"))
        return EngineMatcher(Engine(), book)

    matcher = WarmUpMatcher({0: parse_text("a = 1"), 7: parse_text("a > 0 AND b = 2 AND c = 3")}, indexed)
    events = [{"a": 1, "b": 2, "c": 3}, {"a": 2, "b": 2, "c": 3}, {"a": 2, "b": 2}]
    for left_s, built_count in ((1e9, 0), (-1.0, 1), (-1.0, 1)):
        matcher._left_s = left_s
        assert list(map(sorted, matcher(events).matches)) == [[0, 7], [7], []]
        assert len(books) == built_count
