"""Run one of the papers' matchers as a worker's engine (``start --engine``).

Before each batch, new catalogue rows are converted back to expressions (`language.compiler.denormalise`)
and inserted, and removed rows are deleted. There are no layouts. Results pass through the usual visibility
filter (`workers.matching.visibility`). Rows are loaded as Python objects, so this suits catalogues of tens
of thousands.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.papers.common.matching.conjunctions import ABSENT, Conjunctions, columns_of
from pubsub_cluster.papers.common.matching.dimensions import Dimensions
from pubsub_cluster.papers.lesub.algorithms.store import NOTHING, Store
from pubsub_cluster.papers.matchers import MATCHERS, make_matcher
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import compile_cooperatively
from pubsub_cluster.workers.matching.engine import MatchEngine, MatchResult
from pubsub_cluster.workers.matching.warm_up import one_event_payloads

__all__ = [
    "MATCHERS",
    "MatcherEngine",
    "SizeCheck",
    "make_matcher",
]  # see `system.entry_points.engine_plugin`

BUILD_ROWS_MIN = 1_000
"""Rebuild instead of inserting when at least this many new rows double the matcher's size."""

SAMPLE = (
    "a BETWEEN 0 AND 2",
    "a = 1",
    "a = 1 AND b = 2 AND c != 3",
    "a < 2 AND b > 0 AND c <= 3 AND d >= 1",
    f't = "x" OR a IN ({", ".join(map(str, range(40)))})',  # enough for tables to grow
    "a < b",
    "TRUE",
)
"""Subscriptions that between them take every path of a matcher; some are outside a matcher's language."""
SAMPLE_EVENTS: tuple[dict[str, Any], ...] = ({"a": 1, "b": 2, "c": 2.5, "d": 1, "t": "x"}, {"b": 1}, {})


class MatcherEngine(MatchEngine):
    """A `MatchEngine` that delegates to a registered matcher and stays on the empty generation.

    Parameters
    ----------
    catalogue, schema, limits
        As for `MatchEngine`.
    name : str
        Of the matcher.

    Raises
    ------
    CallerError
        There is no such matcher.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        schema: Schema = EMPTY_SCHEMA,
        limits: Limits = DEFAULT_LIMITS,
        name: str = "naive",
    ) -> None:
        super().__init__(catalogue, schema, limits)
        self._name, self._matcher = name, make_matcher(name)
        self._held: I8 = np.zeros(0, np.int64)
        self._stop = 0  # rows below were taken in
        self._version = 0  # of the latest batch: what was removed by then is not held
        self._shard = (0, 1)

    def ordered_below(self, generation: int) -> int:
        """Return 0, because the matcher's results are in no order."""
        return 0

    def match_batch(
        self,
        batch: EventBatch,
        generation: int,
        counts: CatalogueCounts,
        shard_idx: int = 0,
        shard_count: int = 1,
        version: int = 0,
        keep: Callable[[MatchResult], MatchResult] | None = None,
    ) -> MatchResult:
        """Match a batch; see `MatchEngine.match_batch`.

        Raises
        ------
        CallerError
            The matcher cannot hold the catalogue: it is too large for it.
        LimitError
            More matches than ``limits.matches_per_batch_max``.
        """
        self._follow(counts.rows, (shard_idx, shard_count), version)
        found = self._matcher.match(batch.raw)
        limit = self._limits.matches_per_batch_max
        if len(found.handles) > limit:
            raise too_many_matches(len(found.handles), limit)
        result = MatchResult(found.offsets.astype(np.int64), found.handles.astype(np.int32))
        return result if keep is None else keep(result)

    def warm_up(self) -> None:
        """Compile or load every kernel that `match_batch` will call, by a few subscriptions and events."""

        def read() -> None:
            for payload in one_event_payloads():
                assert EventBatch(payload.header, payload.buffers, self._names).raw.attributes
            self._names.numbers_of(["a"])

        compile_cooperatively({f"matcher-{self._name}": self._match_sample, "read": read})

    def _match_sample(self) -> None:
        matcher = self._matcher
        sample = [one for one in map(parse_text, SAMPLE) if matcher.supports(one) is None]
        for built in (len(sample), 0):  # the others are inserted
            matcher.build(list(enumerate(sample[:built])))
            for handle, expression in enumerate(sample[built:], built):
                matcher.insert(handle, expression)
            for events in (SAMPLE_EVENTS, SAMPLE_EVENTS[:1]):
                payload = payload_from_dicts(events)
                matcher.match(EventBatch(payload.header, payload.buffers, self._names).raw)
            for handle in range(len(sample)):
                matcher.delete(handle)
        matcher.build([])

    def _follow(self, row_stop: int, shard: tuple[int, int], version: int) -> None:
        """Synchronise the matcher with this shard's rows below `row_stop` that are live at `version`."""
        if shard != self._shard or version < self._version:  # a task of a dead worker may be an older one
            self._matcher.build([])
            self._held, self._stop, self._shard = np.zeros(0, np.int64), 0, shard
        removed = self._catalogue.columns.removed_version
        gone = removed[self._held]
        is_gone = (gone != 0) & (gone <= version)
        for row in self._held[is_gone].tolist():
            self._matcher.delete(row)
        self._held, self._version = self._held[~is_gone], version
        if row_stop > self._stop:
            rows = np.arange(self._stop, row_stop, dtype=np.int64)
            lives = (removed[rows] == 0) | (removed[rows] > version)
            new = rows[lives & (rows % shard[1] == shard[0])]
            self._take(np.setdiff1d(new, self._held))  # some are held where it failed half way the last time
            self._stop = row_stop

    def _take(self, rows: I8) -> None:
        everything = np.concatenate((self._held, rows))
        if len(rows) < max(BUILD_ROWS_MIN, len(self._held)):
            with suppress(CallerError):  # spare capacity may exceed a limit that a build keeps
                for row in rows.tolist():
                    self._matcher.insert(row, self._expression(row))
                    self._held = np.append(self._held, row)
                return
        self._matcher.build([(row, self._expression(row)) for row in everything.tolist()])
        self._held = everything

    def _expression(self, row: int) -> Expression:
        return expression_of(self._catalogue.normal_form(row))


