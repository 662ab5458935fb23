"""Tests a point against a stored area, as `language.areas` defines both."""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.language.areas import AREA_MARK, HEADER_SIZE_BYTES, POSITION_SIZE_BYTES
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import FAILS, HOLDS, UNDECIDED
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.text import double_of, load_word

_MARK_SIZE_BYTES = len(AREA_MARK)
_COUNT, _IS_HOLE, _WEST, _SOUTH, _EAST, _NORTH = range(0, HEADER_SIZE_BYTES, 8)
_LATITUDE = 8
# Each product is rounded three times and their difference once, by 2 ** -53 at most; or it underflows.
_RELATIVE_ERROR, _ABSOLUTE_ERROR = 1e-15, 1e-300


@leaf
def _number(heap: U1, at: int) -> float:
    return double_of(load_word(heap, at))


@routine
def area_outcome(x: float, y: float, heap: U1, start: int, stop: int) -> tuple[int, int]:
    """Return the outcome for a longitude and a latitude, and the steps. Undecided if rounding matters."""
    following, steps, is_odd = start + _MARK_SIZE_BYTES, int64(0), False
    while following < stop:
        ring = following
        if is_odd and _number(heap, ring + _IS_HOLE) == 0:
            break
        first, count = ring + HEADER_SIZE_BYTES, int64(_number(heap, ring + _COUNT))
        following = first + POSITION_SIZE_BYTES * count
        steps += 1
        if x < _number(heap, ring + _WEST) or x > _number(heap, ring + _EAST):
            continue
        if y < _number(heap, ring + _SOUTH) or y > _number(heap, ring + _NORTH):
            continue
        steps += count
        # From here on the point is the origin. A rounded difference keeps its sign.
        y2 = _number(heap, first + _LATITUDE) - y
        for at in range(first + POSITION_SIZE_BYTES, following, POSITION_SIZE_BYTES):
            y1, y2 = y2, _number(heap, at + _LATITUDE) - y
            if min(y1, y2) > 0 or max(y1, y2) < 0:
                continue
            x1, x2 = _number(heap, at - POSITION_SIZE_BYTES) - x, _number(heap, at) - x
            is_east = min(x1, x2) > 0
            if not is_east and max(x1, x2) >= 0:
                if (x1 == 0 or y2 == 0) and (x2 == 0 or y1 == 0):  # a corner, or an edge along an axis
                    return int64(HOLDS), steps
                left, right = x1 * y2, x2 * y1
                if abs(left - right) <= _RELATIVE_ERROR * (abs(left) + abs(right)) + _ABSOLUTE_ERROR:
                    return int64(UNDECIDED), steps
                is_east = (left > right) == (y2 > y1)
            is_odd ^= is_east & ((y1 > 0) != (y2 > 0))
    return int64(HOLDS if is_odd else FAILS), steps
