"""Checks that the change log, the catalogue and the layout agree.

Handles and layout rows are compared in full. For a random sample of subscriptions, the stored fields are
compared with the catalogue, and the matching engine with the naive matcher on events built from the sample's
constants.

Runs as a separate process, like `coordinator.maintenance.process`.
"""

import sqlite3
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import msgspec
import numpy as np
import orjson

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits, for_stored_rules
from pubsub_cluster.base.tenants import tenant_key, tenant_of
from pubsub_cluster.calls.encoding import payload_of
from pubsub_cluster.coordinator.maintenance.process import main as run_task
from pubsub_cluster.coordinator.maintenance.process import table
from pubsub_cluster.coordinator.maintenance.task import MaintenanceTask
from pubsub_cluster.coordinator.storage.log_compaction import groups, live_changes
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import PAUSED, ExpressionReader, restricted
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.batch import check_payload
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import unexpired
from pubsub_cluster.shm.catalogue.rows import is_removed, window_of
from pubsub_cluster.shm.index.layout import LAYOUT_INFO, attach_layout
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.system.process import leave
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION, MatchEngine
from pubsub_cluster.workers.matching.visibility import Visibility

EVENTS = 64
EXAMPLES = 8
OFFSETS = {Operator.LT: -1, Operator.GT: 1}  # added to a constant to satisfy a strict comparison


class _Verification:
    """Counts differences and describes the first few."""

    def __init__(self, connection: sqlite3.Connection, task: MaintenanceTask) -> None:
        # Attach first: reading the table is slow, and the coordinator may replace these segments meanwhile.
        self._reader = CatalogueReader.attach(task.catalogue)
        self._layout = attach_layout(task.layout) if task.layout else None
        self._connection = connection
        self._task = task
        self._found = found = live_changes(connection, task.store_path, task.version)
        self._schema = Schema.from_json(orjson.loads(task.schema))
        # Event types affect validation, not matching, so the generated events need none.
        self._untyped = replace(self._schema, types=None)
        self._limits = Limits(**task.limits)
        self._expressions = ExpressionReader(self._schema, self._limits)
        self._counts = CatalogueCounts(*task.counts)
        columns = self._reader.columns
        rows = np.flatnonzero(~is_removed(columns, slice(0, self._counts.rows), task.version))
        self._row_of = dict(zip(columns.handle[rows].tolist(), rows.tolist(), strict=True))
        self.differences = 0
        self.examples: list[str] = []
        self.facts: dict[str, Any] = {
            "version": task.version,
            "generation": task.generation,
            "in_store": len(found.live),
            "in_catalogue": len(rows),
            "in_layout": 0 if self._layout is None else len(self._layout.row_catalogue),
        }

    def report(self, text: str, count: int = 1) -> None:
        """Record differences of one kind."""
        self.differences += count
        if count and len(self.examples) < EXAMPLES:
            self.examples.append(text)

    def compare_handles(self) -> None:
        """Compare the handles in the change log with those in the catalogue."""
        stored = set(self._found.handles.tolist())
        for title, handles in (
            ("only in the change table", stored - self._row_of.keys()),
            ("only in the catalogue", self._row_of.keys() - stored),
        ):
            if handles:
                self.report(f"{title}: handle {min(handles)} and {len(handles) - 1} more", len(handles))

    def compare_layout(self) -> None:
        """Compare the catalogue's live rows with the rows in the layout."""
        if self._layout is None:
            return
        base_rows, version = self._task.base_counts[0], int(self._layout.info[LAYOUT_INFO.index("version")])
        columns = self._reader.columns
        removed = is_removed(columns, slice(0, base_rows), version)
        covered = np.zeros(base_rows, np.bool_)
        covered[self._layout.row_catalogue] = True
        windows = slice(self._counts.windows)
        distant = columns.window_row[windows][columns.window_from[windows] >= self._layout.complete_until_us]
        missing = np.setdiff1d(np.flatnonzero(~removed & ~covered), distant).astype(np.int32)
        for title, rows in (
            ("not in the layout", unexpired(columns, self._counts.windows, missing, self._task.clock_us)),
            ("removed but still in the layout", np.flatnonzero(removed & covered)),
        ):
            if len(rows):
                self.report(f"{title}: row {rows[0]} and {len(rows) - 1} more", len(rows))

    def sample(self) -> list[Change]:
        """Return a random sample of the live subscriptions."""
        live = self._found.live
        size = min(self._task.sample, len(live))
        drawn = set(np.random.default_rng().choice(live, size, replace=False).tolist())
        return [
            change
            for _, changes in groups(self._connection, self._task.store_path, self._task.version)
            for change in changes
            if change.version in drawn
        ]

    def compare_one(self, change: Change) -> None:
        """Compare a stored subscription with its catalogue row."""
        row = self._row_of.get(change.handle)
        if row is None:
            return  # reported by `compare_handles`
        reader, columns = self._reader, self._reader.columns
        given = (change.valid_from, change.valid_until)
        window = None
        if given != (None, None):
            window = INT64_MIN if given[0] is None else given[0], INT64_MAX if given[1] is None else given[1]
        if window is not None and window[1] <= self._task.clock_us:
            return  # expired: compaction drops its expression
        owner = int(columns.owner[row])
        for what, stored, held in (
            ("id", change.subscription_id, reader.subscription_id(row)),
            ("owner", change.owner, reader.owner_name(owner) if owner >= 0 else None),
            ("window", window, window_of(columns, self._counts.windows, row)),
            (
                "expression",
                True,
                _comparable(reader.normal_form(row)) == _comparable(self._form(change)),
            ),
        ):
            if stored != held:
                self.report(f"{change.subscription_id}: the {what} in the catalogue differs from the store")

    def _form(self, change: Change) -> NormalForm:
        """Return what the catalogue should hold of a subscription."""
        if not change.enabled:
            return PAUSED
        written = msgspec.json.decode(change.expression or b"")
        try:
            form = self._expressions.normalised(written)
        except CallerError:  # as in `stored_form_of`
            form = ExpressionReader(self._schema, for_stored_rules(self._limits)).normalised(written)
        return restricted(form, tenant_of(change.owner))

    def compare_answers(self, changes: list[Change]) -> None:
        """Compare the engine with the naive matcher on events built from the sample."""
        naive = NaiveMatcher(self._untyped, self._limits)
        candidates: list[tuple[str, dict[str, Any]]] = []
        clock_us = self._task.clock_us
        changes = [c for c in changes if c.valid_until is None or c.valid_until > clock_us]
        if self._layout is not None:
            changes = [c for c in changes if (c.valid_from or 0) < self._layout.complete_until_us]
        for change in changes:
            expression = self._expression(change)
            if change.enabled:
                naive.subscribe(change.subscription_id, expression)
            if len(candidates) < EVENTS:
                candidates.append((tenant_of(change.owner), dict(_values(expression))))
        events, tenants, expected = [], [], []
        for tenant, event in candidates:
            try:
                expected.append({name for name in naive.match(event) if tenant_of(name) == tenant})
                tenants.append(tenant)
                events.append(event)
            except PubSubError:
                continue  # these values do not form a valid event
        rows = [self._row_of[change.handle] for change in changes if change.handle in self._row_of]
        answers = self._answers(events, tenants, np.array(sorted(rows), np.int64))
        self.facts["events"] = len(events)
        self.facts["matches"] = sum(map(len, expected))
        for event, ours, theirs in zip(events, answers, expected, strict=True):
            if ours != theirs:
                name = min(ours ^ theirs)
                verb = "does not match" if name in theirs else "matches"
                self.report(f"{name} {verb} {event} in the layout", len(ours ^ theirs))

    def _answers(self, events: list[dict[str, Any]], tenants: list[str], rows: Any) -> list[set[str]]:
        if not events:
            return []
        engine = MatchEngine(self._reader, self._untyped, self._limits)
        generation = EMPTY_GENERATION
        if self._layout is not None:
            generation = self._task.generation
            mine = np.ones(len(self._layout.partition_cost), np.uint8)
            engine.attach_layout(generation, self._layout, CatalogueCounts(*self._task.base_counts), mine)
        payload = payload_of(events)
        check_payload(payload.header, payload.buffers, self._limits)
        batch = engine.read(payload.header, payload.buffers, self._counts)
        keys = np.array([tenant_key(tenant) for tenant in tenants], np.int64)
        batch.set_tenants(keys)
        result = engine.match_batch(batch, generation, self._counts, version=self._task.version)
        visibility = Visibility(self._reader)
        visibility.tenants.follow(self._counts.owners)
        result = visibility.keep_tenants(result, keys)
        found = []
        for first, stop in zip(result.event_offsets[:-1], result.event_offsets[1:], strict=True):
            mine = np.intersect1d(result.rows[first:stop], rows)
            found.append({self._reader.subscription_id(row) for row in mine.tolist()})
        return found

    def _expression(self, change: Change) -> Expression:
        return expression_from_any(
            msgspec.json.decode(change.expression or b""), for_stored_rules(self._limits), self._schema
        )


