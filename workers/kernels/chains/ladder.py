"""Finds the rows whose result may differ between two events of one key, without matching either event.

A *ladder* has a *rung* for each end of each numeric range. A row's result can only change if a rung lies
between the two values of some attribute. Any other predicate has a rung that counts whenever its attribute
changes. A rung's *code* is a hash of its attribute and of the key that its clause asks for, above the leading
bits of its value. Codes that collide, and values that are rounded alike, only add rows to test.
"""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1, U8
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import FLAG_ALSO_IN, FLAG_HAS_HI, FLAG_HAS_LO
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.chains.runs import Chains
from pubsub_cluster.workers.kernels.checks.values import Value, constant_at, value_holds
from pubsub_cluster.workers.kernels.delta.direct import Events
from pubsub_cluster.workers.kernels.delta.guards import Rules
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER, KIND_TEXT
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int64

TENANT_ROLE = -1
"""The role of an attribute that is equal in all events. A part of a key has one bit, and others have 0."""
ROWS_MAX = 4_096
"""An event for which more rows must be tested is matched instead."""
KEY_VALUES_MAX = 6  # of an event, whose every subset is looked up
LISTED_KEYS_MAX = 16  # a clause with a longer ``IN`` is one for any key

_RANGE, _SET, _TEXT_TEST = int(PredicateKind.RANGE), int(PredicateKind.SET), int(PredicateKind.TEXT)
_NUMBER, _BOTH_ENDS = int(ValueKind.NUMBER), FLAG_HAS_LO | FLAG_HAS_HI
_VALUE_BITS, _HASH_BITS, _FACTOR = 36, 27, 0x2545_F491
GROUP_SHIFT, GROUP_SLOTS = _VALUE_BITS + _HASH_BITS - 16, 1 << 16
_UNTESTABLE, _EVERY_ATTRIBUTE = -1, -1


class Ladder(NamedTuple):
    """Rungs by ascending code."""

    code: I8
    row: I4


class Known(NamedTuple):
    """The catalogue, and what is derived from it.

    Attributes
    ----------
    role : int64[attributes]
    attribute_of : int32[]
        By `NameTable` number, that of the catalogue; or -1.
    older, newer : Ladder
        Of different rows, so that a new row need not be sorted into a long ladder.
    has_group : uint8[GROUP_SLOTS]
        By the leading bits of a code, whether any rung has them.
    """

    rules: Rules
    role: I8
    attribute_of: I4
    older: Ladder
    newer: Ladder
    has_group: U1


@leaf
def _mixed(found: int, value: int) -> int:
    """Add a value to a hash of 31 bits, which cannot overflow."""
    found = (found + (value & 0x7FFF_FFFF) + (value >> 31 & 0x7FFF_FFFF) & 0x7FFF_FFFF) * _FACTOR
    return (found ^ found >> 31) & 0x7FFF_FFFF


@leaf
def _key_hash(attribute: int, value: Value, data: U1) -> int:
    """Hash one part of a key. That of several parts is the sum."""
    found = _mixed(int64(_FACTOR), attribute)
    if value[0] != KIND_TEXT:
        return _mixed(found, value[1])
    for at in range(value[1], value[3]):
        found = _mixed(found, int64(data[at]))
    return found


@leaf
def _group(key: int, attribute: int, is_ordered: bool) -> int:
    """Return the lowest code of some rungs."""
    found = _mixed(_mixed(int64(_FACTOR), key), 2 * (attribute + 1) + int64(is_ordered))
    return (found & (1 << _HASH_BITS) - 1) << _VALUE_BITS


@leaf
def _rank(whole: int, part: float) -> int:
    """Return the lower bits of a code, which never fall as the number rises."""
    bits = int64(np.float64(whole + part + 0.0).view(np.int64))
    return ((bits ^ bits >> 63 & 0x7FFF_FFFF_FFFF_FFFF) >> 64 - _VALUE_BITS) + (1 << _VALUE_BITS - 1)


