"""Finds the predicates that the tokens of each text satisfy.

Phrases are the *nodes* of a trie over needles. A phrase of one term has the number of its needle. A walk
keeps the versions that all its tokens share, so a phrase never mixes two ways to read a text.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.words import proximity
from pubsub_cluster.workers.kernels.words.numbering import FULL
from pubsub_cluster.workers.kernels.words.proximity import ABSENT, PRESENT, Places
from pubsub_cluster.workers.kernels.words.tokens import (
    ALL_VERSIONS,
    ENDS_TERM,
    NEEDLE_SHIFT,
    VERSION_COUNT,
    Tokens,
)

PHRASE_TERMS_MAX = 32
HAS_CHILDREN, IS_IN_PATTERN = 1, 2
DONE, OUTPUT_FULL, STREAM_FULL, OUT_OF_STEPS = range(4)
FREE_STEPS_PER_TOKEN = 16
"""Work up to this is in proportion to the text, so it does not use up the caller's steps."""
PATTERN_ITEMS = 3
IS_LISTED, TEST_COUNT, STEP_COUNT = range(PATTERN_ITEMS)


class Phrases(NamedTuple):
    """The trie. A node's children and outputs are pairs, sorted by their first items."""

    flags: U1  # by node
    child_start: I4
    child: I4  # needle, node
    output_start: I4
    output: I4  # group, then a bit or ``~pattern``
    pattern_start: I4
    patterns: I4


class Scratch(NamedTuple):
    """The state of one search."""

    latest: I4  # by node; ABSENT between two texts
    found: I4  # the nodes of a text, and room for one more
    path: I8  # [PHRASE_TERMS_MAX, 3]: a node, the next token to try, and the versions that may continue there
    pattern: I8  # [patterns, PATTERN_ITEMS]
    stream: I8  # the tokens of a text


@leaf
def first_pair(pairs: I4, low: int, high: int, wanted: int) -> int:
    """Return the first of some sorted pairs that starts with at least `wanted`."""
    while low < high:
        middle = low + high >> 1
        is_less = pairs[Index(2 * middle)] < wanted
        low, high = middle + 1 if is_less else low, high if is_less else middle
    return low


@leaf
def write_stream(numbers: I4, first: int, last: int, tokens: Tokens, stream: I8) -> int:
    """Write the tokens of some words. Return their number, or FULL."""
    count = int64(0)
    for at in range(first, last):
        token = tokens.of_word[Index(numbers[Index(at)])]
        if token >= 0:
            if count == len(stream):
                return int64(FULL)
            stream[Index(count)] = token
            count += 1
        else:
            while tokens.lists[~token]:
                if count == len(stream):
                    return int64(FULL)
                stream[count] = tokens.lists[~token]
                count, token = count + 1, token - 1
    return count


@leaf
def walk_phrases(
    phrases: Phrases, scratch: Scratch, occurrence: I8, token_count: int, steps: int
) -> tuple[int, int, int]:
    """List the phrases of a text. Return their number, that of the occurrences, and the steps left.

    Occurrences that do not fit are only counted.
    """
    latest, found, path, _, stream = scratch
    found_count, occurrence_count = int64(0), int64(0)
    for first in range(token_count):
        node = stream[Index(first)] >> NEEDLE_SHIFT
        if not phrases.flags[Index(node)]:  # most words; a branch on `latest` would be mispredicted
            found[Index(found_count)] = node
            found_count += int(latest[Index(node)] == ABSENT)
            latest[Index(node)] = PRESENT
            continue
        at, versions, depth = int64(first), stream[first] & ALL_VERSIONS, int64(-1)
        while node and steps >= 0:
            while not stream[at] & ENDS_TERM:
                at, steps = at + 1, steps - 1
            if latest[node] == ABSENT:
                found[found_count], latest[node] = node, PRESENT
                found_count += 1
            if phrases.flags[node] & IS_IN_PATTERN:
                one = occurrence_count = occurrence_count + 1
                if one < len(occurrence):
                    occurrence[one, proximity.FIRST], occurrence[one, proximity.STOP] = first, at + 1
                    occurrence[one, proximity.VERSIONS] = versions
                    occurrence[one, proximity.EARLIER], latest[node] = latest[node], one
            if phrases.flags[node] & HAS_CHILDREN:
                depth += 1
                path[depth, 0], path[depth, 1], path[depth, 2] = node, at + 1, versions
            node = int64(0)
            while depth >= 0 and not node:
                parent, at, versions = path[depth, 0], path[depth, 1], path[depth, 2]
                if at == token_count or not versions:
                    depth -= 1
                    continue
                token, steps = stream[at], steps - 1
                path[depth, 1], path[depth, 2] = at + 1, versions & ~token if token & ENDS_TERM else versions
                versions, needle = versions & token, token >> NEEDLE_SHIFT
                if versions and needle:
                    high = int64(phrases.child_start[parent + 1])
                    pair = first_pair(phrases.child, int64(phrases.child_start[parent]), high, needle)
                    if pair < high and phrases.child[2 * pair] == needle:
                        node = int64(phrases.child[2 * pair + 1])
    return found_count, occurrence_count, steps


