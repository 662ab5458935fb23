"""Layout folders written when layouts could hold a tree still open and match.

The archive has two folders built by commit 71658a7, with and without a tree. Subscription ``box{n}``, n < 60,
is ``x between n % 10 and n % 10 + 3 and y between n // 10 and n // 10 + 2``; handles follow the ids.
"""

import tarfile
from pathlib import Path

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.storage.layout_folder import map_part, open_folder

EVENTS = [{"x": x, "y": y} for x in range(-1, 14) for y in range(-1, 9)]
BOXES = list(enumerate(sorted(range(60), key=str), start=1))
EXPECTED = [
    [handle for handle, n in BOXES if 0 <= event["x"] - n % 10 <= 3 and 0 <= event["y"] - n // 10 <= 2]
    for event in EVENTS
]


@pytest.fixture(params=["tree", "tables"])
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    with tarfile.open(Path(__file__).parents[1] / "vectors" / "released_layouts.tar.gz") as archive:
        archive.extractall(tmp_path)
    return tmp_path / str(request.param)


def test_a_released_layout_needs_a_new_index(folder: Path) -> None:
    assert map_part(open_folder(folder).paths[0]).layout is None


def test_pipeline_matches_with_a_released_layout(folder: Path) -> None:
    pytest.importorskip("pyarrow", reason="the extra `spark` is not installed")
    from pubsub_cluster.pipeline.matching.engine import PartsEngine

    found = PartsEngine(open_folder(folder), (0,)).match(payload_from_dicts(EVENTS), 0)
    assert [found.handle[found.event == index].tolist() for index in range(len(EVENTS))] == EXPECTED


@pytest.mark.cluster
def test_cluster_matches_with_a_released_layout(folder: Path) -> None:
    with Cluster(layout=folder, pin=False) as cluster, cluster.client() as client:
        assert [handles.tolist() for handles in client.publish(EVENTS)] == EXPECTED
