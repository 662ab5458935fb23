"""Aho-Corasick automata, stored together in one set of arrays.

Each automaton holds the case-folded or the exact needles of one attribute; state m is the root of automaton
m. A needle's new states are numbered consecutively, so most edges lead to the next state and take one byte.
The others, at most one per needle, are in a cache-sized hash table, and a mask per state avoids most failing
lookups. Construction is linear in the size of the needles.

At the root, a table of character classes skips to the next four characters that can start a needle. Stamps
mark the needles already reported for a string, and thereby their suffixes, so the search is linear in its
input and output however the needles overlap.

If a needle must begin or end at a word boundary, its automaton reads `BOUNDARY_BYTE` at every boundary of the
text, and all its needles have that byte at their inner boundaries. Folding moves the boundaries around the
long s and the Kelvin sign, which are no letters to RE2. A text with those is also searched by a *fallback*
automaton, which has the same needles without boundaries.

No library is used, because the libraries report every occurrence as a Python object, and leave anchors and
deduplication to the caller. RE2's pattern sets exceed their memory on large rule sets.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1, U4, U8
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.scalars import Word, boolean, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import MIX_A

CLASS_BITS = 5
FILTER_SIZE = 1 << 3 * CLASS_BITS
CLASS_OTHER = (1 << CLASS_BITS) - 1
"""Class of the bytes of characters beyond ASCII: the search never skips them; as the fourth they pass."""

BOUNDARY_BYTE, START_BYTE, STOP_BYTE = 0xFD, 0xFE, 0xFF
PAGE_BITS = 8
NO_STATE, NO_NEEDLE, NO_FALLBACK = -1, -1, -1
UNMARKED, MARKED, BOUNDED = range(3)
"""An automaton ignores word boundaries; reads them; or has only needles that begin at one."""

_STATE_BITS = uint64(28)
_STATE_MASK = uint64((1 << 28) - 1)
_FREE = uint64(0xFFFFFFFFFFFFFFFF)
_ONCE, _TWICE = Index(CLASS_BITS), Index(2 * CLASS_BITS)
_ONE, _TWO, _THREE, _FOUR = Index(1), Index(2), Index(3), Index(4)
_FIVE, _SIX = Index(5), Index(6)
_BYTE_BITS = uint64(8)

# A word of `Automata.exits`: the byte that leads to the next state with HAS_NEXT, and above them the mask.
HAS_NEXT, NEXT_MASK = 0x100, 0x1FF
_MASK_SHIFT, _MASK_BITS = 9, uint64(23)


class Folding(NamedTuple):
    """Case-folding and character-class tables."""

    lower: U1  # [256], of bytes below 0x80
    class_of: U1  # [256]
    page: I4  # page of each 256 code points, -1 where all stay
    folded: I4  # code points, page by page


class Automata(NamedTuple):
    """M automata with S states and P needles in total."""

    edge: U8  # (state << 8 | byte) << 28 | target, or all ones
    edge_first: I8  # [M+1], the table of an automaton, a power of two of places
    edge_shift: U8  # [M], 64 - log2 of its size
    exits: U4  # [S]
    failure: I4  # [2S]: failure link; needle that ends here, by failures too, or -1
    shorter: I4  # [P], the next needle that ends where this one ends, or -1
    begins_at: I8  # [M], the part of `begins` of an automaton
    begins: U1  # FILTER_SIZE each, by three classes: bits of classes & 7 that may come fourth
    folds: U1  # [M]
    output_start: I4  # [P+1]
    output: I4  # the outputs of each needle
    marks: U1  # [M], UNMARKED, MARKED or BOUNDED
    fallback: I4  # of each automaton but the fallbacks, which come last
    bare_start: I4  # likewise, and one more
    bare: I4  # pairs: a needle with a boundary, and the same in the fallback


@leaf
def edge_place(edge: U8, table: tuple[int, int, Word], state: int, byte: int) -> Word:
    """Return the hash slot of an edge, or the free slot for it. `table` comes from `table_of`."""
    first, last, shift = table
    key = (uint64(state) << _BYTE_BITS) | uint64(byte)
    at = Index(first) + Index((key * MIX_A) >> shift)
    while edge[at] != _FREE and (edge[at] >> _STATE_BITS) != key:
        at = Index(first) if at == Index(last) else at + _ONE
    return at


@leaf
def mask_bit(byte: int) -> int:
    """Return the bit of `exits` that is set if the hash table has an edge by this byte."""
    return 1 << _MASK_SHIFT + int64(uint64(byte) % _MASK_BITS)


@leaf
def next_state(edge: U8, exits: U4, table: tuple[int, int, Word], state: int, byte: int) -> int:
    """Return the target of an edge, or NO_STATE."""
    word = int64(exits[Index(state)])
    if word & NEXT_MASK == HAS_NEXT | byte:
        return state + 1
    if word & mask_bit(byte) == 0:
        return int64(NO_STATE)
    found = edge[edge_place(edge, table, state, byte)]
    return int64(NO_STATE) if found == _FREE else int64(found & _STATE_MASK)


@leaf
def table_of(automaton: int, edge_first: I8, edge_shift: U8) -> tuple[int, int, Word]:
    """Return (first slot, last slot, hash shift) of an automaton's edge table."""
    return edge_first[automaton], edge_first[automaton + 1] - 1, edge_shift[automaton]


