"""The counts of needles in sampled texts."""

from random import Random

import pytest

from pubsub_cluster.tuner.statistics import needles
from pubsub_cluster.tuner.statistics.needles import count_needles


@pytest.fixture(autouse=True)
def no_exact_counts(monkeypatch):
    monkeypatch.setattr(needles, "EXACT_BYTES_MAX", 0)


def test_a_count_is_never_too_low():
    random = Random(1)
    texts = [(bytes(random.choices(b"ab\x01\xfe", k=random.randrange(60))), 1 + n % 3) for n in range(40)]
    wanted = [text[first : first + size] for text, _ in texts for first, size in enumerate([1, 7, 8, 9, 30])]
    for needle, count in zip(wanted, count_needles(wanted, texts), strict=True):
        assert count >= sum(times for text, times in texts if needle in text)


@pytest.mark.parametrize("before", range(0, 60, 7))
@pytest.mark.parametrize("after", [0, 9, 40])
def test_a_needle_with_one_rare_part_is_rare(before, after):
    common = b"/api/v1/namespaces/production/deployments/status/conditions/"
    names = [b"billing", b"search", b"storage"]
    wanted = [common[:before] + name + common[:after] for name in names]
    assert count_needles(wanted, [(wanted[0], 100), (wanted[1], 1)]).tolist()[2] == 0
