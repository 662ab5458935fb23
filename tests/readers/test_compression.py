"""Compressed data of many members: its content is whole, and the work for it is limited."""

import bz2
import gzip
import importlib
import itertools
import lzma
import random

import pytest

from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.readers import compression, containers
from pubsub_cluster.readers.compression import COMPRESSIONS, Allowance, decompressed
from tests.readers.reading import Read

ZSTD = list(COMPRESSIONS)[1]
PACKERS = {
    "gzip": gzip.compress,
    ZSTD: importlib.import_module(ZSTD).compress,
    "bz2": bz2.compress,
    "lzma": lambda data: lzma.compress(data, preset=0),
}
BODY_BYTES = 16 << 20


@pytest.fixture
def work(monkeypatch):
    """Counts the decompressors that are made, and the bytes that they are given."""
    counts, factory = {"members": 0, "bytes": 0}, compression._decompressor_factory

    class Counting:
        def __init__(self, module):
            counts["members"] += 1
            self._member = factory(module)()

        def decompress(self, data, size_bytes_max):
            piece = self._member.decompress(data, size_bytes_max)
            counts["bytes"] += len(data) - len(self._member.unused_data)
            return piece

        def __getattr__(self, name):
            return getattr(self._member, name)

    monkeypatch.setattr(compression, "_decompressor_factory", lambda module: lambda: Counting(module))
    return counts


@pytest.mark.parametrize("module", PACKERS)
def test_the_content_does_not_depend_on_members_padding_or_chunks(module):
    rng = random.Random(1)
    for _ in range(8):
        parts = [rng.choice([b"", b"\0\n", rng.randbytes(40_000), b" " * (512 << 10)]) for _ in range(4)]
        data = b"".join(PACKERS[module](part) + rng.choice([b"", b"\0" * 4, b"\n"]) for part in parts)
        cuts = [0, *sorted(rng.choices(range(len(data)), k=9)), len(data)]
        chunks = (data[start:stop] for start, stop in itertools.pairwise(cuts))
        assert b"".join(decompressed(chunks, module, lambda: None)) == b"".join(parts)


@pytest.mark.parametrize("module", PACKERS)
def test_a_cut_off_or_damaged_last_member_is_reported(module):
    member = PACKERS[module](b'{"n": 1}\n')
    for last in (*(member[:size] for size in range(1, len(member))), b"x" + member[1:]):
        read = Read(member + last)
        assert read.events[0] == {"n": 1} and "cannot be read" in read.errors


@pytest.mark.parametrize("module", COMPRESSIONS)
@pytest.mark.parametrize(("content", "opened_count"), [(b"", 1_000), (b" " * 60, 3_000)])
def test_a_message_of_tiny_members_is_refused_early(module, content, opened_count, work, monkeypatch):
    monkeypatch.setattr(compression, "MEMBERS_MAX", 3_000)
    member = PACKERS[module](content)
    with pytest.raises(LimitError, match="too many members"):
        Allowance(BODY_BYTES).unpacked(member * 50_000)
    assert work["members"] == opened_count


def test_the_parts_of_one_message_share_the_limit_on_members():
    allowance, part = Allowance(BODY_BYTES), gzip.compress(b"") * 600
    assert allowance.unpacked(part) == b""
    with pytest.raises(LimitError):
        allowance.unpacked(part)


@pytest.mark.parametrize(
    ("start", "filler"),
    [
        (gzip.compress(b"")[:10], b"\0\0\0\xff\xff"),
        (b"\x1f\x8b\x08\x08" + bytes(6), b"n"),
        (b"\x28\xb5\x2f\xfd\0\0", bytes(3)),
    ],
    ids=["gzip blocks", "gzip name", "zstd blocks"],
)
def test_a_message_of_empty_blocks_is_refused_early(start, filler, work):
    with pytest.raises(LimitError, match="exceeds its content"):
        Allowance(BODY_BYTES).unpacked(start + filler * (BODY_BYTES // len(filler)))
    assert work["bytes"] <= compression.OVERHEAD_BYTES_MAX


@pytest.mark.long
@pytest.mark.parametrize("module", COMPRESSIONS)
def test_a_full_batch_may_have_a_member_for_each_event(module):
    event = b'{"n": 1}\n'
    assert Allowance(BODY_BYTES).unpacked(PACKERS[module](event) * 65_536) == event * 65_536
    with pytest.raises(EventError, match="damaged"):
        Allowance(BODY_BYTES).unpacked(PACKERS[module](event)[:-1])


@pytest.mark.parametrize("module", PACKERS)
def test_empty_members_count_towards_the_expansion_of_a_file(module, work, monkeypatch):
    monkeypatch.setattr(containers, "UNCHECKED_SIZE_BYTES", 2 << 20)
    members = PACKERS[module](b"") * 20_000
    assert "--expansion-max" in Read(bz2.compress(members)).errors
    assert work["members"] <= (2 << 20) // containers.MEMBER_COST_BYTES
    assert len(Read(PACKERS[module](b'{"n": 1}\n') * 2_000).events) == 2_000