@kernel
def grow_tries(
    needles: tuple[U1, I8, I4], edges: tuple[U8, I8, U8, U4], trie: tuple[I4, U1, I4, I4, I4]
) -> int:
    """Insert the needles into one trie per automaton; return the number of states.

    `needles` is (data, offsets, automaton), distinct within an automaton. `edges` is the first four fields of
    `Automata`, empty and with more slots than needles. `trie` receives, per state, (parent, byte, depth,
    needle that ends here or -1, root).
    """
    data, offset, automaton = needles
    edge, edge_first, edge_shift, exits = edges
    parent, byte_of, depth, end, root = trie
    count = int64(edge_shift.shape[0])
    for at in range(count):
        parent[at], byte_of[at], depth[at], end[at], root[at] = -1, 0, 0, NO_NEEDLE, at
    for needle in range(automaton.shape[0]):
        first = int64(automaton[needle])
        state = first
        table = table_of(first, edge_first, edge_shift)
        for at in range(offset[needle], offset[needle + 1]):
            byte = int64(data[at])
            target = next_state(edge, exits, table, state, byte)
            if target == NO_STATE:
                target = count
                if target == state + 1:
                    exits[state] |= HAS_NEXT | byte
                else:
                    exits[state] |= mask_bit(byte)
                    key = (uint64(state) << _BYTE_BITS) | uint64(byte)
                    edge[edge_place(edge, table, state, byte)] = (key << _STATE_BITS) | uint64(target)
                parent[count], byte_of[count], depth[count] = state, byte, depth[state] + 1
                end[count], root[count] = NO_NEEDLE, first
                count += 1
            state = target
        end[state] = needle
    return count


@kernel
def link_states(
    order: I4, trie: tuple[I4, U1, I4, I4, I4], edges: tuple[U8, I8, U8, U4], failure: I4, shorter: I4
) -> None:
    """Compute the failure links and the needles that end in each state.

    ========  =========================================================  ===
    order     int32[S], states by depth                                  in
    trie      as `grow_tries` left it                                    in
    edges     as `grow_tries` left them                                  in
    failure   int32[2S]                                                  out
    shorter   int32[P]                                                   out
    ========  =========================================================  ===
    """
    parent, byte_of, depth, end, root = trie
    edge, edge_first, edge_shift, exits = edges
    for at in range(order.shape[0]):
        state = order[at]
        found = int64(root[state])
        if depth[state] == 0:
            failure[2 * state], failure[2 * state + 1] = state, NO_NEEDLE
            continue
        if depth[state] > 1:
            table = table_of(int64(root[state]), edge_first, edge_shift)
            candidate = int64(failure[2 * parent[state]])
            while True:
                target = next_state(edge, exits, table, candidate, int64(byte_of[state]))
                if target != NO_STATE:
                    found = target
                    break
                if depth[candidate] == 0:
                    break
                candidate = int64(failure[2 * candidate])
        failure[2 * state] = found
        inherited = failure[2 * found + 1]
        if end[state] == NO_NEEDLE:
            failure[2 * state + 1] = inherited
        else:
            failure[2 * state + 1] = end[state]
            shorter[end[state]] = inherited


