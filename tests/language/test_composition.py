"""NFC of long runs of combining marks."""

import unicodedata
from random import Random

import pytest

from pubsub_cluster import highlight, search
from pubsub_cluster.language.strings.composition import composed


def test_it_agrees_with_python():
    random = Random(1)
    for _ in range(100):
        text = "".join(random.choices("e\u1ec7€\u0344\u0f73\u0301\u0323", [1, 1, 1, 9, 9, 90, 90], k=400))
        assert composed(text) == unicodedata.normalize("NFC", text)


@pytest.mark.long
@pytest.mark.timeout(60)
def test_a_very_long_run_is_not_sorted_by_insertion():
    (place,) = highlight(search("solar"), {"t": "e" + "\u0301\u0323" * 100_000 + " solar"})
    assert place.start == 200_002