class SizeCheck:
    """Lets a coordinator refuse the subscriptions with which a worker's matcher would be too large."""

    def __init__(self, name: str) -> None:
        self._name, self._check = name, MATCHERS[name].check_size
        self._catalogue: CatalogueReader | None = None
        self._store, self._dimensions, self._stop = Store(NOTHING), Dimensions(ABSENT), 0
        self._refusal: tuple[int, str] | None = None  # the live count at which one more did not fit, and why

    def check(
        self, catalogue: CatalogueReader, row_stop: int, staged: list[NormalForm], new: list[NormalForm]
    ) -> None:
        """Raise `LimitError` unless some new subscriptions fit beside the live rows and the staged ones."""
        if self._check is None or not any(form.clauses for form in new):
            return
        if catalogue is not self._catalogue:
            self._catalogue, self._store, self._dimensions = catalogue, Store(NOTHING), Dimensions(ABSENT)
            self._stop = 0
        is_live = catalogue.columns.removed_version[:row_stop] == 0
        rows = (self._stop + np.flatnonzero(is_live[self._stop :])).tolist()
        self._store.add(self._columns({row: catalogue.normal_form(row) for row in rows}))
        self._stop, count = row_stop, int(is_live.sum()) + len(staged)
        # A trial can take seconds, so a full matcher gets no other until a subscription is removed.
        if self._refusal is None or count < self._refusal[0]:
            self._store.is_live[: self._store.count] = is_live[self._store.owner[: self._store.count]]
            trial = Store(self._store.live())
            trial.add(self._columns(dict(enumerate(staged + new, row_stop))))
            try:
                self._check(trial.live())
            except CallerError as error:
                reason = error.condition
                self._refusal = (count, reason) if len(new) == 1 else self._refusal
            else:
                self._refusal = None
                return
        else:
            reason = self._refusal[1]
        remedy = "Remove subscriptions, or start the cluster without --engine."
        raise LimitError(f"the cluster's engine {self._name} is full: {reason}", remedy=remedy)

    def _columns(self, forms: dict[int, NormalForm]) -> Conjunctions:
        return columns_of(
            {at: expression_of(one) for at, one in forms.items()}, self._dimensions, EMPTY_SCHEMA
        )