@leaf
def folded_char(data: U1, at: int, lead: int, folding: Folding) -> tuple[int, int, int]:
    """Return (chunk, size, next): the folded character at `at` as UTF-8, first byte lowest.

    It is one beyond ASCII, `lead` its first byte.
    """
    second = int64(data[at + 1]) & 0x3F
    if lead < 0xE0:
        code = ((lead & 0x1F) << 6) | second
        stop = at + 2
    elif lead < 0xF0:
        code = ((lead & 0x0F) << 12) | (second << 6) | (int64(data[at + 2]) & 0x3F)
        stop = at + 3
    else:
        code = ((lead & 0x07) << 18) | (second << 12) | ((int64(data[at + 2]) & 0x3F) << 6)
        code |= int64(data[at + 3]) & 0x3F
        stop = at + 4
    number = code >> PAGE_BITS
    if number < folding.page.shape[0] and folding.page[number] >= 0:
        code = int64(folding.folded[(int64(folding.page[number]) << PAGE_BITS) | (code & 0xFF)])
    if code < 0x80:
        return code, int64(1), stop
    lowest = 0x80 | code & 0x3F
    if code < 0x800:
        return (0xC0 | code >> 6) | lowest << 8, int64(2), stop
    middle = 0x80 | code >> 6 & 0x3F
    if code < 0x10000:
        return (0xE0 | code >> 12) | middle << 8 | lowest << 16, int64(3), stop
    chunk = (0xF0 | code >> 18) | (0x80 | code >> 12 & 0x3F) << 8
    return chunk | middle << 16 | lowest << 24, int64(4), stop


@leaf
def passes(mask: int, class_after: Word) -> bool:
    """Return whether a prefix's mask allows a fourth character of this class."""
    return (int64(mask) >> (int64(class_after) & 7)) & 1 != 0


@leaf
def skip_ahead(data: U1, at: int, stop: int, base: int, begins: U1, class_of: U1) -> int:
    """Return the next position from `at` where a needle may start. The last two bytes are never skipped.

    Testing four positions per iteration is three times as fast as testing one.
    """
    here, last, begin = Index(at), Index(stop), Index(base)
    if here + _TWO >= last:
        return at
    first, second = Index(class_of[data[here]]), Index(class_of[data[here + _ONE]])
    while here + _SIX < last:
        third = Index(class_of[data[here + _TWO]])
        fourth = Index(class_of[data[here + _THREE]])
        fifth = Index(class_of[data[here + _FOUR]])
        sixth = Index(class_of[data[here + _FIVE]])
        at_0 = begins[begin + (first << _TWICE | second << _ONCE | third)]
        at_1 = begins[begin + (second << _TWICE | third << _ONCE | fourth)]
        at_2 = begins[begin + (third << _TWICE | fourth << _ONCE | fifth)]
        at_3 = begins[begin + (fourth << _TWICE | fifth << _ONCE | sixth)]
        if (at_0 | at_1 | at_2 | at_3) != 0:
            if passes(at_0, fourth):
                return int64(here)
            if passes(at_1, fifth):
                return int64(here + _ONE)
            if passes(at_2, sixth):
                return int64(here + _TWO)
            if passes(at_3, Index(class_of[data[here + _SIX]])):
                return int64(here + _THREE)
        first, second = fifth, sixth
        here += _FOUR
    while here + _TWO < last:
        third = Index(class_of[data[here + _TWO]])
        if begins[begin + (first << _TWICE | second << _ONCE | third)] != 0:
            break
        first, second = second, third
        here += _ONE
    return int64(here)


@leaf
def _is_word(byte: int) -> bool:
    return (0x61 <= byte | 0x20 <= 0x7A) | (0x30 <= byte <= 0x39) | (byte == 0x5F)


