"""Builds the arrays with which `search` evaluates predicates on words.

A *needle* is what one term of a text must contain, with the spaces around it: " bike " for a word, " pharma"
for a prefix, and "/panel " for a stem where endings are kept. A phrase is a sequence of needles.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.needles import BYTE_CHANCE, NEEDLE_LENGTH_MAX
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.language.strings.word_patterns import SKIP, word_pattern_of
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.automaton import Automata
from pubsub_cluster.workers.kernels.words import phrases as kernels
from pubsub_cluster.workers.kernels.words.proximity import IN_PYTHON
from pubsub_cluster.workers.strings.automata import AutomatonNeedles, build_automata


class WordPlan(NamedTuple):
    """The read-only part of a search for words. Fields with the same names are as in `SearchPlan`."""

    reading: Reading
    names: list[str]
    looks_at_all: bool
    automata: Automata
    phrases: kernels.Phrases
    bits: I4

    @classmethod
    def from_lists(cls, fields: list[Any]) -> WordPlan:
        """Return a plan whose tuples have been decoded as lists."""
        reading, names, looks_at_all, automata, phrases, bits = fields
        return cls(
            Reading(*reading), names, looks_at_all, Automata(*automata), kernels.Phrases(*phrases), bits
        )


def needles_in(spelling: str) -> list[str]:
    """Return the needle of each term of a spelling."""
    return [f" {term} ".removeprefix(f" {SKIP}").removesuffix(f"{SKIP} ") for term in spelling.split()]


def plan_words(
    predicates: Sequence[tuple[int, Predicate]], triggers: Mapping[int, int] | None = None
) -> WordPlan:
    """As `plan_search`, for predicates on words. The trigger of a pattern with a distance is a term."""
    attributes = dict.fromkeys([name for _, one in predicates for name in (one.attribute, *one.also_in)])
    names = [name for name in attributes if name is not None]
    group_of = {name: number for number, name in enumerate([*names, None])}
    trie, waiting = _Trie(), []
    for bit, predicate in predicates:
        spellings, distance, is_folded = word_pattern_of(predicate)
        groups = [group_of[name] for name in (predicate.attribute, *predicate.also_in)]
        cut_count = trie.cut_count
        terms = [[trie.node_of(one, is_folded) for one in term] for term in spellings]
        if len(terms) == 1 and trie.cut_count == cut_count:
            trie.report(terms[0], groups, bit)
        elif all(terms):
            by_length = [sum([BYTE_CHANCE ** len(one) for one in term]) for term in spellings]
            waiting.append(
                (bit, distance if trie.cut_count == cut_count else IN_PYTHON, groups, by_length, terms)
            )
    uses = Counter([node for *_, terms in waiting for term in terms for node in term])
    patterns, total = list[list[int]](), uses.total() + 10
    for bit, distance, groups, by_length, terms in waiting:
        trigger = (triggers or {}).get(bit, -1)
        if not 0 <= trigger < len(terms):  # guessed as in `chances_by_rules`
            chances = [
                by_length[at] + sum(map(uses.__getitem__, term)) / total for at, term in enumerate(terms)
            ]
            trigger = chances.index(min(chances))
        trie.report(terms[trigger], groups, ~len(patterns))
        patterns.append(
            [bit, distance, len(terms), *[one for *rest, last in terms for one in (*rest, ~last)]]
        )
    automata = build_automata(
        [one for one in trie.needles if one.outputs] or [AutomatonNeedles(False, {b"\n": []})]
    )
    arrays, bits = trie.arrays(list(uses), patterns), np.array([bit for bit, _ in predicates], np.int32)
    return WordPlan(reading_of(predicates[0][1]), names, None in attributes, automata, arrays, bits)


class _Trie:
    """The phrases while they are collected. Node 0 stands for a term without a needle."""

    def __init__(self) -> None:
        self.needles = AutomatonNeedles(False, {}), AutomatonNeedles(True, {})
        self.cut_count = 0
        self._node_count = 1
        self._children: dict[tuple[int, int], int] = {}
        self._outputs: list[int] = []

    def node_of(self, spelling: str, is_folded: bool) -> int:
        """Return the node of a spelling. A very long one is cut, which bounds memory and each walk."""
        needles, known, node = needles_in(spelling), self.needles[is_folded].outputs, 0
        self.cut_count += len(needles) > kernels.PHRASE_TERMS_MAX
        for needle in needles[: kernels.PHRASE_TERMS_MAX]:
            self.cut_count += len(needle) > NEEDLE_LENGTH_MAX
            (number,) = known.setdefault(needle[:NEEDLE_LENGTH_MAX].encode(), [self._node_count])
            self._node_count += number == self._node_count
            node = self._children.setdefault((node, number), self._node_count) if node else number
            self._node_count += node == self._node_count
        return node

    def report(self, nodes: list[int], groups: list[int], output: int) -> None:
        """Give some nodes an output in some groups."""
        for node in nodes:
            for group in groups:
                self._outputs += node, group, output

    def arrays(self, in_patterns: list[int], patterns: list[list[int]]) -> kernels.Phrases:
        """Return the trie for the kernel."""
        children = self._by_node([one for edge, child in self._children.items() for one in (*edge, child)])
        flags = (np.diff(children[0]) > 0) * np.uint8(kernels.HAS_CHILDREN)
        flags[in_patterns] |= kernels.IS_IN_PATTERN
        starts = np.cumsum([0, *map(len, patterns)], dtype=np.int32)[:-1]
        code = np.fromiter(chain.from_iterable(patterns), np.int32)
        return kernels.Phrases(
            frozen(flags), *children, *self._by_node(self._outputs), frozen(starts), frozen(code)
        )

    def _by_node(self, triples: list[int]) -> tuple[I4, I4]:
        """Return where the sorted pairs of each node start, and the pairs."""
        rows = np.array(triples, np.int32).reshape(-1, 3)
        rows = rows[np.lexsort((rows[:, 1], rows[:, 0]))]
        start = rows[:, 0].searchsorted(np.arange(self._node_count + 1)).astype(np.int32)
        return frozen(start), frozen(rows[:, 1:].flatten())
