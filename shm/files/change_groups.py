"""The stored format of catalogue changes: groups encoded as MessagePack.

A group is a row of the change log, or a column of a packed file in a backup or layout folder.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.shm.catalogue import NewRows
from pubsub_cluster.shm.files.packed_file import PackedFile, PackedWriter

SUBSCRIBE, UPDATE, UNSUBSCRIBE = 1, 2, 3
ADDED = {SUBSCRIBE: 1, UPDATE: 0, UNSUBSCRIBE: -1}  # subscriptions, by operation
GROUP_CHANGES = 1_000
"""Changes per group; writing one blocks other writers for a few milliseconds."""
EDITED = 0  # equals no digest, so the next apply restores the subscription
SEARCHED_MAX = 32  # for more changes of one group, decoding all is faster than searching for each
_GROUP = "changes-"
RECOVERY_SEPARATOR = b"\0"  # JSON never has it


class Change(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """One change of the catalogue. It is stored as an array, so new fields go last and need a default.

    Attributes
    ----------
    version : int
        Strictly increasing.
    operation : int
        SUBSCRIBE, UPDATE or UNSUBSCRIBE.
    handle : int
    subscription_id, owner : str
    expression : bytes or None
        JSON form (or a JSON string with the text form); None for UNSUBSCRIBE.
    valid_from, valid_until : int or None
        Microseconds since the epoch.
    metadata : bytes or None
        JSON; None if absent, as in older logs.
    enabled : bool
        False while the subscription is paused. Its catalogue row then has no clauses.
    member : (str, int) or None
        The name of its set, and the digest that it was applied with; `EDITED` after any other update.
    clear_when : bytes or None
        Encoded like `expression`. Only keyed queues use it, so it is not in the catalogue.
    """

    version: int
    operation: int
    handle: int
    subscription_id: str
    owner: str
    expression: bytes | None
    valid_from: int | None
    valid_until: int | None
    metadata: bytes | None = None
    enabled: bool = True
    member: tuple[str, int] | None = None
    clear_when: bytes | None = None


def recovery_condition(expression: bytes | None, clear_when: bytes | None) -> bytes:
    """Return what `compile_condition` takes for events that fail an expression and satisfy `clear_when`."""
    return (expression or b"") + RECOVERY_SEPARATOR + (clear_when or b"")


def text_size_bytes(change: Change) -> int:
    """Return the size of a change's expressions and metadata."""
    return len(change.expression or b"") + len(change.metadata or b"") + len(change.clear_when or b"")


def column_of(changes: Sequence[Change], field: str) -> list[Any]:
    """Return one field of each change."""
    return list(map(attrgetter(field), changes))


def new_rows(changes: Sequence[Change], forms: Sequence[Form]) -> NewRows:
    """Return the catalogue rows of changes that each add one."""
    column = partial(column_of, changes)
    return NewRows(
        column("handle"), column("subscription_id"), column("owner"), forms, column("valid_from"),
        column("valid_until"),
    )  # fmt: skip


encode_changes = msgspec.msgpack.Encoder().encode
NO_CHANGES = encode_changes([])
_decode = msgspec.msgpack.Decoder(list[Change]).decode
_decode_one = msgspec.msgpack.Decoder(Change).decode
_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def decode_changes(body: bytes, path: Path, versions: Sequence[int] | None = None) -> list[Change]:
    """Decode a group of changes, or only those with the given ascending `versions`.

    Raises
    ------
    StoreError
        The group is damaged.
    """
    try:
        return _decode(body) if versions is None else _picked(body, versions)
    except (ValueError, msgspec.MsgspecError) as error:
        raise StoreError(
            "a group of changes cannot be read",
            seen=f"{error} ({path})",
            remedy="The file is damaged: restore it from a backup.",
        ) from error


def _picked(body: bytes, versions: Sequence[int]) -> list[Change]:
    wanted = set(versions)
    if len(versions) <= SEARCHED_MAX:
        parts = _split(body)
        places = {bisect_left(parts, one, key=lambda part: _decode_one(part).version) for one in versions}
        changes = [_decode_one(parts[place]) for place in sorted(places) if place < len(parts)]
    else:
        changes = _decode(body)
    return [change for change in changes if change.version in wanted]


def write_groups(file: PackedWriter, groups: Iterable[list[Change]]) -> None:
    """Append groups of changes to a packed file."""
    for number, changes in enumerate(groups):
        file.has_clear_when |= any(column_of(changes, "clear_when"))
        file.add(f"{_GROUP}{number}", np.frombuffer(encode_changes(changes), np.uint8))


def group_names(file: PackedFile) -> list[str]:
    """Return the names of the columns that hold groups, in order."""
    return [f"{_GROUP}{number}" for number in range(sum(name.startswith(_GROUP) for name in file.names()))]


def check_groups(file: PackedFile) -> None:
    """Raise `StoreError` if a group is damaged. The cache in a saved engine is optional, so not checked."""
    for name in group_names(file):
        file.column(name)


def read_groups(file: PackedFile) -> Iterator[tuple[bytes, list[Change]]]:
    """Yield the groups of a packed file, as bytes and as changes; raises `StoreError`."""
    for name in group_names(file):
        body = file.column(name).tobytes()
        yield body, decode_changes(body, file.path)