def verify(task: MaintenanceTask) -> dict[str, Any]:
    """Run all comparisons; return the counts and descriptions of the first differences.

    Raises
    ------
    StoreError
        The change log is damaged.
    SegmentError
        The layout was replaced before it could be attached.
    """
    with table(task.store_path) as connection:
        return _run(_Verification(connection, task))


def _run(check: _Verification) -> dict[str, Any]:
    check.compare_handles()
    check.compare_layout()
    changes = check.sample()
    for change in changes:
        check.compare_one(change)
    check.facts["compared"] = len(changes)
    check.compare_answers(changes)
    return {**check.facts, "differences": check.differences, "examples": check.examples}


def _comparable(form: NormalForm) -> Any:
    """Return a normal form in a shape that does not depend on how its predicates are numbered."""

    def literal(code: int) -> Any:
        return (form.predicates[code >> 1], code & 1)

    if form.clauses is None:
        return [code if code < 0 else literal(code) for code in form.program]
    return {frozenset(map(literal, clause)) for clause in form.clauses}


def _values(expression: Expression) -> Iterator[tuple[str, Any]]:
    """Yield (attribute, value) pairs that satisfy some atoms of an expression."""
    match expression:
        case And(children) | Or(children):
            for child in children:
                yield from _values(child)
        case Not(child):
            yield from _values(child)
        case Atom(attribute=name, operator=operator, value=value, lo=lo) if name is not None:
            if isinstance(value, tuple):
                value = next(iter(value), None)
            elif value is None:
                value = lo
            if isinstance(value, int | float) and not isinstance(value, bool):
                value += OFFSETS.get(operator, 0)
            if value is not None:
                yield name, value


def main() -> int:
    """Run the verification task read from standard input."""
    return run_task(verify)


if __name__ == "__main__":
    leave(main())
