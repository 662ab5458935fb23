"""`RecentCache` against a plain list."""

import random

import pytest

from pubsub_cluster.base.recent_cache import PARTIES_MAX, RecentCache

COUNT_MAX, SIZE_BYTES_MAX = 5, 20


@pytest.mark.parametrize("party_count", [1, 3, 12])
def test_each_party_keeps_its_latest_entries_within_the_overall_limit(party_count):
    draw, cache, kept = random.Random(party_count), RecentCache(COUNT_MAX, SIZE_BYTES_MAX), []

    def trim(party, times):
        own = [one for one in kept if party in (None, one[0])]
        while len(own) > times * COUNT_MAX or sum(one[2] for one in own) > times * SIZE_BYTES_MAX:
            kept.remove(own.pop(0))

    for key in range(300):
        cache.discard(gone := key - draw.randrange(30))
        kept[:] = [one for one in kept if one[1] != gone]
        party, size_bytes = draw.randrange(party_count), draw.randrange(9)
        cache.add(party, key, f"v{key}", size_bytes)
        kept.append((party, key, size_bytes))
        trim(party, 1)
        trim(None, PARTIES_MAX)
        assert [*filter(None, map(cache.get, range(key + 1)))] == [f"v{one[1]}" for one in kept]
        assert cache.oldest() == f"v{kept[0][1]}"
