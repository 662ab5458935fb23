"""Chooses access paths, so that a clause is checked only for events that might match it.

Each predicate has one *access path*: the slot of its point (equality), of its members (a list), of its
bit, or else the "present" slot of its attribute. A clause uses the least probable path (the papers' nu) among
its positive literals, unless a table is more selective (`tuner.model.tables`). A clause without a path is
always checked. The access literal is dropped from the residuals if its slot implies it. A list counts as more
probable than it is, by the price of its members' entries (`tuner.model.copies`).

A Boolean program uses an *access set*: literals of which at least one must hold. AND takes its cheapest
child's set and OR takes the union. Each literal is filed together with the ranges that must hold beside it,
so that those can be searched like the ranges of a clause.

NOT EXISTS has no slot, but a directory skips its entries at once for an event that has the attribute. So
``a = 1 AND (b = 2 OR b NOT EXISTS)`` can be filed under ``b = 2``, and under ``a = 1`` with ``b NOT EXISTS``.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, expand_slices
from pubsub_cluster.shm.index.code_space import CodeSpaces
from pubsub_cluster.tuner.model.copies import priced_nu
from pubsub_cluster.tuner.model.predicates import Predicates
from pubsub_cluster.tuner.statistics.selectivity import LabelStatistics

NO_ACCESS = np.inf

MEMBERS_MET_MAX = 2.0
"""A list is tested instead of looked up if an event's array is expected to have more of its members than
this. It nearly always holds then, and each member would lead to the same clauses again.
"""

PROGRAM_RANGES_MAX = 4
"""The most ranges that are filed with one literal of a program's access set."""


class AccessPaths(NamedTuple):
    """The access path of every predicate, and the probability and attribute of every slot.

    Attributes
    ----------
    probability : float64[P]
        Probability that the predicate holds for an event.
    cost : float64[P]
        Probability that an event triggers the path.
    price : float64[P]
        `cost`, raised by the memory that the path of a list takes.
    slot_start : int64[P+1]
    slot : int64[]
        Slots of each predicate's path.
    is_implied : bool[P]
        The slot implies the predicate.
    is_range, is_exists : bool[P]
        As in `Predicates`.
    slot_probability : float64[S]
    slot_attribute : int32[S]
        -1 for bits and the "always" slot.
    """

    probability: F8
    cost: F8
    price: F8
    slot_start: I8
    slot: I8
    is_implied: npt.NDArray[np.bool_]
    is_range: npt.NDArray[np.bool_]
    is_exists: npt.NDArray[np.bool_]
    slot_probability: F8
    slot_attribute: I4

    @property
    def always_slot(self) -> int:
        """The slot that every event opens."""
        return len(self.slot_probability) - 1

    def slots_of(self, predicate: I8) -> tuple[I8, I8]:
        """Return the slots of some predicates' paths, and how many each has."""
        first = self.slot_start[predicate]
        count = self.slot_start[predicate + 1] - first
        return self.slot[expand_slices(first, count)], count


def find_access_paths(
    spaces: CodeSpaces, predicates: Predicates, statistics: LabelStatistics, bit_probability: F8
) -> AccessPaths:
    """Compute every predicate's access path, given the probability of each bit."""
    attribute, lo, hi = predicates.attribute, predicates.lo, predicates.hi
    attribute_count, count = spaces.attribute_count, len(attribute)
    met = _values_met(spaces, predicates, statistics)
    present = np.append(statistics.present, 1.0)[attribute]
    probability = np.clip(met, 0.0, present)
    probability[predicates.point_count : predicates.slotted_count] = bit_probability
    is_bit = attribute < 0
    is_label = ~is_bit & (predicates.reference < 0) & (lo == hi)
    is_list = predicates.is_set & (met <= MEMBERS_MET_MAX * present)
    sets = np.flatnonzero(is_list)
    member, member_count = predicates.members(sets)

    width = np.ones(count, np.int64)
    width[sets] = member_count
    slot_start = np.zeros(count + 1, np.int64)
    np.cumsum(width, out=slot_start[1:])
    slot = np.zeros(int(slot_start[-1]), np.int64)
    single = np.where(is_bit, np.arange(count), predicates.slotted_count + attribute)
    single[is_label] = predicates.point_at(attribute[is_label], lo[is_label])
    slot[slot_start[:-1]] = single
    slot[np.repeat(is_list, width)] = member

    narrow = is_bit | is_label | is_list
    cost = np.where(narrow, probability, present)
    price, members = cost.copy(), predicates.members_per_use[sets]
    price[sets] = priced_nu(cost[sets], np.maximum(members, 1.0), members, predicates.clause_count)
    slot_probability = np.concatenate(
        (probability[: predicates.slotted_count], statistics.present, np.ones(1))
    )
    numbers = np.arange(attribute_count, dtype=np.int32)
    slot_attribute = np.concatenate(
        (attribute[: predicates.slotted_count].astype(np.int32), numbers, np.full(1, -1, np.int32))
    )
    return AccessPaths(
        probability,
        cost,
        price,
        slot_start,
        slot,
        narrow | predicates.is_exists,
        predicates.is_range,
        predicates.is_exists,
        slot_probability,
        slot_attribute,
    )


