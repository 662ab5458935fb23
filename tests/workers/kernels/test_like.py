"""LIKE in the kernel gives the naive matcher's answers."""

import itertools
import random

import numpy as np
import pytest

from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.search import TextSearch
from pubsub_cluster.workers.strings.search_plan import plan_search
from tests.support.scale import scaled

# One to four bytes, shared first bytes, sizes that change when folded, signs 0x20 apart, and wildcards.
LETTERS = "aAbkK\u212as\u017féÉèßẞȺⱥİ€😀𐐀𐐨@`\x00 \n*?\\"


def check(patterns: list[str], texts: list[str], ignore_case: bool) -> int:
    """Compare all pairs with the naive matcher; return how many patterns were tested in Python."""
    predicates = [
        Predicate(
            PredicateKind.TEXT,
            "a",
            constants=((ValueKind.TEXT, pattern.encode()),),
            text_operator="like",
            ignore_case=ignore_case,
        )
        for pattern in patterns
    ]
    search = TextSearch(plan_search(list(enumerate(predicates))), predicates.__getitem__)
    offset = np.cumsum([0, *(len(text.encode()) for text in texts)])
    event = np.arange(len(texts), dtype=np.int32)
    data = np.frombuffer("".join(texts).encode(), np.uint8)
    rows = TextRows(*map(frozen, (event, np.zeros_like(event), offset[:-1], offset[1:], data)))
    tests = {
        one: compile_expression(Atom("a", Operator.LIKE, one, ignore_case=ignore_case)) for one in patterns
    }
    expected = {(text, one) for text in texts for one, test in tests.items() if test({"a": (text,)})}
    assert 0 < len(expected) < len(texts) * len(patterns)
    for _ in ("searched", "cached"):
        pairs = zip(*search.find(rows), strict=True)
        assert {(texts[row], patterns[bit]) for row, bit in pairs if bit >= 0} == expected
    return len(search._tests)


def all_words(letters: str, size_max: int) -> list[str]:
    return ["".join(word) for size in range(size_max + 1) for word in itertools.product(letters, repeat=size)]


@pytest.mark.parametrize("ignore_case", [False, True])
def test_like_agrees_with_the_naive_matcher_on_all_short_patterns(ignore_case: bool) -> None:
    assert check(all_words("k\u212a*?\\", 4), all_words("k\u212a*", 3), ignore_case) == 0


@pytest.mark.parametrize("ignore_case", [False, True])
@pytest.mark.parametrize("seed", range(scaled(20)))
def test_like_agrees_with_the_naive_matcher_on_derived_patterns(seed: int, ignore_case: bool) -> None:
    rng = random.Random(seed)
    letters = rng.sample(LETTERS, rng.choice((2, 4, 12)))
    texts = ["".join(rng.choices(letters, k=rng.randrange(16))) for _ in range(20)]

    def pattern_of(text: str) -> str:
        kept = (char for char in text if rng.random() < 0.7)
        return "".join(rng.choice((c, c.swapcase(), f"\\{c}", f"*{c}", "?", "*")) for c in kept)

    assert check([pattern_of(text) for text in texts * 3], texts, ignore_case) == 0


def test_a_quadratic_search_is_left_to_python() -> None:
    texts = ["a" * 3_000 + "bc", "c" + "a" * 3_000 + "b"]
    assert check([f"*{'a' * 200}b*c*", "*ab*c*"], texts, False) == 1
