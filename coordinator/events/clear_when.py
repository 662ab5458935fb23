"""Looks up the `clear_when` of subscriptions, and has workers test it on some events of a publication.

A `clear_when` is not a rule in the index, because a condition such as ``celsius < 6`` holds for nearly every
event, and a million such rules would all match. It is tested only on the events that follow a match of their
key and do not match themselves. The publication waits for that test.
"""

import copy
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise

import msgspec
import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I4, I8, U4
from pubsub_cluster.base.errors import ClusterError, PoisonBatchError, PubSubError
from pubsub_cluster.base.grouping import distinct, run_starts
from pubsub_cluster.base.tenants import tenant_of, unqualified
from pubsub_cluster.coordinator.events.row_endings import HAS_NO_CONDITION, UNKNOWN, EndingTable
from pubsub_cluster.coordinator.queues.routing.endings import NEVER, NO_ROW, RowEndings
from pubsub_cluster.coordinator.queues.routing.intake import RuleTexts
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.scheduling.worker_pool import Work
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.gaps import WRITTEN, encoded_ending
from pubsub_cluster.protocol.batch.decode import exact_values
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import take_payload
from pubsub_cluster.protocol.pushes import split_text
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.buffers.results import matches_of
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.handle_rows import HandleRows
from pubsub_cluster.shm.catalogue.readings import Readings, are_plain
from pubsub_cluster.shm.catalogue.rows import first_clauses, is_removed, is_visible
from pubsub_cluster.storage.change_groups import RECOVERY_SEPARATOR, Change, recovery_condition
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.messages import CONDITION_FIELD, ClearTests, Sharing, slow_condition

# These keep a usual task within a worker's time slice. A byte of a new condition costs as much as some tests.
TASK_EVENTS, TASK_SIZE_BYTES, TASK_TESTS, TESTS_PER_BYTE = 512, 256 << 10, 10_000, 4
KNOWN_CONDITIONS_MAX = 1 << 17
LOOKED_UP_ROWS, DERIVED_ROWS = 8_192, 128  # in one step


class RowConditions:
    """The `clear_when` of the catalogue rows that decisions have asked about.

    Any change of a subscription gives it a new row, so an entry never becomes wrong. Rows with the same
    tenant and condition share a *number*, which is 0 until the row is looked up. With `with_gaps`, a rule
    without a `clear_when` has its ending, which takes far longer to find.
    """

    def __init__(self, row_count: int, with_gaps: bool) -> None:
        self.with_gaps = with_gaps
        self.numbers = untouched_zeros(row_count, np.int32)
        self.entries: list[tuple[str | None, bytes | None]] = [(None, None)]  # no tenant if it is paused
        self._number_of: dict[tuple[str | None, bytes | None], int] = {}

    def add(self, rows: I4, entries: list[tuple[str | None, bytes | None]]) -> None:
        """Take the tenant and the condition of some rows."""
        for entry in entries:
            if self._number_of.setdefault(entry, len(self.entries)) == len(self.entries):
                self.entries.append(entry)
        self.numbers[rows] = [self._number_of[entry] for entry in entries]


