"""`SplitDict` against a plain dictionary."""

from random import Random

from pubsub_cluster.base import split_dict


def test_it_equals_a_dictionary_and_its_parts_stay_few_and_small(monkeypatch):
    monkeypatch.setattr(split_dict, "PART_ITEMS_MAX", 10)
    draw, plain, split = Random(1), {}, split_dict.SplitDict()
    for step in range(2_000):
        key = str(draw.randrange(50))
        if draw.random() < 0.3:
            assert split.pop(key, None) == plain.pop(key, None)
        else:
            split[key] = plain[key] = step
        assert split.joined() == plain and len(split) == len(plain)
    assert split == plain and len(split.parts) <= 5 and max(map(len, split.parts)) <= 10
