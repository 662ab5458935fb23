"""Adds the labels of computed attributes to encoded events."""

from pubsub_cluster.base.arrays import F8, I1, I4, I8
from pubsub_cluster.workers.kernels._jit import kernel, routine
from pubsub_cluster.workers.kernels.checks.instructions import FAILS, NEAR_RATIO, NEAR_VALUE, UNDECIDED
from pubsub_cluster.workers.kernels.checks.numbers import as_double
from pubsub_cluster.workers.kernels.encoding.lookup import NumberLookup, has_constant_within, number_label
from pubsub_cluster.workers.kernels.parsing.entries import key_of_double
from pubsub_cluster.workers.kernels.scalars import int64


@routine
def _is_near_constant(numbers: NumberLookup, attribute: int, whole: int, part: float) -> bool:
    value = as_double(whole, part)
    margin = abs(value) * NEAR_RATIO
    return has_constant_within(
        numbers, attribute, key_of_double(value - margin), key_of_double(value + margin)
    )


@kernel
def add_computed(
    entries: tuple[I8, I4, I4],
    computed: tuple[I8, I4, I1, I8, F8],
    numbers: NumberLookup,
    out: tuple[I8, I4, I4],
) -> bool:
    """Copy `entries` = (start by event, attribute, label) to `out`, adding each event's computed ones.

    `computed` is (start by event, attribute, outcome, whole, part). Its attributes are above those of
    `entries`, and ascend within an event, as do the values of each. An item that `FAILS` has no value.

    Returns False if a `NEAR_VALUE` is too near a constant to have a label; its outcome is then `UNDECIDED`.
    """
    start, attribute, label = entries
    computed_start, computed_attribute, outcome, whole, part = computed
    out_start, out_attribute, out_label = out
    count = out_start[0] = 0
    is_decided = True
    for event in range(len(start) - 1):
        for at in range(start[event], start[event + 1]):
            out_attribute[count], out_label[count] = attribute[at], label[at]
            count += 1
        first = count
        for at in range(computed_start[event], computed_start[event + 1]):
            if outcome[at] != FAILS:
                own = int64(computed_attribute[at])
                if outcome[at] == NEAR_VALUE and _is_near_constant(numbers, own, whole[at], part[at]):
                    outcome[at], is_decided = UNDECIDED, False
                found = number_label(numbers, own, whole[at], part[at])
                if count == first or out_attribute[count - 1] != own or out_label[count - 1] != found:
                    out_attribute[count], out_label[count] = own, found
                    count += 1
        out_start[event + 1] = count
    return is_decided