@leaf
def _report(needle: int, automata: Automata, found: I4, count: int) -> int:
    for item in range(automata.output_start[needle], automata.output_start[needle + 1]):
        found[count] = automata.output[item]
        count += 1
    return count


@leaf
def _scan(
    text: tuple[U1, int, int],
    automaton: int,
    automata: Automata,
    folding: Folding,
    stamps: tuple[I8, int],
    out: tuple[I4, int],
    is_marking: bool,
) -> tuple[int, bool]:
    """As `search_text`; also return whether a character beyond ASCII has folded to ASCII."""
    data, start, stop = text
    needle_stamp, stamp = stamps
    found, count = out
    edge, exits, failure = automata.edge, automata.exits, automata.failure
    table = table_of(int64(automaton), automata.edge_first, automata.edge_shift)
    root, is_folding = int64(automaton), automata.folds[automaton] != 0
    state, at = int64(automaton), int64(start)
    chunk, size, is_last = int64(START_BYTE), int64(1), False
    in_word = has_other_boundaries = False
    while True:
        if is_marking and _is_word(chunk & 0xFF) != in_word:
            chunk, size, in_word = chunk << 8 | BOUNDARY_BYTE, size + 1, not in_word
        for _ in range(size):
            byte = chunk & 0xFF
            chunk >>= 8
            while True:
                target = next_state(edge, exits, table, state, byte)
                if target != NO_STATE or state == root:
                    break
                state = int64(failure[Index(2 * state)])
            state = root if target == NO_STATE else target
            needle = failure[Index(2 * state + 1)]
            while needle != NO_NEEDLE and needle_stamp[needle] != stamp:
                needle_stamp[needle] = stamp
                count = _report(int64(needle), automata, found, count)
                needle = automata.shorter[needle]
        if is_last:
            break
        if state == root:
            if is_marking and in_word and automata.marks[automaton] == BOUNDED:
                while at < stop and _is_word(int64(data[Index(at)])):
                    at += 1
            before = at
            at = skip_ahead(data, at, stop, automata.begins_at[automaton], automata.begins, folding.class_of)
            if is_marking and at > before:
                in_word = _is_word(int64(data[at - 1]))
        size = int64(1)
        if at >= stop:
            chunk, is_last = int64(STOP_BYTE), True
            continue
        chunk = int64(data[at])
        if not is_folding:
            at += 1
        elif chunk < 0x80:
            chunk = int64(folding.lower[chunk])
            at += 1
        else:
            chunk, size, at = folded_char(data, at, chunk, folding)
            has_other_boundaries |= size == 1
    return count, has_other_boundaries


@leaf
def search_text(
    text: tuple[U1, int, int],
    automaton: int,
    automata: Automata,
    folding: Folding,
    stamps: tuple[I8, int],
    out: tuple[I4, int],
) -> int:
    """Append the outputs of the needles found in `text` to `out` = (array, count); return the new count.

    `text` is (data, start, stop), valid UTF-8. `stamps` is (stamp per needle, this string's stamp). `out`
    must have capacity for all outputs of the automaton.
    """
    needle_stamp, stamp = stamps
    found, count = out
    unmarked = int64(automaton)
    # With constants as the last argument, the usual scan is compiled without the tests for boundaries.
    if automata.marks[automaton] != UNMARKED:
        count, has_other_boundaries = _scan(
            text, int64(automaton), automata, folding, stamps, out, boolean(True)
        )
        unmarked = int64(automata.fallback[automaton])
        if not has_other_boundaries or unmarked == NO_FALLBACK:
            return count
    count, _ = _scan(text, unmarked, automata, folding, stamps, (found, count), boolean(False))
    if unmarked != automaton:
        for pair in range(automata.bare_start[automaton], automata.bare_start[automaton + 1], 2):
            needle = automata.bare[pair]
            if needle_stamp[automata.bare[pair + 1]] == stamp and needle_stamp[needle] != stamp:
                needle_stamp[needle] = stamp
                count = _report(int64(needle), automata, found, count)
    return count
