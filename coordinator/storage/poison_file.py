"""The file of a batch that crashed workers: one line of JSON, then the batch's buffers."""

import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.protocol.messages import Buffer
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked
from pubsub_cluster.storage.packed_file import write_atomically

POISON_DIR = "poison"
POISON_PATTERN = "*.batch"
POISON_FORMAT = 1


def write_poison_file(path: Path, facts: dict[str, Any], buffers: Sequence[Buffer]) -> None:
    """Write the file; raises `OSError`."""
    data = b"".join(buffers)
    sizes = [memoryview(buffer).nbytes for buffer in buffers]
    line = {"format": POISON_FORMAT, **facts, "buffer_sizes": sizes, "buffers_crc": zlib.crc32(data)}
    write_atomically(path, encode_checked(line) + b"\n" + data)


def read_poison_file(path: Path) -> tuple[dict[str, Any], bytes]:
    """Return the first line and the joined buffers; raise `StoreError` if the file is damaged."""
    try:
        line, _, data = path.read_bytes().partition(b"\n")
        facts = decode_checked(line, is_required=b'"buffers_crc"' in line)  # older files have no checksums
        if facts.get("buffers_crc", zlib.crc32(data)) != zlib.crc32(data):
            raise ValueError("the buffers have a wrong checksum")
    except (OSError, ValueError) as error:
        raise StoreError(f"{path} cannot be read", seen=str(error), remedy="Delete it.") from None
    return facts, data
