"""What the poll loop asks of the stored alert state, and what it gets back."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

import msgspec

from pubsub_cluster.alerts.packing import Packs

WITHDRAWAL_SIZE_BYTES = 16


class Withdrawal(msgspec.Struct, array_like=True, gc=False):
    """A notification that leaves a digest.

    Attributes
    ----------
    successor : int
        The sequence of the one that has the same thing's later event, or 0.
    is_update : bool
        The successor has no news of its own.
    """

    queue: int
    sequence: int
    successor: int
    is_update: bool


class Update(msgspec.Struct):
    """The new state of some keys. It is part of a record; as a job of its own, it is written ahead of one.

    Attributes
    ----------
    keys : sequence of int
        Their earlier packs are deleted. Further updates of the same storm may add more packs for them.
    nonce : int
        Of the publication. The update of its record makes those count that were written ahead.
    origins, passed : sequence of int
        See `Origins`.
    """

    keys: Sequence[int] = ()
    packs: Packs = Packs()
    withdrawals: Sequence[Withdrawal] = ()
    nonce: int = 0
    origins: Sequence[int] = ()
    passed: Sequence[int] = ()

    @property
    def size_bytes(self) -> int:
        """About what it adds to the file."""
        return self.packs.size_bytes + WITHDRAWAL_SIZE_BYTES * len(self.withdrawals)


@dataclass(slots=True)
class Trim:
    """Replace packs by smaller ones or by None, by row number. A row that is gone stays so.

    `sizes` are those that were read. A row that another job has trimmed since stays too, and `has_conflict`.
    """

    values: dict[int, bytes | None]
    sizes: dict[int, int]
    has_conflict: bool = False


@dataclass(slots=True)
class EndStorm:
    """Delete some of the rows that a storm has replaced or, if it has failed, written."""

    nonce: int
    is_done: bool = False


class DropWithdrawals(NamedTuple):
    """Delete the withdrawals of some publications, once a checkpoint has their effect."""

    nonces: Sequence[int]


class Reset(msgspec.Struct, tag=True):
    """Continue with empty tables, because these are malformed; unless that has been done meanwhile."""

    reset_count: int


class Correction(msgspec.Struct, tag=True):
    """Add to the counts of rows and of each queue's pairs, which still include what damage has taken."""

    reset_count: int
    rows: int
    pairs: list[tuple[int, int]]


Removal: TypeAlias = Trim | EndStorm | DropWithdrawals | Reset | Correction


@dataclass(slots=True)
class Tally:
    """What transactions have done: the change of each queue's pairs, and the damaged rows that they met."""

    pairs: Counter[int] = field(default_factory=Counter)
    damaged_count: int = 0
    is_reset: bool = False  # `pairs` counts from nothing


@dataclass(slots=True)
class Page:
    """Rows by ascending number. `sizes` has the bytes of each key, including rows that did not fit."""

    numbers: list[int] = field(default_factory=list)
    packs: Packs = field(default_factory=Packs)
    damaged: list[int] = field(default_factory=list)  # numbers of further rows
    sizes: dict[int, int] = field(default_factory=dict)
    following: int | None = None  # `Read.after` for the next page, if there is one
    listed: list[int] = field(default_factory=list)  # signed and ascending
    is_malformed: bool = False


@dataclass(slots=True)
class Read:
    """Read the rows of some keys or of all into `page`, up to the one that reaches `size_bytes_max`.

    With `list_from`, also list the next stored keys from that signed one on, for the filter.
    """

    keys: Sequence[int] | None
    size_bytes_max: int
    after: int = 0
    row_count_max: int = -1
    list_from: int | None = None
    page: Page = field(default_factory=Page)
