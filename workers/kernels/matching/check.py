"""Checks the entries of a section against the current event. `shm.index.blob` defines the format.

The check is columnar (RR-4089, section 2.2): only the survivors of one column are tested on the next. A flag
literal costs one byte load, an interval is compared with the attribute's label, and other literals go through
`literal_holds`. Uniform columns are vectorised (see `uniform`).

For a multi-valued attribute (`SEVERAL`), a literal holds if any label passes, and a negated one if none does.
"""

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.shm.index.blob import (
    ENTRY_MASK,
    FLAG_MASK,
    FLAG_SHIFT,
    HEAD_LABELS,
    HEAD_LONG,
    HEAD_NARROW,
    HEAD_RUNS,
    INTERVAL_MASK,
    INTERVAL_SHIFT,
    PROGRAM_HOLDS,
    TEST_MASK,
    TEST_SHIFT,
    UNIFORM_MASK,
    UNIFORM_SHIFT,
)
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.matching.arguments import LiteralInputs, SectionShape
from pubsub_cluster.workers.kernels.matching.scatter import has_option, option_count_of, option_of, seen_at
from pubsub_cluster.workers.kernels.matching.uniform import any_inside, first_from, uniform_hold
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import (
    SEVERAL,
    Blobs,
    Digits,
    EventFacts,
    Index,
    Parts,
    Programs,
    Survivors,
    Tests,
)

SEARCH_LOADS = 16
"""A binary search in a set takes about as long as looking this many members up in `EventFacts.seen`."""


@leaf
def label_passes(label: int, test: I4, at: int, set_start: I4, set_label: I4) -> bool:
    """Return whether one label passes the test at ``test[at:at + 4]``."""
    # One branch for both bounds: failing is predictable, but which bound fails is not.
    inside = (label >= test[at + 1]) & (label <= test[at + 2])
    reference = test[at + 3]
    if not inside or reference < 0:
        return inside
    lo = set_start[reference >> 1]
    stop = set_start[(reference >> 1) + 1]
    hi = stop
    while lo < hi:
        mid = (lo + hi) >> 1
        if set_label[mid] < label:
            lo = mid + 1
        else:
            hi = mid
    member = lo < stop and set_label[lo] == label
    return member == ((reference & 1) == 0)


@routine
def any_passes(at: int, first: int, stop: int, tests: Tests, seen: U1, entry_label: I4) -> bool:
    """Return whether one of the ascending ``entry_label[first:stop]`` passes the test at word `at`."""
    test, set_start, set_label = tests
    lo, hi, reference = int64(test[at + 1]), int64(test[at + 2]), test[at + 3]
    if reference < 0:
        return any_inside(lo, hi, first, stop, entry_label)
    if (reference & 1) == 0:
        first_member, member_stop = set_start[reference >> 1], set_start[(reference >> 1) + 1]
        if member_stop - first_member < SEARCH_LOADS * (stop - first):
            attribute = test[at]
            for member in range(first_member, member_stop):
                label = int64(set_label[Index(member)])
                if seen[seen_at(attribute, label)] != 0 and any_inside(
                    label, label, first, stop, entry_label
                ):
                    return True
            return False
    for entry in range(first_from(lo, first, stop, entry_label), stop):
        if entry_label[entry] > hi:
            break
        if label_passes(entry_label[entry], test, at, set_start, set_label):
            return True
    return False


@leaf
def literal_holds(literal: int, tests: Tests, facts: EventFacts, entry_label: I4) -> bool:
    """Return whether a literal holds for the event in scratch."""
    if literal < facts.flag.shape[0]:
        return facts.flag[Index(literal)] != 0
    test = tests.predicate_test
    at = (literal >> 1) << 2
    attribute = test[at]
    negated = (literal & 1) == 1
    label = facts.label_of[attribute]
    if label != SEVERAL:
        return label_passes(label, test, at, tests.set_start, tests.set_label) != negated
    first, stop = facts.several[2 * attribute], facts.several[2 * attribute + 1]
    return any_passes(int64(at), first, stop, tests, facts.seen, entry_label) != negated


