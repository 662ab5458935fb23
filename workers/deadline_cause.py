"""Finds out what a slow batch spent its time on, for the error at its deadline.

The fork that matches the batch is ended by a signal, so it keeps its findings in shared memory.
"""

import logging
import mmap
import struct
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import cache, cached_property
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.base.deadline import CHECK_STEP, DEADLINE_REMEDY, Watch
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE, unqualified
from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.reference.normal_form import Values, literals_hold, predicate_holds
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.checks import deferred
from pubsub_cluster.workers.checks.checker import owner_of
from pubsub_cluster.workers.matching.costs import CostScan
from pubsub_cluster.workers.strings import accents, comparisons, hits
from pubsub_cluster.workers.strings.words import search
from pubsub_cluster.workers.tasks import TaskMatcher
from pubsub_cluster.workers.upkeep import ForkObserver, observer

NAME_LENGTH_MAX = 1_000
RANKINGS_MIN, RANKINGS_MAX = 2.5, 8
"""How often per deadline the fork looks for its costliest row."""
RANKING_INTERVAL_S_PER_ROW = 4e-6
"""A few times what a ranking takes. Most forks of a large catalogue thus end before their first."""
DOMINANT_SHARE = 0.5
_NO_ROW = -1
_COMPARE = PredicateKind.COMPARE
_KINDS_OF_TEST = {CHECK_STEP, *(one.STEP_NAME for one in (deferred, comparisons, accents, hits, search))}
"""Names of steps that show nothing of any subscription."""
_NUMBERS = struct.Struct("<dq")
log = logging.getLogger("pubsub_cluster.worker")
SAMPLE_EVENTS, SAMPLE_VALUES = 16, 256
"""The events that are looked at, and the values of each of their attributes."""
SEARCH_S_MAX = 0.25
"""Other batches wait for the worker meanwhile. It is enough for some thousands of rows."""


class _Culprit(NamedTuple):
    row: int
    finding: str  # the rest of a sentence about it


class _SharedRecord:
    """A number, a row and a name that a fork writes and its parent reads."""

    def __init__(self) -> None:
        self._page = mmap.mmap(-1, _NUMBERS.size + 4 * NAME_LENGTH_MAX + 1)
        self.write(0.0, "")

    def write(self, number: float, name: str = "", row: int = _NO_ROW) -> None:
        data = _NUMBERS.pack(number, row) + name[:NAME_LENGTH_MAX].encode() + b"\xff"  # not in any UTF-8
        self._page[: len(data)] = data

    def read(self) -> tuple[float, str, int]:
        number, row = _NUMBERS.unpack_from(self._page)
        return number, self._page[_NUMBERS.size :].partition(b"\xff")[0].decode(errors="replace"), row