@routine
def _listed_count(literal: int, rules: Rules) -> int:
    """Return how many values a literal allows its attribute, if it is an equality or a short list; else 0."""
    one, known = literal >> 1, rules.predicates
    if literal < 0 or literal & 1 or rules.predicate_operator[one]:
        return 0
    if known.predicate_kind[one] == _SET and known.predicate_constant_count[one] <= LISTED_KEYS_MAX:
        return int64(known.predicate_constant_count[one])
    is_point = known.predicate_kind[one] == _RANGE and known.predicate_flags[one] == _BOTH_ENDS
    is_point &= known.predicate_lo_whole[one] == known.predicate_hi_whole[one]
    return int64(is_point and known.predicate_lo_part[one] == known.predicate_hi_part[one])


@routine
def _listed_hash(predicate: int, at: int, rules: Rules) -> int:
    """Return the `_key_hash` of one of these values."""
    known = rules.predicates
    whole = known.predicate_lo_whole[predicate]
    value = int64(KIND_NUMBER), whole, 0.0, whole
    if known.predicate_kind[predicate] == _SET:
        value = constant_at(rules.constants, known.predicate_constant_start[predicate] + at)
    elif known.predicate_value_kind[predicate] > _NUMBER:
        value = constant_at(rules.constants, whole)
    return _key_hash(int64(known.predicate_attribute[predicate]), value, rules.constants.heap)


@leaf
def _add_rung(code: int, row: int, out: Ladder, count: int) -> int:
    if count < len(out.code):
        out.code[count], out.row[count] = code, row
    return count + 1


@routine
def _reads_any_attribute(row: int, rules: Rules) -> bool:
    """Return whether a row has a check, a comparison or a search, which may read what no entry shows."""
    rows, known = rules.rows, rules.predicates
    first, stop = int64(rows.clause_start[row]) >> 1, int64(rows.clause_start[row + 1]) >> 1
    for at in range(rows.literal_start[first], rows.literal_start[stop]):
        one = rows.literal[at] >> 1
        if one < 0 or not rules.predicate_operator[one]:
            continue
        is_named = known.predicate_attribute[one] >= 0 and not known.predicate_flags[one] & FLAG_ALSO_IN
        if not (is_named and known.predicate_kind[one] == _TEXT_TEST):
            return True
    return False


@routine
def _add_clause(clause: int, key: int, row: int, known: Known, out: Ladder, count: int) -> int:
    rules, predicates = known.rules, known.rules.predicates
    if _reads_any_attribute(row, rules):
        return _add_rung(_group(key, int64(_EVERY_ATTRIBUTE), False), row, out, count)
    for at in range(rules.rows.literal_start[clause], rules.rows.literal_start[clause + 1]):
        one = rules.rows.literal[at] >> 1
        if one < 0 or known.role[predicates.predicate_attribute[one]]:  # these never change within a chain
            continue
        attribute, flags = int64(predicates.predicate_attribute[one]), predicates.predicate_flags[one]
        if predicates.predicate_kind[one] != _RANGE or predicates.predicate_value_kind[one] != _NUMBER:
            count = _add_rung(_group(key, attribute, False), row, out, count)
            continue
        group = _group(key, attribute, True)
        if flags & FLAG_HAS_LO:
            rank = _rank(predicates.predicate_lo_whole[one], predicates.predicate_lo_part[one])
            count = _add_rung(group + rank, row, out, count)
        if flags & FLAG_HAS_HI:
            rank = _rank(predicates.predicate_hi_whole[one], predicates.predicate_hi_part[one])
            count = _add_rung(group + rank, row, out, count)
    return count


@kernel
def write_rungs(chosen: I4, known: Known, out: Ladder) -> int:
    """Write the rungs of some rows, as far as they fit; return how many there are."""
    rules, rows, count = known.rules, known.rules.rows, int64(0)
    for index in range(len(chosen)):
        row = int64(chosen[index])
        end = int64(rows.clause_start[row + 1])
        for clause in range(int64(rows.clause_start[row]) >> 1, end >> 1):
            key, parts, listing, listed_count = int64(0), int64(0), int64(-1), int64(1)
            first, stop = int64(rows.literal_start[clause]), int64(rows.literal_start[clause + 1])
            for at in range(first, first if end & 1 else stop):  # a program's literals need not all hold
                one, size = int64(rows.literal[at]) >> 1, _listed_count(int64(rows.literal[at]), rules)
                role = known.role[rules.predicates.predicate_attribute[one]] if size else int64(0)
                if role <= 0 or role & parts:
                    continue
                if size == 1:
                    key, parts = key + _listed_hash(one, int64(0), rules), parts | role
                elif listing < 0:
                    listing, listed_count, parts = one, size, parts | role
            for at in range(listed_count):
                own = key + (_listed_hash(listing, at, rules) if listing >= 0 else int64(0))
                count = _add_clause(clause, own, row, known, out, count)
    return count