class ClearWhenService:
    """Runs the workers' tests. `running` has the outcome of each task, once it has one, by batch number."""

    def __init__(
        self,
        registry: Registry,
        changes_of: Callable[[CatalogueReader, I4], Steps[list[Change]]],
        texts_of: RuleTexts,
        scheduler: Scheduler,
        carry_out: CarryOut,
        deadline_s: float,
    ) -> None:
        self.registry, self._scheduler, self._carry_out = registry, scheduler, carry_out
        self.changes_of, self.texts_of, self.deadline_s = changes_of, texts_of, deadline_s
        self.running: dict[int, bytes | PubSubError | None] = {}
        self.indexes: weakref.WeakKeyDictionary[CatalogueReader, HandleRows] = weakref.WeakKeyDictionary()
        self.readings = weakref.WeakKeyDictionary[CatalogueReader, Readings]()
        self._known = weakref.WeakKeyDictionary[CatalogueReader, dict[bool, RowConditions]]()
        self._tables = weakref.WeakKeyDictionary[CatalogueReader, EndingTable]()

    def known(self, catalogue: CatalogueReader, with_gaps: bool) -> RowConditions:
        """Return what earlier publications have found in a catalogue; the caller adds to it."""
        found = (both := self._known.setdefault(catalogue, {})).get(with_gaps)
        if found is None or len(found.entries) > KNOWN_CONDITIONS_MAX:
            found = both[with_gaps] = RowConditions(len(catalogue.columns.handle), with_gaps)
        return found

    def ending_table(self, catalogue: CatalogueReader) -> EndingTable:
        """Do `known` for the tests that rows share."""
        found, schema = self._tables.get(catalogue), self.registry.schema
        if found is None or found.schema is not schema or found.size > KNOWN_CONDITIONS_MAX:
            found = self._tables[catalogue] = EndingTable(
                len(catalogue.columns.handle), schema, self.registry.limits
            )
        return found

    def run(self, tests: ClearTests, publisher: str, now_us: int) -> Steps[I4]:
        """Return a worker's answers, or raise its error."""
        moment = self.registry.catalogue.counts(), self.registry.version, now_us
        work = Work(tests, task_queue=publisher, sharing=Sharing.CLUSTER)
        number, instructions = self._scheduler.batch_accepted(moment, work, time.monotonic())
        self.running[number] = None
        self._carry_out(instructions)
        try:
            yield lambda: self.running[number] is not None
        finally:
            outcome = self.running.pop(number)
        if isinstance(outcome, PoisonBatchError):  # its remedy names a file that only matching writes
            raise ClusterError("a worker died twice while testing `clear_when`", remedy="See the log.")
        if isinstance(outcome, PubSubError):
            raise copy.copy(outcome)  # this frame holds the original, which would make a cycle
        return matches_of(outcome or b"", 1)[1]


