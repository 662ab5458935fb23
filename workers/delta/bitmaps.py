"""Matches the delta rows that cannot be keyed, as bitmaps over blocks of events.

Rows are compiled in *parts*. Each part builds its own ordered dictionaries, so it needs no layout. It does
take the bits that a layout has computed anyway: new searches mostly have words that older ones have too.

Without this module, 200 new NESTED or range rules per 10,000 events take 2.4 to 2.8 times the CPU time.
"""

from contextlib import nullcontext
from typing import NamedTuple, TypeAlias

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U8, expand_slices
from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.catalogue.rows import clause_ranges, is_removed, literal_ranges
from pubsub_cluster.shm.catalogue.store import CatalogueColumns
from pubsub_cluster.shm.catalogue.tenants import tenants_of
from pubsub_cluster.shm.index.code_space import (
    HAS_HI,
    HAS_LO,
    HI_OPEN,
    LabelTests,
    build_code_spaces,
    gather_predicates,
)
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.delta.pairs import PairArrays, Pairs, Step
from pubsub_cluster.workers.encoding.encoder import EncodedBatch, Encoder
from pubsub_cluster.workers.encoding.gate import Gate, LayoutBits, plan_gate, tenants_of_bits
from pubsub_cluster.workers.encoding.needs import positions_in
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.delta import bitmaps as kernels
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.bits import TextBits, plan_bits
from pubsub_cluster.workers.upkeep import progress, untimed

_sort_by_slot = FixedSignature(kernels.sort_by_slot)
_fill_bitmaps = FixedSignature(kernels.fill_bitmaps)
_match_rows = FixedSignature(kernels.match_rows)

BLOCK_EVENTS = 1_024
UNTIMED_ROWS_MIN = 1_024
"""Parts of this size show that the layout is behind, so their kernels do not count against a deadline."""
CACHE_BYTES_MAX = 1 << 20  # of one part
BIT_WORK, LABEL_WORK = 100, 3
"""What compiling a string predicate and a label costs, in units of one literal (about 0.15 µs)."""
GATED_LITERAL_WORK = 3
"""Beside string predicates, the literals are read again for the gate."""
RARE_USES, RARE_SHARE = 8, 1 / 32
_MATCHES = TEXT_OPERATOR_NAMES.index("matches")
Block: TypeAlias = tuple[int, int, int]


class RowPrograms(NamedTuple):
    """Rows as postfix programs (`language.predicate.NormalForm`) over predicates of their own numbering.

    Predicate 0 is constant true; predicate i > 0 is `predicate_id[i - 1]` of the catalogue.
    """

    start: I8
    code: I4
    row: I4
    predicate_id: I4
    deferred: I4  # catalogue predicates that are assumed to hold


def _to_defer(columns: CatalogueColumns, literal: I4, clause: I8, row_count: int) -> I4:
    """Return the regular expressions and comparisons whose clauses all have a rare equality.

    `clause` is that of each literal. Without statistics, an equality counts as rare if few rows have it.
    """
    predicate, at, uses = np.unique(literal >> 1, return_inverse=True, return_counts=True)
    kind, flags = columns.predicate_kind[predicate], columns.predicate_flags[predicate]
    is_slow = (kind == PredicateKind.COMPARE) | (columns.predicate_operator[predicate] == _MATCHES)
    if not is_slow.any():
        return np.empty(0, np.int32)
    is_equality = (kind == PredicateKind.RANGE) & (flags & (HAS_LO | HAS_HI | HI_OPEN) == HAS_LO | HAS_HI)
    is_equality &= columns.predicate_lo_whole[predicate] == columns.predicate_hi_whole[predicate]
    is_rare = (is_equality | (kind == PredicateKind.SET)) & (uses <= max(RARE_USES, RARE_SHARE * row_count))
    is_guarded = np.isin(clause, clause[is_rare[at] & (literal & 1 == 0)])
    is_slow[at[~is_guarded]] = False
    deferred: I4 = predicate[is_slow]
    return deferred


