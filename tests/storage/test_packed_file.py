"""Packed files are synced in steps and keep their contents."""

import errno
import os
import resource
from pathlib import Path

import numpy as np
import pytest

from pubsub_cluster.storage.packed_file import STEP_SIZE_BYTES, PackedWriter, opened, write_atomically
from tests.support.systems import replaced_syncs


def test_file_is_synced_in_bounded_steps(tmp_path: Path) -> None:
    """The bytes written between two syncs are bounded for any column sizes."""
    sizes: list[int] = []

    def fsync(descriptor: int) -> None:
        sizes.append(os.fstat(descriptor).st_size)

    columns = {"large": np.arange(3 * STEP_SIZE_BYTES // 8 + 5)}
    columns |= {f"small {number}": np.full(STEP_SIZE_BYTES // 32, number) for number in range(9)}
    columns["empty"] = np.zeros(0)
    path = tmp_path / "columns"
    with replaced_syncs(fsync), PackedWriter(path, "test") as file:
        for name, column in columns.items():
            file.add(name, column)
        size_bytes = file.finish({})
    assert sizes.index(size_bytes) == len(sizes) - 2, "the last two are of the whole file and of its folder"
    assert np.diff(sizes[:-1], prepend=0).max() < 2 * STEP_SIZE_BYTES
    with opened(path, "test") as packed:
        for name, column in columns.items():
            assert np.array_equal(packed.column(name), column)


def test_full_disk_leaves_no_file(tmp_path: Path) -> None:
    most = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, most[1]))
    try:
        for size_bytes in (99_900, 200_000):  # fail in the buffered tail, or early
            with pytest.raises(OSError) as raised, PackedWriter(tmp_path / "columns", "test") as file:
                file.add("column", np.zeros(size_bytes, np.uint8))
                file.finish({})
            assert raised.value.errno == errno.EFBIG
            assert not os.listdir(tmp_path)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, most)


def test_a_failed_write_names_the_file(tmp_path: Path) -> None:
    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with (
        replaced_syncs(full),
        pytest.raises(OSError) as packed,
        PackedWriter(tmp_path / "file", "test") as file,
    ):
        file.finish({})
    with replaced_syncs(full), pytest.raises(OSError) as small:
        write_atomically(tmp_path / "file", b"text")
    assert packed.value.filename == small.value.filename == str(tmp_path / "file")
    assert not list(tmp_path.iterdir())


def test_an_interrupt_while_opening_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(descriptor: int, _: str) -> None:
        os.close(descriptor)
        raise KeyboardInterrupt

    monkeypatch.setattr(os, "fdopen", interrupted)
    with pytest.raises(KeyboardInterrupt), PackedWriter(tmp_path / "file", "test"):
        pass
    assert not list(tmp_path.iterdir())


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_an_interrupt_that_skips_the_exit_leaves_no_file(tmp_path: Path) -> None:
    PackedWriter(tmp_path / "file", "test", concurrent=True).__enter__()
    assert not list(tmp_path.iterdir())