@leaf
def write_outputs(phrases: Phrases, found: I4, found_count: int, group: int, out: I4, count: int) -> int:
    """Append the outputs that some nodes have in a group; return the new count, also if they do not fit."""
    start, output = phrases.output_start, phrases.output
    for at in range(found_count):
        prefetch(output, 2 * int64(start[Index(found[at])]))
    for at in range(found_count):
        high = int64(start[Index(found[at] + 1)])
        pair = first_pair(output, int64(start[Index(found[at])]), high, group)
        while pair < high and output[Index(2 * pair)] == group:
            if count < len(out):
                out[Index(count)] = output[Index(2 * pair + 1)]
            pair, count = pair + 1, count + 1
    return count


@leaf
def confirm_patterns(
    phrases: Phrases, scratch: Scratch, places: Places, counts: tuple[int, int, int], out: tuple[I4, int, int]
) -> tuple[int, int]:
    """Replace each pattern in `out` = (outputs, start, stop) by its bit, by ``~bit`` or by nothing.

    `counts` is of the tokens, the occurrences and the steps left. Returns the new stop and the steps left.
    """
    token_count, occurrence_count, steps = counts
    outputs, first, last = out
    patterns, state, count, versions = phrases.patterns, scratch.pattern, first, int64(0)
    for at in range(first, last):
        if outputs[at] < 0:
            state[~outputs[at], IS_LISTED] = 1
    for at in range(first, last):
        output = int64(outputs[at])
        if output < 0:
            number, head = ~output, int64(phrases.pattern_start[~output])
            if not state[number, IS_LISTED] or steps < 0:
                continue
            state[number, IS_LISTED] = 0
            state[number, TEST_COUNT] += 1
            if not proximity.has_all_terms(patterns, head, scratch.latest):
                continue
            output = int64(patterns[head + proximity.BIT])
            if patterns[head + proximity.DISTANCE] == proximity.IN_PYTHON or occurrence_count >= len(
                places.occurrence
            ):
                output = ~output
            else:
                if not versions:
                    versions = proximity.count_positions(scratch.stream, token_count, places.position)
                chosen_count = proximity.choose_occurrences(patterns, head, scratch.latest, places)
                holds, taken = False, chosen_count + (occurrence_count >> 8)
                for version in range(VERSION_COUNT):
                    if versions >> version & 1 and not holds:
                        holds = proximity.are_near(patterns, head, places, chosen_count, version)
                        taken += chosen_count * patterns[head + proximity.TERM_COUNT] // 2
                state[number, STEP_COUNT] += taken
                steps -= taken
                if not holds:
                    continue
        outputs[count] = output
        count += 1
    return count, steps


@kernel
def find_phrases(
    texts: tuple[I4, I4, I8, I4],
    tokens: Tokens,
    phrases: Phrases,
    scratch: Scratch,
    places: Places,
    scalars: tuple[int, int, int, int],
    out: tuple[I4, I4],
) -> tuple[int, int, int, int, bool]:
    """Append (event, bit) to `out` for each predicate that a text satisfies; duplicates may occur.

    `texts` is (event, group, offsets, numbers of words). `scalars` is (first row, pairs written, steps that
    may be taken, the ANY ATTRIBUTE group or -1). A candidate that Python must test is written as (row, ~bit).

    Returns a status, the first three `scalars` to resume with, and whether there is such a candidate.
    """
    event, group, offsets, numbers = texts
    first, count, steps, any_group = scalars
    out_event, out_bit = out
    has_candidate = False
    for row in range(first, len(event)):
        token_count = write_stream(numbers, offsets[row], offsets[row + 1], tokens, scratch.stream)
        if token_count == FULL:
            return int64(STREAM_FULL), row, count, steps, has_candidate
        found_count, occurrence_count, left = walk_phrases(
            phrases, scratch, places.occurrence, token_count, steps + FREE_STEPS_PER_TOKEN * token_count
        )
        last = int64(count)
        for one in (int64(group[row]), int64(any_group)):
            if one >= 0:
                last = write_outputs(phrases, scratch.found, found_count, one, out_bit, last)
        if last <= len(out_bit) and len(phrases.patterns):
            counts = token_count, occurrence_count, left
            last, left = confirm_patterns(phrases, scratch, places, counts, (out_bit, int64(count), last))
        for at in range(found_count):
            scratch.latest[Index(scratch.found[at])] = ABSENT
        if last > len(out_bit) or left < 0:
            return int64(OUT_OF_STEPS if left < 0 else OUTPUT_FULL), row, count, steps, has_candidate
        for at in range(count, last):
            has_candidate |= out_bit[Index(at)] < 0
            out_event[Index(at)] = row if out_bit[Index(at)] < 0 else event[row]
        count, steps = last, min(steps, left)
    return int64(DONE), len(event), count, steps, has_candidate
