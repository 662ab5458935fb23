"""Subscription ids of a reply."""

import random

import numpy as np
import pytest

from pubsub_cluster.calls.matches import SPLIT_IDS_MIN, Matches, decode_ids
from pubsub_cluster.language.values import encode_texts


@pytest.mark.parametrize("alphabet", ["ab", "aé\n\U0001f600", "a\0"], ids=["ascii", "unicode", "nul"])
@pytest.mark.parametrize("count", [0, 1, SPLIT_IDS_MIN - 1, SPLIT_IDS_MIN, 500])
def test_ids_are_decoded_exactly(alphabet: str, count: int) -> None:
    rng = random.Random(count)
    ids = ["".join(rng.choices(alphabet, k=rng.randrange(6))) for _ in range(count)]
    assert decode_ids(*encode_texts(ids)) == ids


def test_ids_of_accepts_list_style_indices() -> None:
    offsets = np.array([0, 2, 2, 3])
    matches = Matches(3, 3, offsets, np.arange(3, dtype=np.uint64), np.diff(offsets), {}, 0, 0, list("abc"))
    assert [matches.ids_of(index) for index in range(-3, 3)] == [["a", "b"], [], ["c"]] * 2
    for index in (-4, 3):
        with pytest.raises(IndexError, match="outside a batch of 3"):
            matches.ids_of(index)
