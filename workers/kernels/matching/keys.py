"""Enumerates a table's keys for an event that has several digits for some part (see `probe`)."""

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.index.blob import TABLE_DIRECT, TABLE_INEXACT
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.matching.scatter import has_option, option_count_of, option_of
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Areas, Digits, Index, Parts

COMBINATIONS_MAX = 1 << 40


@leaf
def combination_count(table: int, parts: Parts, digits: Digits) -> int:
    """Return how many keys of a table an event has, at most `COMBINATIONS_MAX`."""
    total = int64(1)
    for part in range(parts.table_part[table], parts.table_part[table + 1]):
        total = min(total * option_count_of(parts.part_code[part], digits), COMBINATIONS_MAX)
    return total


@leaf
def expand_keys(table: int, parts: Parts, digits: Digits, key: I8) -> None:
    """Write the keys of all combinations into `key`; the options of the first part change fastest."""
    first = Index(parts.table_part[Index(table)])
    stop = Index(parts.table_part[Index(table + 1)])
    base = -parts.table_offset[Index(table)]
    for part in range(first, stop):
        base += option_of(Index(parts.part_code[part]), int64(0), digits) * parts.part_multiplier[part]
    key[0] = base
    count = int64(1)
    for part in range(first, stop):
        code = Index(parts.part_code[part])
        if digits.digit_of[code] >= 0:
            continue
        multiplier = parts.part_multiplier[part]
        options = int64(digits.option_count[code])
        at = int64(digits.option_start[code])
        least = digits.option_digit[Index(at)]
        for option in range(1, options):
            step = (digits.option_digit[Index(at + option)] - least) * multiplier
            for number in range(count):
                key[Index(option * count + number)] = key[Index(number)] + step
        count *= options


@leaf
def key_of_combination(table: int, combination: int, parts: Parts, digits: Digits) -> int:
    """Return the key of one combination, numbered as in `expand_keys`."""
    key = -parts.table_offset[table]
    rest = int64(combination)
    for part in range(parts.table_part[table], parts.table_part[table + 1]):
        code = parts.part_code[part]
        options = option_count_of(code, digits)
        key += option_of(code, rest % options, digits) * parts.part_multiplier[part]
        rest //= options
    return key


@leaf
def key_is_open(table: int, key: int, parts: Parts, attribute_point: I4, digits: Digits) -> bool:
    """Return whether an exact key is one of the event's combinations."""
    rest = int64(key)
    for part in range(parts.table_part[table + 1] - 1, parts.table_part[table] - 1, -1):
        multiplier = parts.part_multiplier[part]
        code = parts.part_code[part]
        first = int64(0 if code & 1 else attribute_point[code >> 1])
        if not has_option(code, first + rest // multiplier, digits):
            return False
        rest %= multiplier
    return True


@routine
def list_keys(
    table: int,
    span: tuple[int, int, int],
    parts: Parts,
    areas: Areas,
    attribute_point: I4,
    digits: Digits,
    key: I8,
) -> tuple[int, int, int]:
    """List the next keys of a table that has more combinations than fit in the probe queue.

    Enumerates the combinations or scans the table, whichever is shorter. `span` is (combinations, resume
    position, capacity of `key`). Returns the number of keys written, the first combination (-1 for a scan)
    and the next resume position (0 when finished).
    """
    total, done, capacity = span
    by_place = total > areas.table_places[table]
    stop = areas.table_places[table] if by_place else total
    last = min(done + capacity, stop)
    found = int64(0)
    for at in range(done, last):
        if not by_place:
            key[found] = key_of_combination(table, at, parts, digits)
            found += 1
            continue
        mode = areas.table_mode[table]
        mine = int64(at)
        if (mode & TABLE_DIRECT) == 0:
            entry = 2 * (areas.table_area[table] + at)
            if areas.table_hash[entry + 1] < 0:
                continue
            mine = areas.table_hash[entry]
        if (mode & TABLE_INEXACT) == 0 and not key_is_open(table, mine, parts, attribute_point, digits):
            continue
        key[found] = mine
        found += 1
    return found, int64(-1) if by_place else done, int64(0) if last == stop else last