@leaf
def _value_of(events: Events, at: int) -> Value:
    return int64(events.kind[at]), events.whole[at], events.part[at], events.stop[at]


@leaf
def _result_of(row: int, event: int, rules: Rules, events: Events) -> int:
    """Return whether a row matches an event, or `_UNTESTABLE` if that takes more than plain comparisons."""
    rows, known = rules.rows, rules.predicates
    first, end = int64(rows.clause_start[row]) >> 1, int64(rows.clause_start[row + 1])
    if end & 1:
        return int64(_UNTESTABLE)
    for at in range(rows.literal_start[first], rows.literal_start[end >> 1]):
        if rules.predicate_operator[rows.literal[at] >> 1]:
            return int64(_UNTESTABLE)
    for clause in range(first, end >> 1):
        has_failed = False
        for at in range(rows.literal_start[clause], rows.literal_start[clause + 1]):
            one, holds = int64(rows.literal[at]) >> 1, False
            name = rules.name_of[known.predicate_attribute[one]]
            for entry in range(events.event_first[event], events.event_stop[event]):
                if events.name[entry] == name and not holds:
                    holds = value_holds(_value_of(events, entry), events.data, one, known, rules.constants)
            has_failed |= holds == bool(rows.literal[at] & 1)
        if not has_failed:
            return int64(1)
    return int64(0)


@leaf
def _add_rows(ladder: Ladder, low: int, high: int, row_stop: int, out: I4, count: int) -> int:
    """Append the rows of the rungs from one code to another. The count may exceed the room."""
    at, stop = int64(0), int64(len(ladder.code))
    while at < stop:
        middle = (at + stop) >> 1
        at, stop = (middle + 1, stop) if ladder.code[middle] < low else (at, middle)
    while at < len(ladder.code) and ladder.code[at] <= high and count <= len(out):
        if ladder.row[at] < row_stop:
            if count < len(out):
                out[count] = ladder.row[at]
            count += 1
        at += 1
    return count


@leaf
def _add_group(known: Known, group: int, ranks: tuple[int, int], row_stop: int, out: I4, count: int) -> int:
    if not known.has_group[group >> GROUP_SHIFT]:
        return count
    count = _add_rows(known.older, group + ranks[0], group + ranks[1], row_stop, out, count)
    return _add_rows(known.newer, group + ranks[0], group + ranks[1], row_stop, out, count)


@kernel
def describe(scanned: tuple[I8, I8, I4, I1, I8, F8, I8, U1], shapes: U8, values: I8) -> None:
    """Hash each event's attributes with the kinds of their values, and write two numbers for each entry.

    The first is its `whole` or a hash of its text, and the second has the bits of its `part`.
    """
    events = Events(*scanned)
    for event in range(len(shapes)):
        high, low = int64(1), int64(2)
        for at in range(events.event_first[event], events.event_stop[event]):
            name = 4 * int64(events.name[at]) + int64(events.kind[at])
            high, low = _mixed(high, name), _mixed(low, name + high)
            values[0, at], values[1, at] = events.whole[at], np.float64(events.part[at]).view(np.int64)
            if events.kind[at] == KIND_TEXT:
                one, other = int64(1), int64(2)
                for byte in range(events.whole[at], events.stop[at]):
                    one = _mixed(one, int64(events.data[byte]) + 1)
                    other = _mixed(other, one + int64(events.data[byte]))
                values[0, at] = one << 31 | other
        shapes[event] = high << 31 | low


