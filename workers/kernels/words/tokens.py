"""Works out, once for each word, what it is to one search: its *tokens*.

A word's *analysis* is what a `Reading` makes of it. Each distinct version is a byte with the mask of the
versions that equal it, then its terms with spaces around them, then a tab, or a newline after the last.

A token is a term's mask, flags, and the number of a needle that the term has, or 0. A term with several
needles, such as a word and its prefix, gives a token for each. Version v of a text is the tokens with bit v.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.language.strings.word_patterns import UNCOUNTED
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings.automaton import Automata, Folding, search_text
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.words.numbering import FULL

VERSION_COUNT = 6
ALL_VERSIONS = (1 << VERSION_COUNT) - 1
ENDS_TERM, ADDS_DISTANCE, NEEDLE_SHIFT = 1 << VERSION_COUNT, 2 << VERSION_COUNT, VERSION_COUNT + 2
MASK_BASE = 64
"""Added to the mask in an analysis, so that it is no separator."""
KEEPS_NONE, KEEPS_ASCII_LETTERS, KEEPS_ALL = range(3)
"""The words that a reading leaves as they are, and which therefore need no analysis from Python."""
UNKNOWN = 0
LIST_END, STAMP = range(2)
"""The first items of `Tokens.lists`."""

_TAB, _NEWLINE, _SPACE, _COMMA = b"\t\n ,"
_GAP, _DECIMALS, _ENDING = UNCOUNTED.encode()


class Analyses(NamedTuple):
    """The words of a `Vocabulary` in one reading."""

    word_start: I4
    word_heap: U1
    start: I4  # by word, in `heap`, or UNKNOWN
    heap: U1
    keeps: int
    whole_numbers: bool


class Tokens(NamedTuple):
    """The tokens of the words that one search has met."""

    of_word: I8  # UNKNOWN, the only token, or ``~start`` in `lists`
    lists: I8  # each ends with 0


@routine
def write_analysis(analyses: Analyses, word: int, out: U1, to: int) -> int:
    """Write a word's analysis at `to`. Return its end, UNKNOWN or FULL."""
    at = int64(analyses.start[word])
    if at != UNKNOWN:
        while to < len(out):
            out[Index(to)] = byte = analyses.heap[Index(at)]
            if byte == _COMMA and analyses.whole_numbers and out[to - 1] == _SPACE:
                out[to - 1] = _COMMA  # as `with_whole_numbers` does
            at, to = at + 1, to + 1
            if byte == _NEWLINE:
                return to
        return int64(FULL)
    first, last = int64(analyses.word_start[word]) - 1, int64(analyses.word_start[word + 1])
    if to + last - first + 2 > len(out):
        return int64(FULL)
    out[to], is_plain = MASK_BASE + ALL_VERSIONS, True
    for at in range(first, last):
        to += 1
        out[Index(to)] = byte = analyses.word_heap[Index(at)]
        is_plain &= (byte == _SPACE) | (0x61 <= byte | 0x20 <= 0x7A)
    out[to + 1] = _NEWLINE
    return to + 2 if analyses.keeps >= (KEEPS_ASCII_LETTERS if is_plain else KEEPS_ALL) else int64(UNKNOWN)


@kernel
def write_terms(numbers: I4, analyses: Analyses, recent: I4, out: U1, missing: I4) -> tuple[int, int]:
    """Write the terms of some words with spaces around them, leaving out most repeated words.

    `recent` is a power of two of zeros. Returns the end or FULL, and the number of words in `missing`.
    """
    to, missing_count = int64(0), int64(0)
    for item in range(len(numbers)):
        word = numbers[item]
        if recent[word & len(recent) - 1] == word:
            continue
        recent[word & len(recent) - 1] = word
        end = write_analysis(analyses, int64(word), out, to)
        if end == FULL:
            return end, missing_count
        if end == UNKNOWN:
            missing[missing_count] = word
            missing_count += 1
        at = to
        while at < end:
            at += 1
            while out[Index(at + 1)] != _TAB and out[Index(at + 1)] != _NEWLINE:
                out[Index(to)] = out[Index(at)]
                at, to = at + 1, to + 1
            at += 2
    out[to] = _SPACE
    return to + 1, missing_count


@leaf
def write_tokens(
    end: int, lists: I8, automata: Automata, folding: Folding, scratch: tuple[U1, I8, I4]
) -> int:
    """Write the tokens of the analysis in `scratch` behind the last list. Return their end, or FULL."""
    analysis, stamps, needles = scratch
    at, to = int64(0), lists[LIST_END]
    while at < end:
        mask, at = int64(analysis[at]) & ALL_VERSIONS, at + 2
        while analysis[at] != _TAB and analysis[at] != _NEWLINE:
            first, initial = at - 1, analysis[at]
            while analysis[Index(at)] != _SPACE:
                at += 1
            at, count, needles[0] = at + 1, int64(0), 0
            lists[STAMP] += 1
            for one in range(len(automata.folds)):
                term = analysis, first, at
                count = search_text(term, one, automata, folding, (stamps, lists[STAMP]), (needles, count))
            if to + count + 2 > len(lists):
                return int64(FULL)
            for one in range(max(count, 1)):
                lists[to] = int64(needles[one]) << NEEDLE_SHIFT | mask
                to += 1
            is_counted = (initial != _GAP) & (initial != _DECIMALS) & (initial != _ENDING)
            lists[to - 1] |= ENDS_TERM | ADDS_DISTANCE * int(is_counted)
        at += 1
    return to if to < len(lists) else int64(FULL)


@kernel
def add_tokens(
    numbers: I4,
    analyses: Analyses,
    tokens: Tokens,
    automata: Automata,
    folding: Folding,
    scratch: tuple[U1, I8, I4],
    missing: I4,
) -> int:
    """Add the words that `tokens` lacks. Return how many without an analysis are in `missing`, or FULL.

    `scratch` is room for any analysis, the stamps of the needles, and room for the needles of one term.
    """
    of_word, lists = tokens
    missing_count = int64(0)
    for at in range(len(numbers)):
        word = int64(numbers[at])
        if of_word[Index(word)] != UNKNOWN:
            continue
        end = write_analysis(analyses, word, scratch[0], int64(0))
        if end == UNKNOWN:
            missing[missing_count] = word
            missing_count += 1
            continue
        first, last = lists[LIST_END], write_tokens(end, lists, automata, folding, scratch)
        if last == FULL or end == FULL:
            return FULL
        if last == first + 1:
            of_word[word] = lists[first]
        else:
            of_word[word], lists[last], lists[LIST_END] = ~first, 0, last + 1
    return missing_count
