"""Turns the matches and changes of each chain's events into runs; see `shm.buffers.match_runs`."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf

BLOCK_COUNT, OPEN_COUNT, DROPPED_COUNT = range(3)
"""The items of `Blocks.counts`."""


class Chains(NamedTuple):
    """The events of a batch in c chains, by position as in `MatchRuns`.

    Attributes
    ----------
    bounds : int32[c + 1]
    names : int32[2 * c]
        A 64-bit hash of each chain's tenant, keys and shape; 0 without a key.
    is_matched : int32[n]
        The event's matches are known. Otherwise its changes are.
    change_offsets : int32[n + 1]
    changes : int32[]
        Rows that match the event, and ``~row`` for some that do not. Any other row is as at the event before,
        or for a chain's first event as in its base.
    """

    order: I4
    shapes: I4
    bounds: I4
    names: I4
    is_matched: I4
    change_offsets: I4
    changes: I4


class Open(NamedTuple):
    """The runs that have not ended, but for those of the base. Between calls, the first two are all 0."""

    place: I4  # by row: its index in the next three, plus 1
    is_listed: U1  # by row
    row: I4
    start: I4
    seen: I4  # the last position whose matches had the row


class Blocks(NamedTuple):
    """The bases of all chains, and room for the fields of `MatchRuns`."""

    base_bounds: I8
    base_rows: I4
    is_dropped: U1
    dropped: I4
    start: I4
    stop: I4
    bounds: I4
    rows: I4
    counts: I8
    drift: I8  # by chain, the rows in which its first event differs from its base


@leaf
def _begin(row: int, position: int, runs: Open, out: Blocks) -> None:
    if not runs.place[row]:
        at = out.counts[OPEN_COUNT]
        runs.row[at], runs.start[at], runs.place[row] = row, position, at + 1
        out.counts[OPEN_COUNT] = at + 1
    runs.seen[runs.place[row] - 1] = position


@leaf
def _write(row: int, start: int, stop: int, out: Blocks) -> None:
    block = out.counts[BLOCK_COUNT] - 1
    if block < 0 or out.start[block] != start or out.stop[block] != stop:
        block += 1
        out.start[block], out.stop[block], out.bounds[block + 1] = start, stop, out.bounds[block]
        out.counts[BLOCK_COUNT] = block + 1
    out.rows[out.bounds[block + 1]] = row
    out.bounds[block + 1] += 1


@leaf
def _end(at: int, position: int, runs: Open, out: Blocks) -> None:
    """End an open run, and give its index to the last one."""
    row, last = runs.row[at], out.counts[OPEN_COUNT] - 1
    _write(row, runs.start[at], position, out)
    runs.row[at], runs.start[at], runs.seen[at] = runs.row[last], runs.start[last], runs.seen[last]
    runs.place[runs.row[at]], out.counts[OPEN_COUNT] = at + 1, last
    runs.place[row] = 0


@leaf
def _drop(at: int, first: int, position: int, out: Blocks) -> None:
    """Take a row out of its base. It has matched from the `first` position of its chain until now."""
    out.is_dropped[at], out.dropped[out.counts[DROPPED_COUNT]] = 1, at
    out.counts[DROPPED_COUNT] += 1
    if position > first:
        _write(out.base_rows[at], first, position, out)


@leaf
def _index_in_base(row: int, chain: int, out: Blocks) -> int:
    """Return where a chain's base has a row that is not dropped, or -1."""
    at, stop = out.base_bounds[chain], out.base_bounds[chain + 1]
    while at < stop:
        middle = (at + stop) >> 1
        at, stop = (middle + 1, stop) if out.base_rows[middle] < row else (at, middle)
    is_found = at < out.base_bounds[chain + 1] and out.base_rows[at] == row and not out.is_dropped[at]
    return at if is_found else -1


@leaf
def _follow_matches(
    rows: I4, span: tuple[int, int], chain: int, first: int, position: int, runs: Open, out: Blocks
) -> None:
    for at in range(span[0], span[1]):
        runs.is_listed[rows[at]] = 1
    for at in range(out.base_bounds[chain], out.base_bounds[chain + 1]):
        if not out.is_dropped[at]:
            if not runs.is_listed[out.base_rows[at]]:
                _drop(at, first, position, out)
            runs.is_listed[out.base_rows[at]] = 0
    earlier_count = out.counts[OPEN_COUNT]
    for at in range(span[0], span[1]):
        if runs.is_listed[rows[at]]:
            _begin(rows[at], position, runs, out)
            runs.is_listed[rows[at]] = 0
    for at in range(earlier_count - 1, -1, -1):
        if runs.seen[at] != position:
            _end(at, position, runs, out)


@kernel
def find_runs(chains: Chains, offsets: I8, rows: I4, runs: Open, out: Blocks) -> None:
    """Write the runs that the bases lack, and which rows of the bases do not last, given matches by event."""
    for chain in range(len(chains.bounds) - 1):
        first, stop = chains.bounds[chain], chains.bounds[chain + 1]
        out.drift[chain] = -out.counts[DROPPED_COUNT]
        for position in range(first, stop):
            for at in range(chains.change_offsets[position], chains.change_offsets[position + 1]):
                change = chains.changes[at]
                row = change if change >= 0 else ~change
                if runs.place[row]:
                    if change < 0:
                        _end(runs.place[row] - 1, position, runs, out)
                    continue
                index = _index_in_base(row, chain, out)
                if index >= 0:
                    if change < 0:
                        _drop(index, first, position, out)
                elif change >= 0:
                    _begin(row, position, runs, out)
            if chains.is_matched[position]:
                event = chains.order[position]
                _follow_matches(rows, (offsets[event], offsets[event + 1]), chain, first, position, runs, out)
            if position == first:
                out.drift[chain] += out.counts[OPEN_COUNT] + out.counts[DROPPED_COUNT]
        for is_later in range(2):  # the rows that have matched all along get one block
            for at in range(out.counts[OPEN_COUNT]):
                if (runs.start[at] != first) == is_later:
                    _write(runs.row[at], runs.start[at], stop, out)
                    runs.place[runs.row[at]] = 0
        out.counts[OPEN_COUNT] = 0
