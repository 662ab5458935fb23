"""Projections of JSON lines, a block at a time: see `workers.kernels.parsing.lines`.

Without this module, `match` takes 1.5 times the CPU time on the public Windows logs.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import Any, NamedTuple, Protocol

import numpy as np

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.workers.events.names import NameTable, empty_trie
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.parsing import lines as kernels
from pubsub_cluster.workers.kernels.parsing import names as name_kernels
from pubsub_cluster.workers.kernels.parsing.scan import FORBIDDEN, WANTED

CLASSES_MAX = 4_096
"""Classes that are remembered; when there are more, all are forgotten."""
CLASS_SIZE_BYTES_MAX = 512
"""The values of the gate attributes of one class, as JSON; lines with longer ones are special."""

_HEAP_BYTES_MAX = 1 << 18
_classify_lines = FixedSignature(kernels.classify_lines)
_project_lines = FixedSignature(kernels.project_lines)


class Source(Protocol):
    """What is known of a class of lines."""

    @property
    def fields(self) -> tuple[str, ...]:
        """Attributes that belong to the projection."""


class Projected[AnySource: Source](NamedTuple):
    """Projections of n lines.

    Attributes
    ----------
    sources : list, n
        What was said of each line's class; None for a special line, which the caller decodes itself.
    bounds : list of int, n + 1
        Where each line begins in `text`, and the end.
    text : bytes
        For `LineProjector.event_of`.
    """

    sources: list[AnySource | None]
    bounds: list[int]
    text: bytes


class LineProjector[AnySource: Source]:
    """Projects lines on the attributes that their class reads.

    Parameters
    ----------
    gates : sequence of str
        Attributes whose values decide about the class.
    fields : iterable of str
        Attributes that some class reads.
    special : iterable of str
        A line that has one of these attributes is special.
    describe : callable
        Given a line that is the first of its class, says what the class reads.
    limits : Limits
        A line that exceeds one is special.
    """

    def __init__(
        self,
        gates: Sequence[str],
        fields: Iterable[str],
        special: Iterable[str],
        describe: Callable[[bytes], AnySource],
        limits: Limits = DEFAULT_LIMITS,
    ) -> None:
        self._describe = describe
        self._names = NameTable(EMPTY_SCHEMA, limits)
        self._names.want(list(special), FORBIDDEN)
        self._names.want([*gates, *fields], WANTED)  # without token types: values stay as they are written
        self._name_of = [self._names.name_of(number) for number in range(self._names.count)]
        self._scanner = Scanner(self._names, wants_all=False)
        self._is_gate = np.zeros(self._names.count, np.uint8)
        self._is_gate[self._names.numbers_of(gates)] = 1
        self._scratch = np.empty(CLASS_SIZE_BYTES_MAX, np.uint8)
        self._forget()

    def project(self, lines: Sequence[bytes]) -> Projected[AnySource]:
        """Return the projection of each line."""
        if self._is_full():
            self._forget()
        offsets = np.array([0, *accumulate(map(len, lines))], np.int64)
        flat, _ = self._scanner.scan(b"".join(lines), offsets, "json")
        scanned = kernels.Lines(
            flat.event_first, flat.event_stop, flat.name, flat.whole, flat.stop, flat.data
        )
        classes = np.empty(len(lines), np.int32)
        _classify_lines(scanned, self._is_gate, self._classes, self._scratch, classes)
        for number in range(len(self._sources), self._classes.state[name_kernels.NODE_COUNT]):
            source = self._describe(lines[int(np.argmax(classes == number))])
            self._sources.append(source)
            self._reads[number, self._names.numbers_of(source.fields)] = 1
        out = np.empty(offsets[-1] + kernels.PAIR_OVERHEAD_BYTES * len(flat.name), np.uint8)
        stop = np.empty(len(lines), np.int64)
        _project_lines(scanned, classes, self._reads, out, stop)
        bounds = [0, *stop.tolist()]
        sources = list(map([*self._sources, None].__getitem__, classes.tolist()))  # class -1 gives None
        return Projected(sources, bounds, out[: bounds[-1]].tobytes())

    def event_of(self, projection: bytes) -> dict[str, Any]:
        """Decode one projection into a flat event; several values of a name become a list."""
        pairs = decode_json(b"[%b]" % projection[:-1])
        names, values = list(map(self._name_of.__getitem__, pairs[::2])), pairs[1::2]
        event = dict(zip(names, values, strict=True))
        if len(event) == len(names):
            return event
        lists: dict[str, list[Any]] = {name: [] for name in event}
        for name, value in zip(names, values, strict=True):
            lists[name].append(value)
        return {name: found if len(found) > 1 else found[0] for name, found in lists.items()}

    def _is_full(self) -> bool:
        heap_used = int(self._classes.state[name_kernels.HEAP_USED])
        return len(self._sources) == CLASSES_MAX or heap_used + CLASS_SIZE_BYTES_MAX > _HEAP_BYTES_MAX

    def _forget(self) -> None:
        self._classes = empty_trie(CLASSES_MAX, _HEAP_BYTES_MAX)
        self._sources: list[AnySource] = []
        self._reads = np.zeros((CLASSES_MAX, self._names.count), np.uint8)
