"""Weighs the time that the copies of a clause save against the memory that they take.

A clause with a list is filed under each member, and in a table under each combination of its lists' members.
A place is judged as if every clause of the catalogue were filed in the same way. It is better than another if
it lowers ``time * memory ** MEMORY_EXPONENT``, so twice the memory must buy an eighth of the time.

Both terms include what no placement changes. Copies are therefore cheap while they are small beside the rest
of the catalogue, and worthless once an event has only a few candidates left.
"""

from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F4, I4, I8

MEMORY_EXPONENT = 3

EVENT_CANDIDATES = 8.0
"""The time that an event takes without any candidate, in candidates."""

PROCESS_ENTRIES, CLAUSE_ENTRIES, MEMBER_ENTRIES = 250_000.0, 32.0, 2.0
"""The memory that a process, a clause and a member of a list take outside the index, in index entries."""

SHARING_SLOWDOWN_MAX = 16.0
"""How many times longer it takes to reach a cluster than to check an entry."""


def members_per_use(member_count: I4 | I8, use_count: Any) -> F4:
    """Return each clause's share of the members of a list that `use_count` clauses have; 0 for no list."""
    share = np.where(member_count > 1, member_count / np.maximum(use_count, 1), 0.0)
    return share.astype(np.float32)


def memory_factor(copies: Any, members: Any, clause_count: float) -> Any:
    """Return how many times faster a clause must become to be worth `copies` entries instead of one.

    Parameters
    ----------
    copies : float or array
    members : float or array
        The sum of `members_per_use` over the clause's lists.
    clause_count : float
        Clauses of the catalogue.
    """
    fixed = PROCESS_ENTRIES / max(clause_count, 1.0) + CLAUSE_ENTRIES + MEMBER_ENTRIES * members
    return ((fixed + np.asarray(copies, np.float64)) / (fixed + 1.0)) ** MEMORY_EXPONENT


def priced_nu(nu: Any, copies: Any, members: Any, clause_count: float) -> Any:
    """Return the nu that a place with one entry would need to be just as good; see `memory_factor`."""
    fixed = EVENT_CANDIDATES / max(clause_count, 1.0)
    return nu + (nu + fixed) * (memory_factor(copies, members, clause_count) - 1.0)