def compile_rows(catalogue: CatalogueReader, rows: I4, may_defer: bool = False) -> RowPrograms:
    """Turn catalogue rows into programs; rows that can never hold are left out."""
    columns = catalogue.columns
    rows = rows[clause_ranges(columns, rows)[1] > 0]
    first_clause, clause_count, is_program = clause_ranges(columns, rows)
    program_first, program_length = literal_ranges(columns, first_clause[is_program])
    program_size = np.zeros(len(rows), np.int64)
    program_size[is_program] = program_length
    clause_count[is_program] = 0

    clause = expand_slices(first_clause, clause_count)
    literal_first, literal_count = literal_ranges(columns, clause)
    operand_count = np.maximum(literal_count, 1)
    clause_end = np.cumsum(operand_count + 1)
    clause_first = np.concatenate((np.zeros(1, np.int64), clause_end))[np.cumsum(clause_count) - clause_count]
    clause_size = np.concatenate((np.zeros(1, np.int64), clause_end))[np.cumsum(clause_count)] - clause_first

    start = np.zeros(len(rows) + 1, np.int64)
    np.cumsum(np.where(is_program, program_size, clause_size + 1), out=start[1:])
    code = np.zeros(int(start[-1]), np.int32)
    clause_at = clause_end - operand_count - 1 + np.repeat(start[:-1] - clause_first, clause_count)
    literal_at = expand_slices(clause_at, literal_count)
    code[literal_at] = columns.literal[expand_slices(literal_first, literal_count)]
    program_at = expand_slices(start[:-1][is_program], program_length)
    code[program_at] = columns.literal[expand_slices(program_first, program_length)]
    from_catalogue = np.zeros(len(code), bool)
    from_catalogue[literal_at] = True
    from_catalogue[program_at] = code[program_at] >= 0
    deferred = np.zeros(0, np.int32)
    if may_defer:
        deferred = _to_defer(columns, code[literal_at], np.repeat(clause, literal_count), len(rows))
        assumed = literal_at[np.isin(code[literal_at] >> 1, deferred)]
        code[assumed], from_catalogue[assumed] = 0, False

    predicate_id, local = np.unique(code[from_catalogue] >> 1, return_inverse=True)
    code[from_catalogue] = 2 * (local + 1) + (code[from_catalogue] & 1)
    code[clause_at + operand_count] = -2 * operand_count
    code[(start[1:] - 1)[~is_program]] = -2 * clause_count[~is_program] - 1
    return RowPrograms(start, code, rows.astype(np.int32), predicate_id.astype(np.int32), deferred)


def label_intervals(tests: LabelTests, label_start: I8) -> tuple[I4, I8, I8]:
    """Rewrite label tests as intervals of label slots: (predicate, first slot, last slot), ends closed."""
    test = tests.test.reshape(-1, 4).astype(np.int64)
    attribute, lo, hi, reference = test.T
    plain = np.flatnonzero((attribute >= 0) & (reference < 0))
    parts = [(plain, lo[plain], hi[plain])]

    has_set = np.flatnonzero(reference >= 0)
    is_except = (reference[has_set] & 1) == 1
    for owner, excluded in ((has_set[~is_except], False), (has_set[is_except], True)):
        sets = reference[owner] >> 1
        first = tests.set_start[sets].astype(np.int64)
        count = tests.set_start[sets + 1] - first
        member = tests.set_label[expand_slices(first, count)].astype(np.int64)
        if not excluded:
            parts.append((np.repeat(owner, count), member, member))
            continue
        gap_end = np.cumsum(count + 1)
        low = np.zeros(int(gap_end[-1]) if len(owner) else 0, np.int64)
        high = low.copy()
        opens = np.zeros(len(low), bool)
        opens[gap_end - count - 1] = True
        closes = np.zeros(len(low), bool)
        closes[gap_end - 1] = True
        low[opens], low[~opens] = lo[owner], member + 1
        high[closes], high[~closes] = hi[owner], member - 1
        parts.append((np.repeat(owner, count + 1), low, high))
    predicate, low, high = (np.concatenate(column) for column in zip(*parts, strict=True))
    base = label_start[attribute[predicate]]
    return predicate.astype(np.int32), base + low, base + high


def _bits_of(encoded: EncodedBatch, first_event: int, stop_event: int) -> tuple[I4, I4]:
    """Return the event, counted from the first, and the number of each bit that is set."""
    start = encoded.bit_start[first_event : stop_event + 1]
    events = np.arange(stop_event - first_event, dtype=np.int32).repeat(start[1:] - start[:-1])
    return events, encoded.bit[start[0] : start[-1]]