class PublishedConditions(msgspec.Struct):
    """The `Conditions` of a publication, which was matched against this state of the catalogue."""

    service: ClearWhenService
    publisher: str
    events: Payload
    size_bytes: int
    catalogue: CatalogueReader
    counts: CatalogueCounts
    version: int
    now_us: int
    shapes: I8 | None = None  # see `MatchRuns`
    rows: dict[bytes | None, int] = {}  # one for each of the conditions that were last looked up
    # By workers and by whether the tests were of recoveries: a paused rule must not get a batch refused.
    spent_s: dict[bool, float] = {}

    @property
    def exist(self) -> bool:
        """Whether any subscription may have a `clear_when`."""
        return self.service.registry.details.has_had_conditions

    def may_have_gaps(self, handles: U4, events: I8) -> bool:
        """See `Conditions`."""
        rows, readings = (
            self.last_rows(handles),
            self.service.readings.setdefault(self.catalogue, Readings()),
        )
        examples = (
            events if self.shapes is None else events[np.unique(self.shapes[events], return_index=True)[1]]
        )
        return readings.may_lack(
            self.catalogue, rows[rows != NO_ROW], self._values(events), self._values(examples)
        )

    def have(self, attribute: str, events: I8) -> Steps[Mask]:
        """See `Conditions`."""
        found: list[bool] = []
        for first in range(0, len(events), TASK_EVENTS):
            if first:
                yield None
            found += [bool(one.get(attribute)) for one in self._values(events[first : first + TASK_EVENTS])]
        return np.array(found, np.bool_)

    def _values(self, events: I8) -> Iterator[FlatEvent]:
        (header, buffers, _), registry = take_payload(self.events, events), self.service.registry
        yield from exact_values(header, buffers, range(len(events)), registry.schema, registry.limits)

    def of(self, handles: U4, with_gaps: bool = False) -> Steps[tuple[I4, list[bytes | None]]]:
        """See `Conditions`."""
        rows, tenant, known = (
            self.last_rows(handles),
            tenant_of(self.publisher),
            self.service.known(self.catalogue, with_gaps),
        )
        numbers = yield from self._numbers(known, rows)
        entries = [known.entries[number] for number in numbers.tolist()]
        conditions = [condition if owner == tenant else None for owner, condition in entries]
        rows[[at for at, (owner, _) in enumerate(entries) if owner != tenant]] = NO_ROW
        self.rows = dict(zip(conditions, rows.tolist(), strict=True))
        return rows, conditions

    def endings(self, rows: I4, with_gaps: Mask) -> Steps[RowEndings]:
        """See `Conditions`."""
        table, at = self.service.ending_table(self.catalogue), self.may_match(rows).nonzero()[0]
        new = distinct(rows[at][table.test[rows[at]] == UNKNOWN])
        if not self.exist:
            table.test[new], new = HAS_NO_CONDITION, new[:0]
        for first in range(0, len(new), LOOKED_UP_ROWS):
            if first:
                yield None
            offsets, text = self.catalogue.subscription_ids(some := new[first : first + LOOKED_UP_ROWS])
            table.add_conditions(some, (yield from self._details(some, split_text(offsets.tolist(), text))))
        if len(lacking := rows[at][with_gaps[at] & (table.test[rows[at]] == HAS_NO_CONDITION)]):
            table.derive(self.catalogue, lacking)
        test = np.zeros(len(rows), np.int32)
        test[at] = table.test[rows[at]]
        at = at[(test[at] > 0) & np.isnan(table.bound[rows[at]])] if self.exist else at[:0]
        examples = dict(zip(test[at].tolist(), rows[at].tolist(), strict=True))
        self.rows = {
            one: row for number, row in examples.items() if isinstance(one := table.tests[number], bytes)
        }
        return RowEndings(test, table.bound[rows], table.tests)

    def recoveries(self, handles: U4, default: bytes | None) -> Steps[list[bytes | None]]:
        """See `Conditions`."""
        catalogue, tenant, rows = self.catalogue, tenant_of(self.publisher), self.last_rows(handles)
        live = rows[(rows != NO_ROW) & ~is_removed(catalogue.columns, rows.clip(0), self.version)]
        details = yield from self._details(live, names := list(map(catalogue.subscription_id, live.tolist())))
        found = {
            row: condition or default
            for row, name, (_, condition) in zip(live.tolist(), names, details, strict=True)
            if tenant_of(name) == tenant and (condition or default is not None)
        }
        waiting = iter(list(found))
        for texts in self.service.texts_of(catalogue, np.array(list(found), np.int32), True):
            if texts is None:
                yield None
            else:
                row = next(waiting)
                found[row] = recovery_condition(texts[1], found[row])
        self.rows = {condition: row for row, condition in found.items()}
        return list(map(found.get, rows.tolist()))

    def may_match(self, rows: I4) -> Mask:
        """See `Conditions`."""
        columns, some = self.catalogue.columns, rows.clip(0)
        found: Mask = self._is_visible(rows) & (
            first_clauses(columns, some + 1) > first_clauses(columns, some)
        )
        return found

    def last_rows(self, handles: U4) -> I4:
        """See `Conditions`."""
        index = self.service.indexes.setdefault(self.catalogue, HandleRows())
        return index.last_rows(self.catalogue.columns.handle[: self.counts.rows], handles)

    def _numbers(self, known: RowConditions, rows: I4) -> Steps[I4]:
        """Return the number of each row, or 0 if the publication does not see the row."""
        is_visible = self._is_visible(rows)
        new = distinct(rows[is_visible & (known.numbers[rows] == 0)])
        step = DERIVED_ROWS if known.with_gaps else LOOKED_UP_ROWS
        for first in range(0, len(new), step):
            if first:
                yield None
            offsets, text = self.catalogue.subscription_ids(some := new[first : first + step])
            names = split_text(offsets.tolist(), text)
            details = yield from self._details(some, names)
            conditions = [condition for _, condition in details]
            if known.with_gaps:
                places = [at for at, detail in enumerate(details) if detail == (True, None)]
                endings = yield from self._endings(some[places])
                for at, ending in zip(places, endings, strict=True):
                    conditions[at] = ending
            tenants = [
                tenant_of(name) if is_enabled else None
                for name, (is_enabled, _) in zip(names, details, strict=True)
            ]
            known.add(some, list(zip(tenants, conditions, strict=True)))
        numbers: I4 = known.numbers[rows] * is_visible
        return numbers

    def _endings(self, rows: I4) -> Steps[list[bytes | None]]:
        """Return the ending of each row. Only the log has that of a rule which is not plain."""
        catalogue = self.catalogue
        found = [
            encoded_ending(catalogue.normal_form(row)) if is_plain else None
            for row, is_plain in zip(rows.tolist(), are_plain(catalogue, rows).tolist(), strict=True)
        ]
        if places := [at for at, ending in enumerate(found) if ending is None]:
            waiting = iter(places)
            for texts in self.service.texts_of(catalogue, rows[places], True):
                if texts is None:
                    yield None
                else:
                    found[next(waiting)] = WRITTEN + (texts[1] or b"")
        return found

    def _is_visible(self, rows: I4) -> Mask:
        moment = self.counts.windows, self.version, self.now_us
        found: Mask = is_visible(self.catalogue.columns, np.maximum(rows, 0), *moment) & (rows != NO_ROW)
        return found

    def _details(self, rows: I4, names: list[str]) -> Steps[list[tuple[bool, bytes | None]]]:
        """Return whether each row is enabled, and its condition. Only the log has those of a replaced row."""
        registry = self.service.registry
        paused, known = registry.details.paused, registry.details.clear_when
        found = [(name not in paused, known.part_of(name).get(name)) for name in names]
        if names and (registry.version > self.version or registry.is_holding):
            present = np.array(registry.rows_of(names), np.int32)
            is_same = present >= 0
            is_same[is_same] = registry.row_versions.versions_of(present[is_same]) <= self.version
            if len(replaced := (~is_same).nonzero()[0]):
                changes = yield from self.service.changes_of(self.catalogue, rows[replaced])
                for at, change in zip(replaced.tolist(), changes, strict=True):
                    found[at] = change.enabled, change.clear_when
        return found

    def first_satisfying(self, conditions: Sequence[bytes], events: I8, start: I8, stop: I8) -> Steps[I8]:
        """Return where in its slice of `events` each condition first holds, as an index; or `NEVER`."""
        size = len(events) + 1
        used = (np.bincount(start, minlength=size) - np.bincount(stop, minlength=size)).cumsum().nonzero()[0]
        start, stop, found = used.searchsorted(start), used.searchsorted(stop), np.full(len(start), NEVER)
        event_bytes = 1 + self.size_bytes // self.events.header["event_count"]
        step = min(TASK_EVENTS, 1 + TASK_SIZE_BYTES // event_bytes)
        for low in range(0, len(used), step):
            asked = ((found == NEVER) & (start < low + step) & (stop > low)).nonzero()[0]
            if len(asked):
                answers = yield from self._test(
                    take_payload(self.events, events[used[low : low + step]]),
                    [conditions[at] for at in asked.tolist()],
                    np.maximum(start[asked] - low, 0),
                    np.minimum(stop[asked] - low, step),
                )
                found[asked] = np.where(answers < 0, NEVER, used[low + answers])
        return found

    def _test(self, events: Payload, conditions: list[bytes], start: I8, stop: I8) -> Steps[I4]:
        """Do `first_satisfying` for a few events, in tasks of bounded work."""
        weights, buffers, answers = stop - start, list(map(bytes, events.buffers)), []
        for condition, at in {one: at for at, one in enumerate(conditions)}.items():
            weights[at] += TESTS_PER_BYTE * len(condition)
        are_recoveries = RECOVERY_SEPARATOR in conditions[0]
        if self.spent_s.setdefault(are_recoveries, 0.0) > self.service.deadline_s:
            raise slow_condition(self.service.deadline_s, 0)
        for first, end in pairwise([*run_starts(weights.cumsum() // TASK_TESTS).tolist(), len(weights)]):
            texts: dict[bytes, int] = {}
            numbers = [texts.setdefault(one, len(texts)) for one in conditions[first:end]]
            ranges = start[first:end].tolist(), stop[first:end].tolist()
            tests = ClearTests(events.header, buffers, list(texts), numbers, *ranges)
            try:
                result = yield from self.service.run(tests, self.publisher, self.now_us)
                answers.append(result[:-2])
                self.spent_s[are_recoveries] += result.item(-2) / 1e6
                if self.spent_s[are_recoveries] > self.service.deadline_s:
                    raise slow_condition(self.service.deadline_s, result.item(-1))
            except PubSubError as error:
                if (number := error.fields.pop(CONDITION_FIELD, None)) is not None:
                    self._blame(error, tests.conditions[number])
                raise
        return np.concatenate(answers)

    def _blame(self, error: PubSubError, condition: bytes) -> None:
        if (row := self.rows.get(condition)) is None:
            return
        catalogue = self.catalogue
        name = unqualified(catalogue.subscription_id(row))
        owner = unqualified(catalogue.owner_name(catalogue.columns.owner.item(row)))
        error.remedy = f"It was testing that of subscription {name!r}. {error.remedy}"
        error.fields.update(subscription_id=name, subscription_owner=owner)