@leaf
def _rows_since(
    event: int, pair: tuple[I8, I8], known: Known, events: Events, row_stop: int, scratch: tuple[I8, I4]
) -> int:
    """List the rows that may differ between the values before and now; more than fit if the key differs."""
    (before, now), (keys, out), none = pair, scratch, (int64(0), int64(0))
    first, stop, key_count, count = events.event_first[event], events.event_stop[event], 1, int64(0)
    keys[0] = 0
    for at in range(first, stop):
        attribute = int64(known.attribute_of[events.name[at]])
        if attribute >= 0 and known.role[attribute] > 0:
            if key_count == len(keys) or before[0, at] != now[0, at] or before[1, at] != now[1, at]:
                return int64(len(out) + 1)
            own = _key_hash(attribute, _value_of(events, at), events.data)
            for subset in range(key_count):
                keys[key_count + subset] = keys[subset] + own
            key_count *= 2
    for subset in range(key_count):
        count = _add_group(
            known, _group(keys[subset], int64(_EVERY_ATTRIBUTE), False), none, row_stop, out, count
        )
    for at in range(first, stop):
        attribute = int64(known.attribute_of[events.name[at]])
        if attribute < 0 or (before[0, at] == now[0, at] and before[1, at] == now[1, at]):
            continue
        for subset in range(key_count):
            count = _add_group(known, _group(keys[subset], attribute, False), none, row_stop, out, count)
            if events.kind[at] == KIND_NUMBER:
                one = _rank(before[0, at], np.int64(before[1, at]).view(np.float64))
                other = _rank(events.whole[at], events.part[at])
                ranks, group = (min(one, other), max(one, other)), _group(keys[subset], attribute, True)
                count = _add_group(known, group, ranks, row_stop, out, count)
    return count


@leaf
def _prefetch_rows(chosen: I4, count: int, rules: Rules) -> None:
    """Rows lie far apart, so each level of their columns is fetched for all of them before the next."""
    rows, known = rules.rows, rules.predicates
    for at in range(count):
        prefetch(rows.removed_version, chosen[at])
        prefetch(rows.clause_start, chosen[at])
    for at in range(count):
        prefetch(rows.literal_start, rows.clause_start[chosen[at]] >> 1)
    for at in range(count):
        prefetch(rows.literal, rows.literal_start[rows.clause_start[chosen[at]] >> 1])
    for at in range(count):
        first, stop = rows.clause_start[chosen[at]] >> 1, rows.clause_start[chosen[at] + 1] >> 1
        for index in range(rows.literal_start[first], rows.literal_start[stop]):
            one = max(rows.literal[index] >> 1, 0)
            prefetch(rules.predicate_operator, one)
            prefetch(known.predicate_kind, one)
            prefetch(known.predicate_attribute, one)
            prefetch(known.predicate_value_kind, one)
            prefetch(known.predicate_flags, one)


@kernel
def find_changes(
    chains: Chains,
    pair: tuple[I8, I8],
    moment: tuple[int, int],
    known: Known,
    scanned: tuple[I8, I8, I4, I1, I8, F8, I8, U1],
    scratch: tuple[I8, I4],
) -> None:
    """Write the changes of the events that are not `is_matched`, and give that mark to those it cannot tell.

    `pair` has room for the values before each event, and the values from `describe`. The caller fills in the
    former for first events. `moment` is the row count and the version. The marks do not depend on how the
    rungs are divided, so the workers of all shards agree.
    """
    (row_stop, version), (before, now), tested = moment, pair, scratch[1]
    events, total = Events(*scanned), int64(0)
    for chain in range(len(chains.bounds) - 1):
        for position in range(chains.bounds[chain], chains.bounds[chain + 1]):
            event, is_known = int64(chains.order[position]), not chains.is_matched[position]
            first, size = events.event_first[event], events.event_stop[event] - events.event_first[event]
            if position > chains.bounds[chain]:
                earlier = events.event_first[chains.order[position - 1]]
                is_known &= events.event_stop[chains.order[position - 1]] - earlier == size
                for at in range(size if is_known else 0):
                    before[0, first + at], before[1, first + at] = now[0, earlier + at], now[1, earlier + at]
            count = _rows_since(event, pair, known, events, row_stop, scratch) if is_known else int64(0)
            is_known &= count <= min(len(tested), len(chains.changes) - total)
            _prefetch_rows(tested, count if is_known else 0, known.rules)
            for at in range(count if is_known else 0):
                row = int64(tested[at])
                if not 0 < known.rules.rows.removed_version[row] <= version:
                    result = _result_of(row, event, known.rules, events)
                    is_known &= result != _UNTESTABLE
                    chains.changes[total] = row if result == 1 else ~row
                    total += 1
            total = total if is_known else int64(chains.change_offsets[position])
            chains.is_matched[position], chains.change_offsets[position + 1] = not is_known, total