class BitmapPart:
    """The compiled form of an ascending list of catalogue rows.

    With `may_defer`, the predicates in the attribute `deferred` are assumed to hold. The attribute `work` is
    what building the part has cost.
    """

    def __init__(
        self, catalogue: CatalogueReader, rows: I4, may_defer: bool, layout_bits: LayoutBits
    ) -> None:
        programs = compile_rows(catalogue, rows, may_defer)
        self.rows, self.deferred = rows, programs.deferred
        self.tenant_set = frozenset(tenants_of(catalogue, rows).tolist())
        predicates = gather_predicates(catalogue.columns, programs.predicate_id)
        spaces, tests = build_code_spaces(predicates)
        bit_catalogue = programs.predicate_id[tests.bit_predicate]
        is_shared, shared_bit = layout_bits.shared_with(catalogue, rows, bit_catalogue)
        self._shared_bit, self._shared_row = shared_bit.astype(np.int32), tests.bit_predicate[is_shared] + 1
        self._bit_catalogue, self._bit_row = bit_catalogue[~is_shared], tests.bit_predicate[~is_shared] + 1
        own = catalogue.predicates(self._bit_catalogue)
        tenants = tenants_of_bits(catalogue, rows, self._bit_catalogue, predicates.attribute_id)
        plan = plan_bits(own, None, tenants)
        gate = Gate(plan_gate(catalogue, rows, self._bit_catalogue, plan.sources)) if plan.searches else None
        self._bits = bits = TextBits(own, plan, CACHE_BYTES_MAX, gate)
        names = [catalogue.attribute_name(int(i)) for i in predicates.attribute_id]
        self._encoder = Encoder(spaces, names, bits, tests.test)
        self._label_start = kernel_input(spaces.label_start, np.int64)
        predicate, low, high = label_intervals(tests, spaces.label_start)
        self._intervals = (kernel_input(predicate + 1, np.int32), frozen(low), frozen(high))
        self._programs = (
            kernel_input(programs.start, np.int64),
            kernel_input(programs.code, np.int32),
            kernel_input(programs.row, np.int32),
        )
        self._columns = catalogue.columns
        self._alive: tuple[int, tuple[I8, I4, I4]] | None = None
        self._program_size_max = int(np.diff(programs.start).max(initial=1))
        self._predicate_count = len(programs.predicate_id) + 1
        self.work = (
            len(programs.code) * (GATED_LITERAL_WORK if len(bit_catalogue) else 1)
            + BIT_WORK * bits.bit_count
            + LABEL_WORK * (len(low) + int(spaces.label_start[-1]))
        )

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by catalogue predicate."""
        return self._bits.spent().renumbered(self._bit_catalogue)

    def programs_at(self, version: int) -> tuple[I8, I4, I4]:
        """Return the programs of the rows that are live at `version`.

        Every update leaves a removed row behind until the next generation. Those must not cost time or count
        towards the match limit.
        """
        dead = is_removed(self._columns, self._programs[2], version)
        dead_count = int(np.count_nonzero(dead))
        if not dead_count:
            return self._programs
        if self._alive is None or self._alive[0] != dead_count:
            start, code, row = self._programs
            kept = np.flatnonzero(~dead)
            size = np.diff(start)[kept]
            kept_start = np.concatenate((np.zeros(1, np.int64), np.cumsum(size)))
            kept_code = code[expand_slices(start[kept], size)]
            alive = (
                kernel_input(kept_start, np.int64),
                kernel_input(kept_code, np.int32),
                kernel_input(row[kept], np.int32),
            )
            self._alive = (dead_count, alive)
        return self._alive[1]

    def match(
        self, batch: EventBatch, by_layout: EncodedBatch | None, row_stop: int, version: int, pairs: Pairs
    ) -> None:
        """Add the matches of rows below `row_stop` that are not removed at `version` to `pairs`."""
        encoded = self._encoder.encode_batch(batch)
        with untimed() if len(self.rows) >= UNTIMED_ROWS_MIN else nullcontext():
            self._match_blocks(batch, encoded, by_layout, row_stop, version, pairs)

    def _match_blocks(
        self,
        batch: EventBatch,
        encoded: EncodedBatch,
        by_layout: EncodedBatch | None,
        row_stop: int,
        version: int,
        pairs: Pairs,
    ) -> None:
        programs = self.programs_at(version)
        entry_event = np.repeat(
            np.arange(batch.event_count, dtype=np.int32), np.diff(encoded.entry_start).astype(np.int64)
        )
        word_count = -(-min(batch.event_count, BLOCK_EVENTS) // 64)
        bitmap = np.zeros((self._predicate_count, word_count), np.uint64)
        stack = np.empty((self._program_size_max, word_count), np.uint64)
        for first_event in range(0, max(batch.event_count, 1), BLOCK_EVENTS):
            stop_event = min(first_event + BLOCK_EVENTS, batch.event_count)
            entry = slice(*encoded.entry_start[[first_event, stop_event]].tolist())
            slot_stop = np.zeros(int(self._label_start[-1]) + 1, np.int64)
            slot_event = np.empty(entry.stop - entry.start, np.int32)
            events = frozen(entry_event[entry] - np.int32(first_event))
            labels = (events, encoded.entry_attribute[entry], encoded.entry_label[entry])
            _sort_by_slot(labels, self._label_start, slot_stop, slot_event)
            bit_event, bit = _bits_of(encoded, first_event, stop_event)
            bit_row = self._bit_row[bit]
            if len(self._shared_bit):
                assert by_layout is not None
                event, bit = _bits_of(by_layout, first_event, stop_event)
                at = positions_in(self._shared_bit, bit)
                bit_event = np.concatenate((bit_event, event[at >= 0]))
                bit_row = np.concatenate((bit_row, self._shared_row[at[at >= 0]]))
            bits = frozen(bit_event), frozen(bit_row)
            bitmap.fill(0)
            bitmap[0] = kernels.ALL_ONES
            _fill_bitmaps(self._intervals, frozen(slot_stop), frozen(slot_event), bits, bitmap)
            block = (row_stop, stop_event - first_event, first_event)
            words = frozen(bitmap)

            def run(row: int, count: int, out: PairArrays, block: Block = block, words: U8 = words) -> Step:
                step: Step = _match_rows(programs, (row, *block, count), words, stack, out)
                return step

            pairs.fill(run, 0)
            progress()