@leaf
def inside(code: int, lo: int, hi: int, facts: EventFacts, entry_label: I4) -> bool:
    """Return whether an interval holds; `code` is 2 * attribute + negated."""
    negated = (code & 1) == 1
    attribute = code >> 1
    label = facts.label_of[Index(attribute)]
    if label != SEVERAL:
        return ((lo <= label) & (label <= hi)) != negated
    first, stop = facts.several[2 * attribute], facts.several[2 * attribute + 1]
    return any_inside(int64(lo), int64(hi), first, stop, entry_label) != negated


@leaf
def interval_holds(
    column: int, entry: int, is_narrow: bool, blobs: Blobs, facts: EventFacts, entry_label: I4
) -> bool:
    """Return whether the interval of an entry holds, in the column at word `column` of the blob."""
    if is_narrow:
        half = Index(2 * column + 3 * entry)
        halves = blobs.half
        code, lo, hi = halves[half], halves[half + Index(1)], halves[half + Index(2)]
        return inside(int64(code), int64(lo), int64(hi), facts, entry_label)
    at = Index(column + 3 * entry)
    words = blobs.word
    # Do not cast to int64: that makes the whole kernel 10 % slower, even when this line never runs.
    return inside(words[at], words[at + Index(1)], words[at + Index(2)], facts, entry_label)


@leaf
def interval_words(entry_count: int, is_narrow: bool) -> int:
    """Return the words of an interval column."""
    return (3 * entry_count + 1) >> 1 if is_narrow else 3 * entry_count


@routine
def digits_match(at: int, table: int, combination: int, blob: I4, parts: Parts, digits: Digits) -> bool:
    """Return whether the digits at ``blob[at]`` match a combination of the event's; -1 accepts any."""
    rest = int64(combination)
    for part in range(parts.table_part[table], parts.table_part[table + 1]):
        code = parts.part_code[part]
        digit = blob[at]
        if rest < 0:
            if not has_option(code, digit, digits):
                return False
        else:
            options = option_count_of(code, digits)
            if option_of(code, rest % options, digits) != digit:
                return False
            rest //= options
        at += 1
    return True


@leaf
def runs_hold(at: int, run_count: int, blob: I4, inputs: LiteralInputs, survivor: I4) -> int:
    """List the entries of the runs whose literal holds in `survivor`; return how many."""
    tests, facts, entry_label = inputs
    count = 0
    first = 0
    for run in range(at, at + run_count):
        stop = blob[run + run_count]
        if literal_holds(blob[run], tests, facts, entry_label):
            for entry in range(first, stop):
                survivor[count] = entry
                count += 1
        first = stop
    return count


@leaf
def first_hold(shape: SectionShape, at: int, blobs: Blobs, inputs: LiteralInputs, survivor: I4) -> int:
    """Write the entries that pass the first column, if any, to `survivor`; return the count."""
    entry_count, flag_columns, interval_columns, test_columns, is_narrow = shape
    tests, facts, entry_label = inputs
    blob = blobs.word
    count = 0
    if flag_columns == 0 and interval_columns > 0:
        for entry in range(entry_count):
            survivor[Index(count)] = entry
            count += 1 if interval_holds(at, entry, is_narrow, blobs, facts, entry_label) else 0
    elif flag_columns + test_columns > 0:
        for entry in range(entry_count):
            survivor[Index(count)] = entry
            literal = blob[Index(at + entry)]
            count += 1 if literal_holds(literal, tests, facts, entry_label) else 0
    else:
        for entry in range(entry_count):
            survivor[Index(entry)] = entry
        count = entry_count
    return count


@leaf
def columns_hold(
    shape: SectionShape, at: int, first: int, count: int, blobs: Blobs, inputs: LiteralInputs, survivor: I4
) -> int:
    """Reduce `survivor` by the columns at ``blob[at]`` from number `first` on; return how many are left."""
    entry_count, flag_columns, interval_columns, test_columns, is_narrow = shape
    tests, facts, entry_label = inputs
    blob = blobs.word
    for column in range(first, flag_columns + interval_columns + test_columns):
        if count == 0:
            return 0
        kept = 0
        if flag_columns <= column < flag_columns + interval_columns:
            for number in range(count):
                entry = survivor[Index(number)]
                survivor[Index(kept)] = entry
                kept += 1 if interval_holds(at, entry, is_narrow, blobs, facts, entry_label) else 0
            at += interval_words(entry_count, is_narrow)
        elif column < flag_columns:
            for number in range(count):
                entry = survivor[Index(number)]
                survivor[Index(kept)] = entry
                kept += facts.flag[Index(blob[Index(at + entry)])]
            at += entry_count
        else:
            previous = -1
            holds = False
            for number in range(count):
                entry = survivor[Index(number)]
                literal = blob[Index(at + entry)]
                if literal != previous:
                    holds = literal_holds(literal, tests, facts, entry_label)
                    previous = literal
                survivor[Index(kept)] = entry
                kept += 1 if holds else 0
            at += entry_count
        count = kept
    return count


