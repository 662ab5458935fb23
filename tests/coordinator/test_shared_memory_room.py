"""How much shared memory the status reports as missing."""

import pytest

from pubsub_cluster.coordinator.handlers.status import lacking_bytes

MIB = 1 << 20


@pytest.mark.parametrize(
    ("copies", "free_mib", "lacking_mib"),
    [
        ({}, 34, 0),
        ({}, 33, 1),
        ({}, 0, 34),
        ({"layout-3": 6}, 28, 0),  # a rebuild does not change the answer while it runs
        ({"catalogue-2": 20, "layout-3": 10, "layout-4": 10}, 3, 1),
    ],
)
def test_a_rebuild_needs_room_for_the_catalogue_and_its_index(copies, free_mib, lacking_mib):
    segments = {"slab-1": 100, "catalogue-1": 20, "layout-2": 10} | copies
    sizes = {name: size_mib * MIB for name, size_mib in segments.items()}
    assert lacking_bytes(sizes, free_mib * MIB) == lacking_mib * MIB
    assert lacking_bytes(sizes, None) == 0
