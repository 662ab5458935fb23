"""A layout folder in another release's format is recompiled from its change files."""

from pathlib import Path

import pyarrow as pa
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline.building.fragments import FragmentWriter
from pubsub_cluster.pipeline.building.parts import make_changes, place
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.pipeline.reading.rows import COLUMNS
from pubsub_cluster.pipeline.storage import cache
from pubsub_cluster.pipeline.storage.layouts import open_layout
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.storage import layout_folder
from pubsub_cluster.storage.layout_folder import LayoutGeneration, PartInfo
from pubsub_cluster.storage.packed_file import PackedWriter

ROWS = [{"id": f"s{n}", "owner": f"o{n}", "expr": f"a > {n}", "handle": 20 - n} for n in range(8)]
ROWS[1]["valid_until"] = 5
MATCHING = [5, 4, 3, 2, 0]


@pytest.fixture
def old(tmp_path: Path) -> LayoutGeneration:
    """Four change files, and two parts of which this release can read nothing."""
    number, folder = layout_folder.begin_generation(tmp_path / "layout")
    writer = FragmentWriter(tmp_path, EMPTY_SCHEMA, has_handles=True, fragment_rows=2)
    batches = pa.Table.from_pylist(ROWS, pa.schema(COLUMNS)).to_batches(2)
    (placed,) = place([file for batch in batches for file in writer.add(batch)], 1)
    changes = tuple(make_changes(tmp_path, one, folder / f"changes-{one.first}.packed") for one in placed)
    parts = PartInfo("part-0.packed", 2, 1), PartInfo("part-1.packed", 6, 1)
    for part in parts:
        with PackedWriter(folder / part.file, layout_folder.PART_KIND) as file:
            file.finish({"versions": [1, 1]})
    facts = {"version": 8, "next_handle": 21, "build": "old"}
    made = LayoutGeneration(folder, number, EMPTY_SCHEMA, parts, facts, changes)
    layout_folder.publish_generation(folder.parent, made)
    return made


def test_the_pipeline_upgrades_a_copy(
    old: LayoutGeneration, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache, "cache_roots", lambda: [tmp_path / "cache"])
    upgraded = open_layout(old.folder.parent, None)
    assert all(map(layout_folder.is_current, upgraded.paths)) and not any(
        map(layout_folder.is_current, old.paths)
    )
    for generation in (old, upgraded):
        engine = PartsEngine(generation, (0, 1))
        found = engine.match(payload_from_dicts([{"a": 6}]), 10)
        assert found.handle.tolist() == [20 - n for n in MATCHING]
        assert engine.texts(found, "owner").to_pylist() == [f"o{n}" for n in MATCHING]


@pytest.mark.cluster
def test_cluster_starts_from_an_old_layout(old: LayoutGeneration) -> None:
    with Cluster(layout=old.folder.parent, pin=False) as cluster, cluster.client() as client:
        assert client.publish([{"a": 6}], ids=True).ids_of(0) == [f"s{n}" for n in MATCHING]


def test_old_layout_without_change_files_is_refused(old: LayoutGeneration) -> None:
    layout_folder.publish_generation(old.folder.parent, old._replace(changes=()))
    with pytest.raises(StoreError, match="no change files"):
        layout_folder.map_part(old.paths[0])