class DeadlineCause(Watch):
    """Adds up a fork's CPU time by the name of the step, such as a pattern. Create it before forking.

    Checks run many at a time in steps without a useful name, so it also follows the engine's costs per row.

    Parameters
    ----------
    matcher : TaskMatcher
    task : Task
    first_step : str
        The step that made the task slow.
    deadline_s : float
    """

    def __init__(self, matcher: TaskMatcher, task: wire.Task, first_step: str, deadline_s: float) -> None:
        self._matcher, self._task, self._deadline_s = matcher, task, deadline_s
        self._spent_s: dict[str, float] = defaultdict(float)
        self._name, self._started_s, self._most_s = first_step, 0.0, 0.0
        interval_s = RANKING_INTERVAL_S_PER_ROW * CatalogueCounts(*task.counts).rows
        self._interval_s = min(max(interval_s, deadline_s / RANKINGS_MAX), deadline_s / RANKINGS_MIN)
        self._rank_at_s, self._observer = self._interval_s, ForkObserver()
        self._running = _SharedRecord()  # its number is the CPU time that was not spent on this name
        self._costliest_step, self._costliest_row = _SharedRecord(), _SharedRecord()
        self._running.write(0.0, first_step)

    def __enter__(self) -> None:
        super().__enter__()
        self._observer_token = observer.set(self._observer)
        with self._observer.untimed():
            scan = self._matcher.cost_scan(self._task)
            self._costs_before = scan and scan.snapshot()

    def __exit__(self, *_: object) -> None:
        observer.reset(self._observer_token)
        super().__exit__()

    def step(self, name: str, worst_s: float) -> None:
        """Charge the time since the last call to the step that it announced."""
        now_s = time.process_time() - self._observer.untimed_s  # a fork's clock starts at zero
        self._spent_s[self._name] += now_s - self._started_s
        if self._spent_s[self._name] > self._most_s:
            self._most_s = self._spent_s[self._name]
            self._costliest_step.write(self._most_s, self._name)
        if now_s >= self._rank_at_s:
            self._rank_at_s = now_s + self._interval_s
            with self._observer.untimed():  # the deadline is for the batch's own work
                self._rank_rows()
        self._name, self._started_s = name, now_s
        self._running.write(now_s - self._spent_s[name], name)

    def error(self) -> LimitError:
        """Return the error for a fork that was ended at the deadline; it names nothing of another tenant."""
        matcher, task = self._matcher, self._task
        other_s, running, _ = self._running.read()
        spent_s, name = max((self._deadline_s - other_s, running), self._costliest_step.read()[:2])
        error = LimitError(
            "the batch passed its deadline while testing a pattern or a check",
            seen=name,
            limit=f"{self._deadline_s:g} s of CPU time",
            remedy=DEADLINE_REMEDY,
            limit_name="batch_deadline_s",
        )
        is_own = name in _KINDS_OF_TEST
        if (culprit := self._culprit(name, min(spent_s / self._deadline_s, 1.0))) is not None:
            reader = matcher.catalogues.of(task.generation).reader
            is_own = is_own or any(
                _has_text(each, name) for each in reader.normal_form(culprit.row).predicates
            )
            found_id = unqualified(reader.subscription_id(culprit.row))
            error.remedy = f"Subscription {found_id!r} {culprit.finding} {error.remedy}"
            error.fields.update(subscription_id=found_id, subscription_owner=owner_of(reader, culprit.row))
        # Any other name may be the pattern of another tenant, or of another owner than the one named.
        if not is_own and (culprit is not None or matcher.has_tenants(task)):
            log.warning("refused a batch: %s", error)
            error.seen, error.remedy = None, f"{error.remedy} The cluster's log names the step."
        return error

    def _culprit(self, name: str, step_share: float) -> _Culprit | None:
        """Return the tenant's row to blame, given the costliest step and its share of the time."""
        matcher, task = self._matcher, self._task
        reader = matcher.catalogues.of(task.generation).reader
        share, _, ranked = self._costliest_row.read()
        period = ""
        if ranked == _NO_ROW:  # the fork never came to a ranking, but the worker ran some tests
            share, ranked = self._costliest_own(self._row_ns(matcher.cost_scan(task)))
            period = " since the index was last built"
        of_ranked = () if ranked == _NO_ROW else reader.normal_form(ranked).predicates
        # Comparisons that run before the index have one name, and their time is divided among their rows.
        compared = [each for each in of_ranked if each.kind is _COMPARE and name == comparisons.STEP_NAME]

        def is_shared(predicate: Predicate) -> bool:
            return predicate in compared if predicate.kind is _COMPARE else _has_text(predicate, name)

        rows = [ranked] if any(map(is_shared, of_ranked)) else []  # it may have the pattern inside a check
        rows += [row for row in matcher.patterns(task).rows_with(is_shared) if row != ranked]
        if not rows:
            return None if ranked == _NO_ROW else _Culprit(ranked, _costliest(share, period))
        share, period = (min(share * len(rows), 1.0), period) if compared else (step_share, "")
        row = rows[0] if len(rows) == 1 else first_reached(reader, rows, matcher.events(task), is_shared)
        if row is None:
            return _Culprit(rows[0], f"is one of {len(rows):,} that share the costliest test.")
        return _Culprit(row, _costliest(share, period))

    def _rank_rows(self) -> None:
        """Record the tenant's row that has cost most in this fork, and its share of the time."""
        ns = self._row_ns(self._matcher.cost_scan(self._task)) - self._ns_before
        share, row = self._costliest_own(ns.clip(0))
        self._costliest_row.write(share, row=row)

    @cached_property
    def _ns_before(self) -> F8:
        return self._row_ns(self._costs_before)

    def _row_ns(self, scan: CostScan | None) -> F8:
        ns = np.zeros(CatalogueCounts(*self._task.counts).rows)
        for rows, block_ns in scan.blocks() if scan else ():
            ns[rows] = block_ns
        return ns

    def _costliest_own(self, ns: F8) -> tuple[float, int]:
        own = ns * self._matcher.own_rows(self._task)
        return (own.max() / ns.sum(), int(own.argmax())) if own.any() else (0.0, _NO_ROW)


