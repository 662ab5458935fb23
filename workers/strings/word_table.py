"""Keeps what stemming and removing accents make of each word, so that a kernel can rewrite whole batches."""

from __future__ import annotations

import threading

import numpy as np

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.strings import replace as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.cache import SEED

WORDS_MAX = 1 << 18
SIZE_BYTES_MAX = 8 << 20
"""Limits over all readings. A full table is cleared."""

STEP_NAME = "CONTAINS WORDS or IGNORE ACCENTS"

_SMALL_BYTES = 4_096
_GROWTH = 4  # room for three versions of every text
_index_words = FixedSignature(kernels.index_words)
_replace_words = FixedSignature(kernels.replace_words)


class _WordTable(threading.local):
    """One for each thread, because it outlives layouts and engines."""

    def __init__(self) -> None:
        self._numbers: dict[Reading, int] = {}
        self._table: kernels.WordTable | None = None
        self._word_count, self._size_bytes = 0, 1

    def replaced(self, spaced: TextRows, reading: Reading) -> tuple[TextRows, int]:
        """Return the rewritten texts, and how many are left empty for lack of room."""
        if self._table is None:
            self._table = kernels.WordTable(
                np.zeros(2 * WORDS_MAX, np.int32), np.zeros(SIZE_BYTES_MAX, np.uint8)
            )
        number = self._numbers.setdefault(reading, len(self._numbers))
        growth = _GROWTH * (1 + reading.compounds) * (1 + reading.keeps_endings)
        texts = _rewriting(spaced.data, spaced.start, spaced.stop, growth)
        size, left_count, missing_size = _replace_words(texts, self._table, number, SEED, 0)
        if missing_size:
            self._keep(self._table, set(texts.missing[:missing_size].tobytes().split()), reading)
            size, left_count, _ = _replace_words(texts, self._table, number, SEED, size)
        start, stop, data = frozen(texts.out_start), frozen(texts.out_stop), frozen(texts.out[:size])
        return TextRows(spaced.event, spaced.group, start, stop, data), left_count

    def _keep(self, table: kernels.WordTable, words: set[bytes], reading: Reading) -> None:
        records, count = bytearray(), 0
        try:
            for word in words:
                check_deadline(STEP_NAME)
                record = _record(word, reading, self._numbers[reading])
                if count == WORDS_MAX or len(records) + len(record) >= SIZE_BYTES_MAX:
                    break
                records += record
                count += bool(record)
        finally:  # also when time is up, so that later batches stop being slow
            self._append(table, records, count)

    def _append(self, table: kernels.WordTable, records: bytearray, count: int) -> None:
        if self._word_count + count > WORDS_MAX or self._size_bytes + len(records) > SIZE_BYTES_MAX:
            table.slot.fill(kernels.FREE)
            self._word_count, self._size_bytes = 0, 1
        start = self._size_bytes
        self._word_count, self._size_bytes = self._word_count + count, start + len(records)
        table.records[start : self._size_bytes] = np.frombuffer(records, np.uint8)
        _index_words(table, start, self._size_bytes, SEED)


WORD_TABLE = _WordTable()


def warm_up_word_table() -> None:
    """Compile or load the kernels."""
    table, none = (
        kernels.WordTable(np.zeros(1, np.int32), np.zeros(0, np.uint8)),
        frozen(np.zeros(0, np.int64)),
    )
    _replace_words(_rewriting(frozen(np.zeros(0, np.uint8)), none, none), table, 0, SEED, 0)
    _index_words(table, 0, 0, SEED)


def _record(word: bytes, reading: Reading, number: int) -> bytes:
    """Return a word's record; none if it is too long."""
    held, longest, before, written = 0, 0, None, b""
    for at, version in enumerate(reading.versions_of(word.decode())):
        if version != before:
            before, encoded = version, version.encode()
            held, longest = held | 1 << at, max(longest, len(encoded))
            if longest >= kernels.SIZE_BYTES_MAX or len(word) >= kernels.SIZE_BYTES_MAX:
                return b""
            written += b"%c%b" % (len(encoded), encoded)
    return b"%c%c%c%c%b %b" % (number, len(word), longest, held, word, written)


def _rewriting(data: U1, start: I8, stop: I8, growth: int = _GROWTH) -> kernels.Rewriting:
    # For one event, finding the longest text would take longer than the kernel.
    longest = len(data) if len(data) <= _SMALL_BYTES else int((stop - start).max(initial=0))
    return kernels.Rewriting(
        data,
        start,
        stop,
        out=np.empty(growth * len(data), np.uint8),
        out_start=np.zeros(len(start), np.int64),
        out_stop=np.zeros(len(start), np.int64),
        missing=np.empty(len(data), np.uint8),
        words=np.empty((longest // 2, 2), np.int64),
    )