def _values_met(spaces: CodeSpaces, predicates: Predicates, statistics: LabelStatistics) -> F8:
    """Estimate how many of an event's values satisfy each predicate."""
    attribute, lo, hi, reference = predicates[2:6]
    up_to = predicates.probability_below
    base = np.append(spaces.label_start[:-1], 0)[attribute]  # -1 picks the appended 0
    is_bit = attribute < 0
    lo_slot, hi_slot = np.where(is_bit, 0, base + lo), np.where(is_bit, -1, base + np.maximum(hi, lo - 1))
    interval: F8 = up_to[hi_slot + 1] - up_to[lo_slot]

    has_set = np.flatnonzero(reference >= 0)
    sets = reference[has_set] >> 1
    set_count = len(predicates.set_start) - 1
    owner = np.repeat(np.arange(set_count), np.diff(predicates.set_start))
    set_base = np.zeros(set_count, np.int64)
    set_base[sets] = base[has_set]
    members = np.bincount(
        owner, statistics.label[set_base[owner] + predicates.set_label], minlength=set_count
    )[sets]
    is_except = (reference[has_set] & 1) == 1
    interval[has_set] = np.where(is_except, interval[has_set] - members, members)
    return interval


def choose_access(clause_start: I8, literal: I4, ways: AccessPaths) -> I8:
    """Choose for every clause the position of its access literal in `literal`; -1 for always.

    Parameters
    ----------
    clause_start : int64[n+1]
        Literals of each clause.
    literal : int32[]
    """
    count = np.diff(clause_start)
    filled = np.flatnonzero(count)
    price = np.where(literal & 1, NO_ACCESS, ways.price[literal >> 1])
    least = np.minimum.reduceat(price, clause_start[filled])
    candidate = np.where(price == np.repeat(least, count[filled]), np.arange(len(literal)), len(literal))
    access = np.full(len(count), -1, np.int64)
    access[filled] = np.where(least == NO_ACCESS, -1, np.minimum.reduceat(candidate, clause_start[filled]))
    return access


def program_access(program: Sequence[int], ways: AccessPaths) -> frozenset[int] | None:
    """Return predicates of which at least one holds whenever the program does; None when there are none.

    Parameters
    ----------
    program : sequence of int
        Postfix code over the layout's predicates.
    """
    clauses = program_clauses(program, ways)
    return frozenset(clause[0] >> 1 for clause in clauses) if all(map(_has_slot, clauses)) else None


def program_clauses(program: Sequence[int], ways: AccessPaths) -> list[tuple[int, ...]]:
    """Return clauses of which at least one holds whenever the program does.

    Each starts with a literal of the access set or with a NOT EXISTS. Otherwise there is one empty clause.
    """
    stack: list[_Access] = []
    for code in program:
        if code >= 0 and code & 1:
            if ways.is_exists[code >> 1]:
                stack.append(_Access(1.0 - float(ways.cost[code >> 1]), [(code,)], (), False))
            else:
                stack.append(_ALWAYS)
            continue
        if code >= 0:
            is_range = ways.is_range[code >> 1]
            cost = float((ways.probability if is_range else ways.cost)[code >> 1])
            stack.append(_Access(cost, [(code,)], (code,) if is_range else (), bool(is_range)))
            continue
        operand_count = -code >> 1
        operands = stack[len(stack) - operand_count :]
        del stack[len(stack) - operand_count :]
        if code & 1 == 0:
            stack.append(_conjunction(operands))
        elif any(operand.cost == NO_ACCESS for operand in operands):
            stack.append(_ALWAYS)
        else:
            union = [clause for operand in operands for clause in operand.clauses]
            is_searched = all(operand.is_searched for operand in operands)
            stack.append(_Access(sum(operand.cost for operand in operands), union, (), is_searched))
    return sorted(set(stack[0].clauses))


class _Access(NamedTuple):
    """The clauses of a part of a program, how often they hold, and ranges that the whole part implies."""

    cost: float
    clauses: list[tuple[int, ...]]
    ranges: tuple[int, ...]
    is_searched: bool  # every clause has a range


_ALWAYS = _Access(NO_ACCESS, [()], (), False)


def _has_slot(clause: tuple[int, ...]) -> bool:
    return bool(clause) and not clause[0] & 1


def _cheapest(operands: list[_Access]) -> tuple[_Access, list[_Access]]:
    """Return the operand to file a conjunction under, and the others.

    Its clauses without a slot take those of the next operand that has slots, because an attribute may be
    missing far more often than in the sample.
    """
    ranked = sorted(operands, key=lambda one: (not any(map(_has_slot, one.clauses)), one.cost))
    best = ranked[0]
    slotted = next((one for one in ranked if all(map(_has_slot, one.clauses))), best)
    if slotted is best:
        return best, ranked[1:]
    absences = [clause for clause in best.clauses if not _has_slot(clause)]
    if len(absences) > 1 and len(slotted.clauses) > 1:  # their product could be large
        return slotted, [one for one in ranked if one is not slotted]
    joined = [
        tuple(dict.fromkeys((clause[0], *absence, *clause[1:])))[: 1 + PROGRAM_RANGES_MAX]
        for absence in absences
        for clause in slotted.clauses
    ]
    return best._replace(clauses=[*filter(_has_slot, best.clauses), *joined]), ranked[1:]


def _conjunction(operands: list[_Access]) -> _Access:
    """Take the cheapest operand's clauses, and add the ranges of the others."""
    best, others = _cheapest(operands)
    ranges = tuple(literal for operand in others for literal in operand.ranges)[:PROGRAM_RANGES_MAX]
    added = [ranges]
    choices = [one for one in others if one.is_searched and len(one.clauses) > 1]
    if choices and len(best.clauses) == 1:  # such as a = 1 AND (b > 5 OR c > 7)
        added = [clause + ranges for clause in choices[0].clauses]
    if added == [()]:
        return best
    clauses = [
        tuple(dict.fromkeys(clause + more))[: 1 + PROGRAM_RANGES_MAX]
        for clause in best.clauses
        for more in added
    ]
    return _Access(best.cost, clauses, best.ranges + ranges, True)
