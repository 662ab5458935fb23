"""Makes the runs of a batch (`shm.buffers.match_runs`), and remembers a base for each crowded chain.

Any set of rows is right as a base, because the runs say how the matches differ from it. So the answer depends
only on the task, and a worker that has lost its bases merely takes longer.
"""

import secrets
from dataclasses import dataclass, field

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.grouping import lengths_of
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.shm.buffers.match_runs import trailer_of
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.kernels._jit import FixedSignature, uncompiled
from pubsub_cluster.workers.kernels.chains import runs as kernels
from pubsub_cluster.workers.kernels.chains.runs import Chains

BASE_ROWS_MIN = 32
BASES_MAX, BASES_SIZE_BYTES = 1 << 14, 64 << 20
# A new base takes as long for each row as matching so many rows does, and a run as long as so many new rows.
MATCHED_PER_ROW, ROWS_PER_RUN = 4, 3

_find_runs = {True: FixedSignature(kernels.find_runs), False: FixedSignature(uncompiled(kernels.find_runs))}
_NO_ROWS = np.zeros(0, np.int32)


@dataclass(slots=True)
class Base:
    """The matches of some earlier event of a chain, by ascending row; none if it needs new ones.

    Attributes
    ----------
    values : int64[2, entries]
        That event as the ladder compares it, which holds while `state` is the ladder's.
    cost : int
        What a new base would have saved, in its rows. It is worth making once this exceeds their number.
    """

    rows: I4 = field(default_factory=_NO_ROWS.copy)
    token: int = 0
    values: I8 | None = None
    state: object = None
    cost: int = 0


@dataclass(slots=True)
class Plan:
    """Some chains with the base of each. The ladder adds their events' `Base.values`, and its state."""

    chains: Chains
    bases: list[Base | None]
    values: dict[int, I8] = field(default_factory=dict)  # by chain, if its first event is matched
    state: object = None
    is_settled: bool = False  # that state has lasted, so a new base would spare matching

    @property
    def is_useful(self) -> bool:
        """Whether any key is repeated, within the batch or from an earlier one."""
        return len(self.bases) < len(self.chains.order) or any(self.bases)


class RunFinder:
    """Makes the trailers for one catalogue."""

    def __init__(self) -> None:
        self._bases = RecentCache[Base](BASES_MAX, BASES_SIZE_BYTES)
        self._place, self._is_listed = _NO_ROWS, np.zeros(0, np.uint8)

    def plan(self, chains: Chains) -> Plan:
        """Look up the bases of some chains."""
        return Plan(chains, list(map(self._bases.get, chains.names.view(np.int64).tolist())))

    def trailer(self, plan: Plan, offsets: I8, rows: I4 | I8, row_count: int, is_compiled: bool) -> bytes:
        """Return the runs, given the matches by event; nothing if they would save nothing."""
        chains, is_useful, rows = plan.chains, plan.is_useful, rows.astype(np.int32)
        self._renew_bases(plan, offsets, rows)
        if not is_useful:
            return trailer_of([])
        if len(self._place) < row_count:
            self._place, self._is_listed = (
                untouched_zeros(2 * row_count, one) for one in (np.int32, np.uint8)
            )
        parts = [_NO_ROWS if one is None else one.rows for one in plan.bases]
        base_bounds, base_rows = np.array([0, *map(len, parts)]).cumsum(), np.concatenate(parts)
        room = len(rows) + len(chains.changes) + len(base_rows) + 1
        dropped, start, stop, bounds, own_rows, *opened = np.empty((8, room), np.int32)
        is_dropped, counts, bounds[0] = np.zeros(len(base_rows), np.uint8), np.zeros(3, np.int64), 0
        fields, drift = (dropped, start, stop, bounds, own_rows), np.zeros(len(parts), np.int64)
        out = kernels.Blocks(base_bounds, base_rows, is_dropped, *fields, counts, drift)
        runs = kernels.Open(self._place, self._is_listed, *opened)
        _find_runs[is_compiled].call(chains, offsets.astype(np.int64), rows, runs, out)

        count, dropped = counts.item(kernels.BLOCK_COUNT), np.sort(dropped[: counts[kernels.DROPPED_COUNT]])
        start, stop, bounds = start[:count], stop[:count], bounds[: count + 1]
        based = lengths_of(base_bounds).nonzero()[0]
        tokens = np.array([one.token for one in plan.bases if one and len(one.rows)], np.int64)
        self._charge(plan, drift)
        return trailer_of(
            [
                [chains.order],
                [chains.shapes],
                [chains.bounds[based], start],
                [chains.bounds[based + 1], stop],
                [base_bounds[based], bounds + len(base_rows)],
                [dropped],
                [base_rows, own_rows[: bounds[-1]]],
                [tokens.view(np.int32)],
            ]
        )

    def _renew_bases(self, plan: Plan, offsets: I8, rows: I4) -> None:
        """Give a base to the crowded chains that need one, unless their key may never come again."""
        chains = plan.chains
        firsts, names = chains.order[chains.bounds[:-1]], chains.names.view(np.int64)
        is_crowded = (offsets[firsts + 1] - offsets[firsts] >= BASE_ROWS_MIN) & (names != 0)
        for at in is_crowded.nonzero()[0].tolist():
            base, name, event = plan.bases[at], names.item(at), firsts.item(at)
            if base is not None and len(base.rows):
                base.cost += len(base.rows) // MATCHED_PER_ROW * plan.is_settled
                continue
            new = Base()
            if base is not None or chains.bounds[at + 1] - chains.bounds[at] > 1:
                own = np.sort(rows[offsets[event] : offsets[event + 1]])
                plan.bases[at] = new = Base(own, secrets.randbits(63), plan.values.get(at), plan.state)
            self._bases.discard(name)
            self._bases.add(None, name, new, new.rows.nbytes)

    def _charge(self, plan: Plan, drift: I8) -> None:
        """Add to each base's cost how many rows it is off at its chain's first event."""
        for base, count in zip(plan.bases, drift.tolist(), strict=True):
            if base is not None and count:
                base.cost += ROWS_PER_RUN * count
                if base.cost > len(base.rows):
                    base.rows, base.state = _NO_ROWS, None
