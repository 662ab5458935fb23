"""Processes that start together share the compiling of kernels."""

import functools
from pathlib import Path

import pytest

from pubsub_cluster.workers.compilation.store import KernelStore
from pubsub_cluster.workers.kernels import _cache, _jit


def test_part_locked_by_another_process_is_compiled_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = KernelStore([tmp_path])
    monkeypatch.setattr(_cache, "STORE", store)
    seen: list[str] = []
    with store.lock("a"):
        _jit.compile_cooperatively({part: functools.partial(seen.append, part) for part in "abc"})
    assert seen == ["b", "c", "a"]


def test_a_failure_releases_the_lock(tmp_path: Path) -> None:
    store = KernelStore([tmp_path])
    with pytest.raises(KeyError), store.lock("a"), store.lock("a", wait_s=0) as is_held:
        assert not is_held
        raise KeyError
    with store.lock("a", wait_s=0) as is_held:
        assert is_held


def test_without_a_folder_each_process_compiles_for_itself(tmp_path: Path) -> None:
    store = KernelStore([tmp_path])
    (tmp_path / "kernels").rmdir()
    with store.lock("a") as is_held:
        assert is_held
    assert not store.write("a", b"code")
