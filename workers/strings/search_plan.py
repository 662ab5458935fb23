"""Builds the arrays with which `search` evaluates string predicates.

A *group* is the predicates of one attribute, or of ANY ATTRIBUTE. It has one automaton for case-folded
needles and one for exact ones. A pattern becomes a candidate when its rarest needle, its *trigger*, is found.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from itertools import chain
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.needles import (
    Choice,
    Needles,
    chances_by_rules,
    needles_of,
)
from pubsub_cluster.language.strings.reading import Reading, reading_of
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.strings import bits as kernels
from pubsub_cluster.workers.kernels.strings.automaton import Automata
from pubsub_cluster.workers.strings.automata import AutomatonNeedles, build_automata
from pubsub_cluster.workers.strings.like import encode_likes
from pubsub_cluster.workers.strings.networks import Networks

KEPT_BYTES_MAX = 512
"""Longer strings are faster to search again than to cache."""

TESTED_KEPT_BYTES_MAX = 16_384
"""The same limit for strings that need individual tests."""

_WORD_BYTES_MIN = 3


class SearchPlan(NamedTuple):
    """The read-only part of a search, for predicates with the same reading.

    Attributes
    ----------
    names : list of str
        The attributes that some predicate names, by group.
    looks_at_all : bool
        There is one more group, of the predicates on any attribute.
    bits : int32[]
        Of all the predicates.
    """

    reading: Reading
    names: list[str]
    looks_at_all: bool
    groups: kernels.Groups
    automata: Automata
    networks: Networks
    bits: I4

    @classmethod
    def from_lists(cls, fields: list[Any]) -> SearchPlan:
        """Return a plan whose tuples have been decoded as lists."""
        reading, names, looks_at_all, groups, automata, networks, bits = fields
        arrays = kernels.Groups(*groups), Automata(*automata), Networks(*networks)
        return cls(Reading(*reading), names, looks_at_all, *arrays, bits)


def plan_search(
    predicates: Sequence[tuple[int, Predicate]], triggers: Mapping[int, int] | None = None
) -> SearchPlan:
    """Return the plan of some (bit, predicate of kind TEXT); at least one, and all with the same `Reading`.

    `triggers` says by bit which choice of its needles is the rarest in events. By default the patterns are
    compared.
    """
    groups: dict[str | None, _Group] = {}
    for bit, predicate in predicates:
        needles = needles_of(predicate, with_boundaries=True)
        for name in (predicate.attribute, *predicate.also_in):
            if name not in groups:
                groups[name] = _Group(name is None)
            groups[name].add(bit, predicate, needles)
    patterns = {bit: one for bit, one in predicates if bit in groups[one.attribute].patterns}
    for group in groups.values():
        group.place_patterns(patterns, triggers or {})
    names = [name for name in groups if name is not None]
    ordered = [groups[name] for name in names] + ([groups[None]] if None in groups else [])
    arrays, automata = _arrays_of(ordered, patterns)
    networks = Networks.of((at, *network) for at, group in enumerate(ordered) for network in group.networks)
    bits = np.array([bit for bit, _ in predicates], np.int32)
    return SearchPlan(
        reading_of(predicates[0][1]), names, None in groups, arrays, build_automata(automata), networks, bits
    )


class _Group:
    """The predicates of one attribute, or of any, while they are collected."""

    def __init__(self, is_any: bool) -> None:
        self.is_any = is_any
        self.always: list[int] = []
        self.folded = AutomatonNeedles(True, {})
        self.exact = AutomatonNeedles(False, {})
        self.networks: list[tuple[int, str]] = []
        self.patterns: dict[int, Needles] = {}  # the predicates that their needles do not decide
        self.required: dict[int, list[Choice]] = {}

    def add(self, bit: int, predicate: Predicate, needles: Needles) -> None:
        """Add a predicate."""
        if predicate.text_operator == "in_network":
            constant = predicate.constants[0][1]
            assert isinstance(constant, bytes)
            self.networks.append((bit, constant.decode()))
        elif needles.is_decided:
            self._report(bit, needles.needles, needles.is_folded)
        else:
            self.patterns[bit] = needles

    def place_patterns(self, predicates: Mapping[int, Predicate], triggers: Mapping[int, int]) -> None:
        """Make each pattern a candidate when a needle of its rarest choice is found."""
        chances = cache(lambda: chances_by_rules(self.patterns.values()))
        for bit, needles in self.patterns.items():
            others, trigger = list(needles.choices), triggers.get(bit, -1)
            if len(others) > 1 and not 0 <= trigger < len(others):
                trigger = needles.rarest(chances().__getitem__)
            rarest = others.pop(trigger if len(others) > 1 else 0) if others else ()
            self._report(~bit, rarest, needles.is_folded)
            if predicates[bit].text_operator != "like":  # which the kernel confirms about as quickly
                if predicates[bit].also_in:  # its groups share one list, but may have different triggers
                    others = list(needles.choices)
                elif min(map(len, rarest), default=0) >= _WORD_BYTES_MIN:
                    # Single bytes such as "." reject few texts, and stop the search from skipping ahead.
                    others = [choice for choice in others if min(map(len, choice)) > 1]
                self.required[bit] = others
                for needle in chain.from_iterable(others):
                    (self.folded if needles.is_folded else self.exact).outputs.setdefault(needle, [])

    def _report(self, output: int, needles: Choice, is_folded: bool) -> None:
        if not needles:
            self.always.append(output)
        outputs = (self.folded if is_folded else self.exact).outputs
        for needle in needles:
            outputs.setdefault(needle, []).append(output)

    @property
    def is_slow(self) -> bool:
        """Whether Python sees every text."""
        return bool(self.networks)

    @property
    def known_max(self) -> int:
        """Size of the largest text that is kept."""
        return TESTED_KEPT_BYTES_MAX if self.is_slow or self.patterns else self.kept_max

    @property
    def kept_max(self) -> int:
        """Size of the largest text that is kept when nothing was tested."""
        return -1 if self.is_any else KEPT_BYTES_MAX

    @property
    def output_max(self) -> int:
        """Outputs that one text may give."""
        return len(self.always) + sum(
            len(outputs) for automaton in (self.folded, self.exact) for outputs in automaton.outputs.values()
        )


def _arrays_of(
    groups: Sequence[_Group], prompted: Mapping[int, Predicate]
) -> tuple[kernels.Groups, list[AutomatonNeedles]]:
    """Return the groups as kernel arrays, and the needles of each non-empty automaton."""
    automata: list[AutomatonNeedles] = []
    automaton = np.full(2 * len(groups), kernels.NO_AUTOMATON, np.int32)
    choices: dict[int, list[list[int]]] = {}
    needle_count = 0
    for number, group in enumerate(groups):
        for kind, needles in enumerate((group.folded, group.exact)):
            if needles.outputs:
                automaton[2 * number + kind] = len(automata)
                automata.append(needles)
                _add_required(choices, group, needles, needle_count)
                needle_count += len(needles.outputs)
    required = {bit: [one for *rest, last in own for one in (*rest, ~last)] for bit, own in choices.items()}
    bits = range(max(prompted, default=-1) + 1)
    arrays = kernels.Groups(
        frozen(automaton),
        kernel_input(np.cumsum([0, *(len(group.always) for group in groups)]), np.int32),
        kernel_input(np.array([bit for group in groups for bit in group.always], np.int32), np.int32),
        frozen(np.array([group.is_slow for group in groups], np.uint8)),
        frozen(np.array([group.known_max for group in groups], np.int64)),
        frozen(np.array([group.kept_max for group in groups], np.int64)),
        frozen(np.array([group.output_max for group in groups], np.int64)),
        *encode_likes(prompted),
        kernel_input(np.cumsum([0, *(len(required.get(bit, ())) for bit in bits)]), np.int32),
        frozen(np.array([needle for bit in sorted(required) for needle in required[bit]], np.int32)),
        np.zeros(0, np.int64),  # each search has counters of its own
    )
    return arrays, automata


def _add_required(
    found: dict[int, list[list[int]]], group: _Group, automaton: AutomatonNeedles, first: int
) -> None:
    """Add the needles of an automaton, numbered from `first`, to the choices that each bit requires."""
    if not group.required:
        return
    number = {needle: at for at, needle in enumerate(automaton.outputs, first)}
    for bit, choices in group.required.items():
        if group.patterns[bit].is_folded == automaton.is_folded:
            for numbers, choice in zip(found.setdefault(bit, [[] for _ in choices]), choices, strict=True):
                numbers.extend(map(number.__getitem__, choice))
