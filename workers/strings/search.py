"""Evaluates all string predicates of a set of subscriptions together.

A *group* is the predicates of one attribute, or of ANY ATTRIBUTE. It has one automaton for case-folded
needles and one for exact ones. A pattern becomes a candidate when its rarest needle, its *trigger*, is found.
The kernel confirms LIKE candidates. Other candidates are tested here if their other needles were found too,
once per distinct string of a batch. An IP address is parsed once and looked up by network prefix.
"""

from __future__ import annotations

import ipaddress
import socket
from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cache
from itertools import chain
from time import perf_counter_ns
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.base.deadline import OutOfTime
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.encoded import compile_encoded, tests_in_use
from pubsub_cluster.language.strings.needles import Choice, Needles, chances_by_rules, needles_of
from pubsub_cluster.language.strings.reading import AS_WRITTEN, reading_of
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import OK, FixedSignature
from pubsub_cluster.workers.kernels.checks.instructions import TEXT_BYTES_PER_STEP
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.parsing.names import Trie
from pubsub_cluster.workers.kernels.strings import bits as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.kernels.strings.candidates import TEXT_WORDS, SlowRows, add_results, list_tests
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.automata import AutomatonNeedles, build_automata, folding, needle_stamps
from pubsub_cluster.workers.strings.cache import SEED, TextCache
from pubsub_cluster.workers.strings.like import encode_likes
from pubsub_cluster.workers.strings.relevance import skipped
from pubsub_cluster.workers.strings.words import rewritten

KEPT_BYTES_MAX = 512
"""Longer strings are faster to search again than to cache."""

TESTED_KEPT_BYTES_MAX = 16_384
"""The same limit for strings that need individual tests."""

NO_BITS: tuple[I4, I4] = frozen(np.zeros(0, np.int32)), frozen(np.zeros(0, np.int32))
CANDIDATE_STEPS = 10
_PAIRS_MIN = 4_096
_ROWS_KEPT = 64
_SORTED_TESTS_MIN = 256
_WORD_BYTES_MIN = 3
_select_texts = FixedSignature(kernels.select_texts)
_find_bits = FixedSignature(kernels.find_bits)
_list_tests = FixedSignature(list_tests)
_add_results = FixedSignature(add_results)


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

    def add(self, bit: int, predicate: Predicate) -> None:
        """Add a predicate."""
        if predicate.text_operator == "in_network":
            constant = predicate.constants[0][1]
            assert isinstance(constant, bytes)
            self.networks.append((bit, constant.decode()))
            return
        needles = needles_of(predicate)
        if needles.is_decided:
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
                if min(map(len, rarest), default=0) >= _WORD_BYTES_MIN:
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


class Networks:
    """CIDR networks by version, length of the prefix, and prefix.

    Parameters
    ----------
    networks : sequence of (int, str)
        Bits and networks that parse.
    """

    def __init__(self, networks: Sequence[tuple[int, str]]) -> None:
        self._bits: dict[tuple[int, int], dict[int, list[int]]] = {}
        for bit, text in networks:
            network = ipaddress.ip_network(text, strict=False)
            host_bits = network.max_prefixlen - network.prefixlen
            table = self._bits.setdefault((network.version, host_bits), {})
            table.setdefault(int(network.network_address) >> host_bits, []).append(bit)

    def bits_of(self, text: bytes) -> list[int]:
        """Return the bits of the networks that an address lies in; none if the text is no address."""
        if not self._bits:
            return []
        version, number = _address(text.decode())
        return [
            bit
            for (of_version, host_bits), table in self._bits.items()
            if of_version == version
            for bit in table.get(number >> host_bits, ())
        ]


