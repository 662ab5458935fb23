"""The size of the second-level cache, as Linux reports it."""

from pathlib import Path

import pytest

from pubsub_cluster.system.cpu_caches import USUAL_SECOND_LEVEL_BYTES, second_level_bytes


@pytest.mark.parametrize(
    ("caches", "expected"),
    [
        ([("1", "32K"), ("1", "48K"), ("2", "2048K"), ("3", "300M")], 2 << 20),
        ([("2", "1M")], 1 << 20),
        ([("1", "32K"), ("3", "32768K")], USUAL_SECOND_LEVEL_BYTES),
        ([("2", "0K")], USUAL_SECOND_LEVEL_BYTES),
        ([("2", "much")], USUAL_SECOND_LEVEL_BYTES),
        ([("2", "")], USUAL_SECOND_LEVEL_BYTES),
        ([], USUAL_SECOND_LEVEL_BYTES),
    ],
)
def test_second_level_cache_size_is_read_from_sysfs(
    tmp_path: Path, caches: list[tuple[str, str]], expected: int
) -> None:
    (tmp_path / "index9").mkdir()  # no information
    for number, (level, size) in enumerate(caches):
        folder = tmp_path / f"index{number}"
        folder.mkdir()
        (folder / "level").write_text(f"{level}\n")
        (folder / "size").write_text(f"{size}\n")
    assert second_level_bytes(tmp_path) == expected
