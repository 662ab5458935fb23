"""A small disk that a test can fill."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

DISK_SIZE_BYTES = 3 << 20


@pytest.fixture
def small_disk(tmp_data_dir: Path) -> Iterator[Path]:
    """A file system of three megabytes."""
    disk = tmp_data_dir / "disk"
    disk.mkdir()
    options = ["-t", "tmpfs", "-o", f"size={DISK_SIZE_BYTES},mode=0700", "tmpfs"]
    done = subprocess.run(["mount", *options, str(disk)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"cannot mount here: {done.stderr.strip()}")
    try:
        yield disk
    finally:
        subprocess.run(["umount", "--lazy", str(disk)], check=True)


def fill(disk: Path, name: str = "filler") -> Path:
    """Fill a disk; return the filler file."""
    filler = disk / name
    with filler.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4_096))
        except OSError:
            return filler


def items(first: int, count: int) -> list[dict[str, str]]:
    """Return subscriptions that take some room: item i matches x = i."""
    return [
        {"id": f"n{i}", "expr": f'x = {i} AND item != "{"u" * 400}"'} for i in range(first, first + count)
    ]
