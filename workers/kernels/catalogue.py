"""The catalogue's columns, as the kernels of the delta and of checks read them."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1
from pubsub_cluster.shm.catalogue.codec import ATTRIBUTE_KIND
from pubsub_cluster.workers.kernels._jit import leaf


class PredicateSource(NamedTuple):
    """The catalogue's columns of predicates."""

    predicate_kind: I1
    predicate_attribute: I4
    predicate_value_kind: I1
    predicate_flags: U1
    predicate_lo_whole: I8
    predicate_lo_part: F8
    predicate_hi_whole: I8
    predicate_hi_part: F8
    predicate_constant_start: I8
    predicate_constant_count: I4


class ConstantSource(NamedTuple):
    """The catalogue's columns of constants."""

    constant_kind: I1
    constant_whole: I8
    constant_part: F8
    constant_size: I4
    heap: U1


@leaf
def is_also_in(
    name: int, predicate: int, predicates: PredicateSource, constants: ConstantSource, name_of: I4
) -> bool:
    """Return whether one of a predicate's further attributes has the number `name` in `name_of`."""
    is_found = False
    first = predicates.predicate_constant_start[predicate]
    for at in range(first, first + predicates.predicate_constant_count[predicate]):
        if constants.constant_kind[at] == ATTRIBUTE_KIND and name_of[constants.constant_whole[at]] == name:
            is_found = True
    return is_found
