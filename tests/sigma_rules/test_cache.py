"""The rule cache returns what parsing returns, and never a stale entry."""

import shutil
from pathlib import Path

import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.sigma_rules import cache
from pubsub_cluster.sigma_rules.logsources import default_logsources
from pubsub_cluster.sigma_rules.rules import RuleSet

pytest.importorskip("sigma")


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(cache, "cache_roots", lambda: [tmp_path])
    monkeypatch.setattr(cache, "RULES_MIN", 1)
    monkeypatch.setattr(cache, "ENTRIES_MAX", 2)
    shutil.copytree(Path(__file__).parents[1] / "data" / "logs" / "v2", tmp_path / "v2")
    (tmp_path / "v2" / "pipeline.yml").rename(tmp_path / "pipeline.yml")
    return tmp_path


def load(folder: Path, *assumed: str) -> RuleSet:
    table = default_logsources().assuming(assumed)
    return cache.cached_rules([folder / "v2"], table, DEFAULT_LIMITS, [folder / "pipeline.yml"])


def test_a_second_load_does_not_parse(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = load(folder)
    assert first.rules and first.refused and first.not_applicable and first.warnings
    monkeypatch.delattr(cache, "load_rules")
    assert repr(load(folder)) == repr(first)


def test_every_input_is_part_of_the_key(folder: Path) -> None:
    assert load(folder) != load(folder, "process_creation")
    for name, old, new in (("pipeline.yml", "backup", "BACKUQ"), ("v2/hour.yml", "At ten", "At TEN")):
        (folder / name).write_text((folder / name).read_text().replace(old, new))
        assert new in repr(load(folder))
    assert len(list((folder / "rules").iterdir())) == 2


def test_a_damaged_entry_is_replaced(folder: Path) -> None:
    first = load(folder)
    (entry,) = (folder / "rules").iterdir()
    entry.write_bytes(entry.read_bytes().replace(b"demo", b"dame"))
    assert load(folder) == first