def _address(text: str) -> tuple[int, int]:
    """Return an address's IP version and value, or version 0 if the string is not an address.

    `inet_pton` accepts what `ipaddress` does, except IPv6 zones, and is ten times as fast.
    """
    version, family = (6, socket.AF_INET6) if ":" in text else (4, socket.AF_INET)
    try:
        if "%" in text:
            return version, int(ipaddress.ip_address(text))
        return version, int.from_bytes(socket.inet_pton(family, text), "big")
    except (OSError, ValueError):  # a NUL, or what UTF-8 cannot write, is a ValueError
        return 0, 0


class _RowBuffers:
    """Room for the texts of one search: their `TextRows` columns, and those that Python must test."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.columns = tuple(np.empty(size, dtype) for dtype in ("i4", "i4", "i8", "i8"))
        row, group, number = (np.empty(2 * size, np.int32) for _ in range(3))
        self.slow = SlowRows(row, group, np.empty(4 * size, np.int64), number)
        self._views: dict[int, list[Any]] = {}

    def rows(self, count: int, data: U1) -> TextRows:
        """Return the first rows. Views are kept, because making them takes longer than searching a text."""
        views = self._views.get(count)
        if views is None:
            views = self._views[count] = [frozen(column[:count]) for column in self.columns]
        return TextRows._make((*views, data))


class TextSearch:
    """Searches texts for all predicates at once.

    Parameters
    ----------
    predicates : sequence of (int, Predicate)
        Bits and predicates of kind TEXT; at least one, and all with the same `Reading`.
    triggers : mapping of int to int, optional
        By bit: which choice of its needles is the rarest in events. By default the patterns are compared.

    Attributes
    ----------
    names : list of str
        Attributes that some predicate names.
    looks_at_all : bool
        Some predicate is on any attribute.
    """

    def __init__(
        self, predicates: Sequence[tuple[int, Predicate]], triggers: Mapping[int, int] | None = None
    ) -> None:
        self._reading = reading_of(predicates[0][1])
        groups: dict[str | None, _Group] = {}
        for bit, predicate in predicates:
            if predicate.attribute not in groups:
                groups[predicate.attribute] = _Group(predicate.attribute is None)
            groups[predicate.attribute].add(bit, predicate)
        # Needles decide most predicates, so keep only those that need a test.
        self._predicates = {bit: one for bit, one in predicates if bit in groups[one.attribute].patterns}
        for group in groups.values():
            group.place_patterns(self._predicates, triggers or {})
        self._tests = tests_in_use(self._predicates)  # before the index that this one replaces drops them
        self._tests_ns: dict[int, int] = defaultdict(int)
        self._tested_stamps = np.zeros(max(self._predicates, default=-1) + 1, np.int64)
        self.names = [name for name in groups if name is not None]
        self.looks_at_all = None in groups
        self._group_of = {name: number for number, name in enumerate(self.names)}
        ordered = [groups[name] for name in self.names] + ([groups[None]] if self.looks_at_all else [])
        self._any_group = len(ordered) - 1 if self.looks_at_all else kernels.NO_GROUP
        has_networks = any(group.networks for group in ordered)
        self._networks = [Networks(group.networks) for group in ordered] if has_networks else []
        self._groups, automata = _arrays_of(ordered, self._predicates)
        self._automata = build_automata(automata)
        self._stamps = needle_stamps(self._automata)
        self._output_max = max(group.output_max for group in ordered)
        self._cache = TextCache()
        self._use_out(np.empty(_PAIRS_MIN, np.int32), np.empty(_PAIRS_MIN, np.int32))
        self._buffers = _RowBuffers(_ROWS_KEPT)
        self._trie: Trie | None = None
        self._group_by_number: I4 = np.zeros(0, np.int32)

    @property
    def wanted_names(self) -> Container[str] | None:
        """The attributes to look at; None: all."""
        return None if self.looks_at_all else self._group_of

    def group_of(self, name: str) -> int:
        """Return the group of an attribute, -1 if no predicate names it."""
        return self._group_of.get(name, kernels.NO_GROUP)

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by bit."""
        looked_at, read_bytes = self._groups.work.reshape(-1, 2).T
        bits = np.flatnonzero(looked_at)
        in_kernel = Spent.of_steps(
            int(looked_at.sum()),
            bits,
            CANDIDATE_STEPS * looked_at[bits] + read_bytes[bits] // TEXT_BYTES_PER_STEP,
        )
        return Spent.joined([in_kernel, Spent.of_times(self._tests_ns)])

    def find_flat(self, flat: FlatBatch, names: NameTable) -> tuple[I4, I4]:
        """As `find`, for the texts of scanned rows; valid until the next call."""
        if names.trie is not self._trie:
            self._group_by_number = names.positions_of(self.names)
            self._trie = names.trie
        group_of, buffers = self._group_by_number, self._buffers
        count = _select_texts.call(flat[1:8], group_of, self.looks_at_all, buffers.columns)
        if count > buffers.size:
            buffers = _RowBuffers(count)
            _select_texts.call(flat[1:8], group_of, self.looks_at_all, buffers.columns)
        return self._find(buffers.rows(count, flat.data), buffers) if count else NO_BITS

    def find(self, rows: TextRows) -> tuple[I4, I4]:
        """Return read-only (event int32[], bit int32[]) for every bit that a text sets.

        Repeats are possible, and negative bits, which mean nothing.
        """
        event, bit = self._find(rows, _RowBuffers(len(rows.event)))
        return frozen(event.copy()), frozen(bit.copy())

    def _find(self, rows: TextRows, buffers: _RowBuffers) -> tuple[I4, I4]:
        if self._reading != AS_WRITTEN:
            rows = rewritten(rows, self._reading)
        slow = self._stamps, *buffers.slow[:3]
        row, turn, count, slow_count = 0, 0, 0, 0
        while True:
            scalars = (row, turn, count, slow_count, self._any_group, SEED)
            status, row, turn, count, slow_count = _find_bits.call(
                rows, self._groups, self._automata, folding(), self._cache.table, scalars, self._out, slow
            )
            if status == OK:
                break
            self._make_room(count, self._output_max, int(rows.stop[row] - rows.start[row]))
        if slow_count:
            count = self._test(rows, buffers.slow, int(slow_count), count)
        return self._found[0][:count], self._found[1][:count]

    def _use_out(self, event: I4, bit: I4) -> None:
        self._out, self._found = (event, bit), (frozen(event), frozen(bit))

    def _make_room(self, count: int, bit_count: int, text_bytes: int) -> None:
        """Enlarge the output, which has `count` pairs, or else the cache, for one more text."""
        if count + bit_count > len(self._out[0]):
            extra = np.empty(len(self._out[0]) + bit_count, np.int32)
            self._use_out(np.concatenate((self._out[0], extra)), np.concatenate((self._out[1], extra)))
        else:
            self._cache.reserve(1, text_bytes, bit_count)

    def _test(self, rows: TextRows, slow: SlowRows, slow_count: int, count: int) -> int:
        """Test candidates and look up networks, once per distinct string; return the new `count`."""
        listed = np.empty(TEXT_WORDS * slow_count, np.int64)
        numbers, bits = np.empty(count, np.int32), np.empty(count, np.int32)
        out = np.empty(2 << slow_count.bit_length(), np.int32), listed, numbers, bits
        stamps = self._tested_stamps, self._cache.table.state
        text_count, test_count = _list_tests.call(rows, slow, (slow_count, SEED), self._out[1], stamps, out)
        data, words = rows.data.data, listed[: TEXT_WORDS * text_count].tolist()
        spans = zip(words[0::TEXT_WORDS], words[1::TEXT_WORDS], strict=True)
        texts = [data[start:stop].tobytes() for start, stop in spans]
        found: list[int] = []  # the number of a text, then a bit that it sets, and so on
        if self._networks:
            for number, group in enumerate(words[2::TEXT_WORDS]):
                for bit in self._networks[group].bits_of(texts[number]):
                    found += number, bit
        waiting = _in_testing_order(numbers[:test_count], bits[:test_count])
        if unused := skipped.get():
            waiting = (test for test in waiting if self._predicates[test[1]] not in unused)
        tests, tests_ns, last_ns = self._tests, self._tests_ns, perf_counter_ns()
        try:
            for number, bit in waiting:
                if bit not in tests:
                    tests[bit] = compile_encoded(self._predicates[bit], is_rewritten=True)
                    last_ns = perf_counter_ns()  # compiling is not a cost of each event
                if tests[bit](texts[number]):
                    found += number, bit
                now_ns = perf_counter_ns()
                tests_ns[bit] += now_ns - last_ns
                last_ns = now_ns
        except OutOfTime:
            # Cache the texts that are complete, so that batches of recurring strings stop being slow.
            complete_count = min([number, *(later for later, _ in waiting)])
            self._add_results(rows, slow, (slow_count, count, complete_count), found)
            raise
        return self._add_results(rows, slow, (slow_count, count, text_count), found)

    def _add_results(
        self, rows: TextRows, slow: SlowRows, counts: tuple[int, int, int], found: list[int]
    ) -> int:
        at, (slow_count, count, text_count) = 0, counts
        results = (
            np.array(found, np.int32),
            np.empty(text_count, np.int32),
            np.empty(len(found) // 2, np.int32),
        )
        while True:
            scalars = at, slow_count, count, SEED
            status, at, count, bit_count = _add_results.call(
                rows, slow, scalars, results, self._groups.known_max, self._cache.table, self._out
            )
            if status == OK:
                return int(count)
            self._make_room(count, bit_count, int(rows.stop[slow.row[at]] - rows.start[slow.row[at]]))


def _in_testing_order(numbers: I4, bits: I4) -> Iterator[tuple[int, int]]:
    """Return the (text, bit) pairs pattern by pattern, which keeps a pattern's states in the CPU's cache.

    They are sorted within runs of texts (0, 1 to 3, 4 to 15 and so on), so that a search that is interrupted
    has completed some texts.
    """
    if len(bits) >= _SORTED_TESTS_MIN:
        run = (np.frexp(numbers)[1] + 1) >> 1
        order = (run.astype(np.int64) << 32 | bits).argsort()
        numbers, bits = numbers.take(order), bits.take(order)
    return zip(numbers.tolist(), bits.tolist(), strict=True)


def _arrays_of(
    groups: Sequence[_Group], prompted: Mapping[int, Predicate]
) -> tuple[kernels.Groups, list[AutomatonNeedles]]:
    """Return the groups as kernel arrays, and the needles of each non-empty automaton."""
    automata: list[AutomatonNeedles] = []
    automaton = np.full(2 * len(groups), kernels.NO_AUTOMATON, np.int32)
    required: dict[int, list[int]] = {}
    needle_count = 0
    for number, group in enumerate(groups):
        for kind, needles in enumerate((group.folded, group.exact)):
            if needles.outputs:
                automaton[2 * number + kind] = len(automata)
                automata.append(needles)
                required |= _required_needles(group, needles, needle_count)
                needle_count += len(needles.outputs)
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
        np.zeros(2 * len(bits), np.int64),
    )
    return arrays, automata


def _required_needles(group: _Group, automaton: AutomatonNeedles, first: int) -> dict[int, list[int]]:
    """Return `Groups.required` by bit, for the patterns of an automaton whose needles start at `first`."""
    if not group.required:
        return {}
    number = {needle: at for at, needle in enumerate(automaton.outputs, first)}
    return {
        bit: [number[one] if one != choice[-1] else ~number[one] for choice in choices for one in choice]
        for bit, choices in group.required.items()
        if group.patterns[bit].is_folded == automaton.is_folded
    }
