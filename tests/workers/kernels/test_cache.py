"""The cache of compiled kernels never serves stale, damaged or foreign code."""

import ast
import os
import shutil
from pathlib import Path

import pytest

from pubsub_cluster.workers.compilation.store import KernelStore, is_trusted
from pubsub_cluster.workers.kernels import _sources

SOURCES = {
    "top.py": "from pubsub_cluster.sub import (  # (a comment)\n    first,\n    second as other,\n)\n",
    "sub/__init__.py": "",
    "sub/first.py": "from pubsub_cluster.constants import LIMIT\n",
    "sub/second.py": "import pubsub_cluster.top\n",
    "constants.py": "LIMIT = 1\n",
    "sub/unused.py": "",
}


@pytest.mark.parametrize("edited", SOURCES)
def test_the_digest_depends_on_imported_sources_only(edited: str, tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    (old / "sub").mkdir(parents=True)
    for name, text in SOURCES.items():
        (old / name).write_text(text)
    shutil.copytree(old, new)
    (new / edited).write_text(SOURCES[edited] + "MORE = 2\n")
    is_same = _sources.source_digest(old / "top.py", old) == _sources.source_digest(new / "top.py", new)
    assert is_same == (edited == "sub/unused.py")


@pytest.mark.long
def test_no_import_of_a_kernel_module_is_overlooked() -> None:
    modules = (_sources.PACKAGE / "workers" / "kernels").rglob("*.py")
    for path in set().union(*map(_sources.imported_sources, modules)):
        found = _sources.imported_sources(path)
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom):
                assert node.level == 0, path
                for name in (node.module, *(f"{node.module}.{alias.name}" for alias in node.names)):
                    file = _sources.PACKAGE.parent / f"{name.replace('.', '/')}.py"
                    assert file in found or not file.exists(), (path, name)


def test_a_damaged_file_is_a_miss(tmp_path: Path) -> None:
    store = KernelStore([tmp_path])
    assert store.write("a", b"code") and store.read("a") == b"code"
    path = tmp_path / "kernels" / "a"
    whole = path.read_bytes()
    for damaged in (b"", whole[:-1], whole[:-1] + b"x"):
        path.write_bytes(damaged)
        assert store.read("a") is None


@pytest.mark.parametrize("exposed", ["kernels", "kernels/a"])
def test_what_other_users_can_write_is_not_read(exposed: str, tmp_path: Path) -> None:
    KernelStore([tmp_path]).write("a", b"code")
    (tmp_path / exposed).chmod(0o777)
    assert KernelStore([tmp_path]).read("a") is None


def test_root_is_trusted_and_other_users_are_not(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "getuid", lambda: 54_321)
    for owner, expected in ((0, True), (54_321, True), (54_322, False)):
        assert is_trusted(os.stat_result((0o644, 0, 0, 1, owner, 0, 0, 0, 0, 0))) == expected


def test_a_read_only_root_is_read_and_the_next_one_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    image, home = tmp_path / "image", tmp_path / "home"
    KernelStore([image]).write("a", b"code")
    # Permission bits would not stop root.
    monkeypatch.setattr(os, "access", lambda path, mode: mode != os.W_OK or path.parent != image)
    alone, both = KernelStore([image]), KernelStore([image, home])
    assert alone.read("a") == both.read("a") == b"code"
    assert not alone.write("b", b"more") and both.write("b", b"more")
    assert (alone.read("b"), both.read("b")) == (None, b"more")
