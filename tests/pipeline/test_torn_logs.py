"""What a start removes from Spark's logs, and what it refuses. `tests/external/power` has real streams."""

import zlib

import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.storage.files import remove
from pubsub_cluster.pipeline.streaming.ownership import QUERY_FILE, claim
from pubsub_cluster.pipeline.streaming.records import BatchRecord, write_batch
from pubsub_cluster.pipeline.streaming.torn_logs import remove_torn_files

LISTED = b'v1\n{"path":"a"}' + b'\n{"path":"further"}' * 300
DAMAGES = {
    "empty": lambda file: (file.write_bytes(b""), checksums(file).write_bytes(b"")),
    "zeros": lambda file: (file.write_bytes(bytes(20)), checksums(file).unlink()),
    "short": lambda file: file.write_bytes(file.read_bytes()[:-1]),
    "one page": lambda file: (file.write_bytes(LISTED[:4_096]), checksums(file).unlink()),
}


def checksums(file):
    return file.with_name(f".{file.name}.crc")


def write(file, data):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)
    sums = [zlib.crc32(data[at : at + 512]).to_bytes(4, "big") for at in range(0, len(data), 512)]
    checksums(file).write_bytes(b"".join([b"crc\0\0\0\2\0", *sums]))


def fill(checkpoint, done_count, lead=0):
    """Spark has logged one more micro-batch, which the stream has not seen. The source's numbers may lead."""
    write(checkpoint / "metadata", b'{"id":"query"}')
    for number in range(done_count + 1 + lead):
        write(checkpoint / f"sources/0/{number}", LISTED)
    for number in range(done_count + 1):
        write(checkpoint / f"offsets/{number}", b'v1\n{}\n{"logOffset":%d}' % (number + lead))
    for number in range(done_count):
        write(checkpoint / f"commits/{number}", b"v1\n{}")
        write_batch(checkpoint, BatchRecord(number, "rules", 1, 0))


def removed_from(checkpoint):
    before = set(checkpoint.rglob("*"))
    remove_torn_files(checkpoint)
    gone = before - set(checkpoint.rglob("*"))
    files = {one for one in gone if one.suffix != ".crc"}
    assert not any(checksums(one).exists() for one in files)
    return {str(one.relative_to(checkpoint)) for one in files}


@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize(
    ("done_count", "lead", "torn", "others"),
    [
        (2, 0, [], []),
        (2, 0, ["commits/1"], []),
        (2, 0, ["offsets/2"], []),
        (2, 0, ["commits/1", "offsets/2", "sources/0/2"], []),
        (2, 1, ["sources/0/3"], ["offsets/2"]),
        (0, 0, ["metadata"], ["offsets/0"]),
    ],
)
def test_only_what_was_never_committed_is_removed(tmp_path, damage, done_count, lead, torn, others):
    fill(tmp_path, done_count, lead)
    for name in torn:
        DAMAGES[damage](tmp_path / name)
    assert removed_from(tmp_path) == {*torn, *others}
    assert not removed_from(tmp_path)


@pytest.mark.parametrize(
    ("torn", "has_begun"),
    [
        (["offsets/2"], True),
        (["sources/0/3"], True),
        (["commits/1"], True),
        (["commits/0", "commits/1"], False),
        (["offsets/1", "offsets/2"], False),
        (["sources/0/2"], False),
    ],
)
def test_other_damage_is_refused_and_left(tmp_path, torn, has_begun):
    fill(tmp_path, 2, lead=1)
    if has_begun:
        write_batch(tmp_path, BatchRecord(2, "rules", 1, 0))
    for name in torn:
        DAMAGES["empty"](tmp_path / name)
    before = set(tmp_path.rglob("*"))
    with pytest.raises(StoreError, match=f"(?s){torn[0]} is missing or incomplete.*go back"):
        remove_torn_files(tmp_path)
    assert set(tmp_path.rglob("*")) == before


def test_kafkas_first_offsets_go_only_before_the_first_micro_batch(tmp_path):
    fill(tmp_path, 0)
    write(tmp_path / "offsets/0", b'v1\n{}\n{"topic":{"0":7}}')
    write(tmp_path / "sources/0/0", b'\0v1\n{"topic":{"0":5}}')
    checksums(tmp_path / "sources/0/0").unlink()
    assert not removed_from(tmp_path)
    (tmp_path / "sources/0/0").write_bytes(b"")
    assert removed_from(tmp_path) == {"offsets/0", "sources/0/0"}


def test_a_torn_claim_of_the_output_names_no_other_query(tmp_path):
    fill(tmp_path / "checkpoint", 0)
    write(tmp_path / "output" / QUERY_FILE, bytes(36))
    claim(tmp_path / "output", tmp_path / "checkpoint")


def test_the_callers_state_goes_only_if_it_has_no_rows(tmp_path):
    fill(tmp_path, 0)
    for name in ("0/_metadata/metadata", "0/0/1.delta"):
        write(tmp_path / "state" / name, b"v1")
    assert not removed_from(tmp_path)
    remove(tmp_path / "state/0/0")
    assert "state" in removed_from(tmp_path)