def _has_text(predicate: Predicate, name: str) -> bool:
    """Return whether a step has its name from a constant of this pattern or check."""
    texts = (constant for _, constant in predicate.constants if isinstance(constant, bytes))
    return any(text.decode(errors="replace")[:NAME_LENGTH_MAX] == name for text in texts)


def _costliest(share: float, period: str) -> str:
    percent = "less than 1%" if share < 0.01 else f"{share:.0%}"
    rest = "." if share >= DOMINANT_SHARE else "; `status` lists further costly subscriptions."
    return f"has the costliest test, with {percent} of all tests' time{period}{rest}"


def first_reached(
    catalogue: CatalogueReader, rows: Iterable[int], raw: RawBatch, is_shared: Callable[[Predicate], bool]
) -> int | None:
    """Return the first row whose plain conditions leave it to a shared test, in a sample of the events.

    A test that runs before the index does not know its rows. Of ``s = 1 AND P`` and ``s = 2 AND P``, only the
    first needs ``P`` for an event with ``s = 1``.
    """
    until_s = time.thread_time() + SEARCH_S_MAX
    events = [
        {name: each[:SAMPLE_VALUES] for name, each in event_values(raw, event).items()}
        for event in _sample(raw)
    ]

    def truth(predicate: Predicate, values: Values) -> bool | None:
        if predicate.attribute == TENANT_ATTRIBUTE:  # the rows are the tenant's own, but `raw` lacks its key
            return True
        if predicate.text_operator in PSEUDO_PREDICATES or time.thread_time() > until_s:
            return None
        if predicate.kind >= PredicateKind.TEXT:  # it may be slow itself, so it is not run
            names = predicate.attribute, *predicate.also_in
            return None if any(name is None or name in values for name in names) else False
        return predicate_holds(predicate, values)

    truths = cache(lambda predicate: [truth(predicate, values) for values in events])
    for row in rows:
        form = catalogue.normal_form(row)
        shared = [is_shared(predicate) for predicate in form.predicates]
        cases = set(zip(*map(truths, form.predicates), strict=True))
        if time.thread_time() > until_s:
            break
        if any(_needs(form, case, shared) for case in cases):
            return row
    return None


def _needs(form: NormalForm, truth: tuple[bool | None, ...], shared: list[bool]) -> bool:
    """Return whether some part of a form that has the shared test can hold; None stands for either value."""

    def may_hold(literal: int) -> bool:
        return truth[literal >> 1] != bool(literal & 1)

    tested = {at for at, is_shared in enumerate(shared) if is_shared and truth[at] is None}
    if form.clauses is not None:
        clauses = (clause for clause in form.clauses if any(literal >> 1 in tested for literal in clause))
        return any(all(map(may_hold, clause)) for clause in clauses)
    return bool(tested) and literals_hold(form, may_hold)


def _sample(raw: RawBatch) -> list[int]:
    """Return events in proportion to their size, since one long text can take all the time."""
    size = np.ones(raw.event_count)
    for numbers, texts, _ in raw.attributes.values():
        if numbers is not None:
            size += np.bincount(numbers.event, minlength=len(size))
        if texts is not None:
            size += np.bincount(texts.event, 1 + texts.end - texts.start, len(size))
    # Multiples of the golden ratio spread evenly, and cannot fall in step with a pattern in the events.
    shares = np.arange(1, SAMPLE_EVENTS + 1) * (5**0.5 - 1) / 2 % 1
    return sorted(set(size.cumsum().searchsorted(shares * size.sum()).tolist()))
