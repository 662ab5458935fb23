"""Kernels of ordered lists of predicates (`ordered_lists`).

`lists` is ``(int32[attributes * 6] heads, int32[capacity] following)``: list ``6 * attribute + comparison``
begins with the predicate of number ``heads[...]``, `following` has each one's successor; `EMPTY` ends a list.
The constants, ascending along a list, are in `predicate_book.PredicateColumns`.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1
from pubsub_cluster.papers.topss.algorithms.predicate_book import PredicateColumns
from pubsub_cluster.papers.topss.algorithms.table_kernels import EMPTY, drop_reference, set_bit, take_number
from pubsub_cluster.workers.kernels._jit import kernel, leaf

COMPARISONS = 6
LT, LE, EQ, NE, GE, GT = range(COMPARISONS)


@kernel
def add_all(
    lists: tuple[I4, I4],
    book: PredicateColumns,
    attribute: I4,
    comparison: I1,
    constant: F8,
    numbers: I4,
    begin: int,
    counters: I8,
) -> int:
    """Add the predicates [begin, p), each by a search of its list; `following` is as long as the book.

    Parameters
    ----------
    lists, book : tuple
    attribute, comparison, constant : int32[p], int8[p], float64[p]
    numbers : int32[p]
        The number of each (out).
    begin : int
    counters : int64[1]
        Grows by the nodes looked at.

    Returns
    -------
    int
        p, or the predicate at which the book was full.
    """
    heads, following = lists
    for at in range(begin, attribute.shape[0]):
        slot = COMPARISONS * attribute[at] + comparison[at]
        before, node = EMPTY, heads[slot]
        while node != EMPTY and book[5][node] < constant[at]:
            counters[0] += 1
            before, node = node, following[node]
        number = node
        if node == EMPTY or book[5][node] != constant[at]:
            number = take_number(book, attribute[at], comparison[at], constant[at])
            if number == EMPTY:
                return at
            following[number] = node
            if before == EMPTY:
                heads[slot] = number
            else:
                following[before] = number
        book[2][number] += 1
        numbers[at] = number
    return attribute.shape[0]


@kernel
def remove_all(lists: tuple[I4, I4], book: PredicateColumns, numbers: I4, counters: I8) -> None:
    """Drop a reference to each of the predicates int32[p]; the last takes it out of its list."""
    heads, following = lists
    for at in range(numbers.shape[0]):
        number = numbers[at]
        if not drop_reference(book, number):
            continue
        slot = COMPARISONS * book[3][number] + book[4][number]
        before, node = EMPTY, heads[slot]
        while node != number:
            counters[0] += 1
            before, node = node, following[node]
        if before == EMPTY:
            heads[slot] = following[number]
        else:
            following[before] = following[number]


@leaf
def _holds(comparison: int, value: float, constant: float) -> bool:
    if comparison == LT:
        return value < constant
    if comparison == LE:
        return value <= constant
    if comparison == EQ:
        return value == constant
    if comparison == NE:
        return value != constant
    if comparison == GE:
        return value >= constant
    return value > constant


@kernel
def evaluate(lists: tuple[I4, I4], constants: F8, values: F8, bits: U1, counters: I8) -> None:
    """Set the bits of the predicates that events satisfy; see `predicate_book.Predicates.evaluate`."""
    heads, following = lists
    for row in range(values.shape[0]):
        for attribute in range(min(values.shape[1], heads.shape[0] // COMPARISONS)):
            value = values[row, attribute]
            if value != value:
                continue
            for comparison in range(COMPARISONS):
                is_upper = comparison in (EQ, GE, GT)
                node = heads[COMPARISONS * attribute + comparison]
                while node != EMPTY:
                    counters[0] += 1
                    if is_upper and constants[node] > value:
                        break
                    if _holds(comparison, value, constants[node]):
                        set_bit(bits, row, node)
                    node = following[node]
