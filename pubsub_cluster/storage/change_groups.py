"""Encodes groups of catalogue changes for storage, as MessagePack after one byte that marks the format.

Changes hold subscriptions as users wrote them, so a catalogue can be compiled from them again. A group is a
row of the change log, or a column of a packed file in a backup or layout folder.

Up to 0.8.0, groups had no mark. Such groups are not rewritten; their searches are migrated whenever they are
decoded.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.language.dialects.stored_searches import may_have_search, unstated, with_old_defaults
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.shm.catalogue import NewRows
from pubsub_cluster.storage.packed_file import PackedFile, PackedWriter

SUBSCRIBE, UPDATE, UNSUBSCRIBE = 1, 2, 3
ADDED = {SUBSCRIBE: 1, UPDATE: 0, UNSUBSCRIBE: -1}  # subscriptions, by operation
GROUP_CHANGES = 1_000
"""Changes per group; writing one blocks other writers for a few milliseconds."""
EDITED = 0  # equals no digest, so the next apply restores the subscription
SEARCHED_MAX = 32  # for more changes of one group, decoding all is faster than searching for each
_GROUP = "changes-"
_MARK = b"\xc1"
"""Begins each group whose searches have today's defaults. MessagePack never uses this byte."""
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
    queue : tuple of str
        The queues that it names.
    since : int
        The version that last created, edited, resumed or renewed it; 0 for this one. See ``notify_new``.
    checksum : int
        By which stored alerts know its rule, if that has only been respelt; 0 for that of `expression`.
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
    queue: tuple[str, ...] = ()
    since: int = 0
    checksum: int = 0


def recovery_condition(expression: bytes | None, clear_when: bytes | None) -> bytes:
    """Return what `compile_condition` takes for events that fail an expression and satisfy `clear_when`."""
    return (expression or b"") + RECOVERY_SEPARATOR + (clear_when or b"")


def text_size_bytes(change: Change) -> int:
    """Return the size of a change's expressions and metadata."""
    return len(change.expression or b"") + len(change.metadata or b"") + len(change.clear_when or b"")


def column_of(changes: Sequence[Change], field: str) -> list[Any]:
    """Return one field of each change."""
    return list(map(attrgetter(field), changes))


def checksummed_expressions(changes: Sequence[Change]) -> list[bytes]:
    """Return the expressions in the spelling from which an alert's checksum of its rule is computed."""
    return unstated([one.expression or b"" for one in changes])


def new_rows(changes: Sequence[Change], forms: Sequence[Form]) -> NewRows:
    """Return the catalogue rows of changes that each add one."""
    column = partial(column_of, changes)
    return NewRows(
        column("handle"), column("subscription_id"), column("owner"), forms, column("valid_from"),
        column("valid_until"),
    )  # fmt: skip


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Change]).decode
_decode_one = msgspec.msgpack.Decoder(Change).decode
_split = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def encode_changes(changes: Sequence[Change]) -> bytes:
    """Encode a group of changes."""
    return _MARK + _encode(changes)


NO_CHANGES = encode_changes([])


def decode_changes(body: bytes, path: Path, versions: Sequence[int] | None = None) -> list[Change]:
    """Decode a group of changes, or only those with the given ascending `versions`.

    Raises
    ------
    StoreError
        The group is damaged.
    """
    is_marked = body.startswith(_MARK)
    packed = memoryview(body)[is_marked:]
    try:
        changes = _decode(packed) if versions is None else _picked(packed, versions)
    except (ValueError, msgspec.MsgspecError) as error:
        raise StoreError(
            "a group of changes cannot be read",
            seen=f"{error} ({path})",
            remedy="The file is damaged: restore it from a backup.",
        ) from error
    return changes if is_marked or not may_have_search(body) else list(map(_migrated, changes))


def _migrated(change: Change) -> Change:
    """Keep the meaning of a change's searches. Its set's definition now means something else."""
    stored = change.expression, change.clear_when
    expression, clear_when = (one and with_old_defaults(one) for one in stored)
    if (expression, clear_when) == stored:
        return change
    member = change.member and (change.member[0], EDITED)
    return msgspec.structs.replace(change, expression=expression, clear_when=clear_when, member=member)


def _picked(body: memoryview, versions: Sequence[int]) -> list[Change]:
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
        file.add(f"{_GROUP}{number}", np.frombuffer(encode_changes(changes), np.uint8))


def group_names(file: PackedFile) -> list[str]:
    """Return the names of the columns that hold groups, in order."""
    return [f"{_GROUP}{number}" for number in range(sum(name.startswith(_GROUP) for name in file.names()))]


def has_old_groups(file: PackedFile) -> bool:
    """Return whether a packed file has groups of 0.8.0 or earlier."""
    return any(file.column(name)[0] != _MARK[0] for name in group_names(file)[:1])


def check_groups(file: PackedFile) -> None:
    """Raise `StoreError` if a group is damaged. The cache in a saved engine is optional, so not checked."""
    for name in group_names(file):
        file.column(name)


def read_groups(file: PackedFile) -> Iterator[tuple[bytes, list[Change]]]:
    """Yield the groups of a packed file, as bytes and as changes; raises `StoreError`."""
    for name in group_names(file):
        body = file.column(name).tobytes()
        yield body, decode_changes(body, file.path)