@leaf
def check_section(start: int, blobs: Blobs, inputs: LiteralInputs, kept: Survivors) -> tuple[int, int]:
    """Check the section at word `start`, of any shape, and write its matches to `kept.survivor`.

    Returns their count and the position of the first target. Digits are not compared.
    """
    blob, survivor = blobs.word, kept.survivor
    head = blob[start]
    entry_count = head & ENTRY_MASK
    flag_columns = (head >> FLAG_SHIFT) & FLAG_MASK
    uniform_columns = (head >> UNIFORM_SHIFT) & UNIFORM_MASK
    interval_columns = (head >> INTERVAL_SHIFT) & INTERVAL_MASK
    test_columns = (head >> TEST_SHIFT) & TEST_MASK
    is_narrow = (head & HEAD_NARROW) != 0
    at = start + 1
    if (head & HEAD_LONG) != 0:
        flag_columns = blob[at]
        uniform_columns = blob[at + 1]
        interval_columns = blob[at + 2]
        test_columns = blob[at + 3]
        at += 4
    if (head & HEAD_LABELS) != 0:
        at += 1 + blob[at]
    count = int64(0)
    done = int64(0)
    columns_at = at
    if (head & HEAD_RUNS) != 0:
        run_count = blob[at]
        count = runs_hold(at + 1, run_count, blob, inputs, survivor)
        at += 1 + 2 * run_count
        columns_at = at
        if flag_columns > 0:
            flag_columns -= 1
        else:
            test_columns -= 1
    elif uniform_columns > 0:
        _, facts, entry_label = inputs
        count, at = uniform_hold(at, (uniform_columns, entry_count), blobs, facts, entry_label, kept)
        columns_at = at
    else:
        shape = SectionShape(entry_count, flag_columns, interval_columns, test_columns, is_narrow)
        count = first_hold(shape, at, blobs, inputs, survivor)
        done = 1
        first_words = interval_words(entry_count, is_narrow)
        columns_at += entry_count if flag_columns > 0 or interval_columns == 0 else first_words
    targets = at + (flag_columns + test_columns) * entry_count
    targets += interval_columns * interval_words(entry_count, is_narrow)
    if count == 0:
        return 0, targets
    shape = SectionShape(entry_count, flag_columns, interval_columns, test_columns, is_narrow)
    return columns_hold(shape, columns_at, done, count, blobs, inputs, survivor), targets


@leaf
def check_flags(start: int, blob: I4, flag: U1, survivor: I4) -> tuple[int, int]:
    """Like `check_section`, for a section that has only flag columns.

    Branch-free, because flags are unpredictable and a misprediction costs as much as ten entries.
    """
    head = blob[Index(start)]
    n = head & ENTRY_MASK
    columns = (head >> FLAG_SHIFT) & FLAG_MASK
    at = start + 1
    targets = at + columns * n
    count = int64(0)
    if columns == 0:
        for entry in range(n):
            survivor[Index(entry)] = entry
        return int64(n), targets
    for entry in range(n):
        survivor[Index(count)] = entry
        count += flag[Index(blob[Index(at + entry)])]
    for _ in range(1, columns):
        if count == 0:
            break
        at += n
        kept = int64(0)
        for number in range(count):
            entry = survivor[Index(number)]
            survivor[Index(kept)] = entry
            kept += flag[Index(blob[Index(at + entry)])]
        count = kept
    return count, targets


@routine
def program_holds(program: int, programs: Programs, inputs: LiteralInputs) -> bool:
    """Run a branching program, in which each literal selects the next step (`tuner.model.programs`)."""
    tests, facts, entry_label = inputs
    first = int64(programs.program_start[program])
    at = first
    while True:
        holds = literal_holds(programs.program_code[at], tests, facts, entry_label)
        following = int64(programs.program_code[at + 1 if holds else at + 2])
        if following < 0:
            return following == PROGRAM_HOLDS
        at = first + 3 * following
