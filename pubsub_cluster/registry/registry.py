"""Tracks subscription ids, handles and versions, and applies changes to the catalogue.

A change is staged on arrival (`Staging`) and *applied*, in version order, once it is durable. Only then is it
visible to batches and acknowledged. If a commit fails, `rollback` discards everything staged.
"""

import itertools
import operator
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import CallerError, PubSubError, StartError, UnknownIdError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.progress import Progress
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, MARK, Scope, qualified, tenant_key, tenant_of
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.record import about_clear_when
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import PAUSED, ExpressionReader, Form, owned_form
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.cutover import RegistryCutover
from pubsub_cluster.registry.handle_order import HandleOrder
from pubsub_cluster.registry.held import HeldChanges
from pubsub_cluster.registry.owner_rows import OwnerRows
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.registry.row_table import LiveSubscription, RowTable
from pubsub_cluster.registry.snapshots import Snapshot
from pubsub_cluster.registry.staging import Answer, Guard, Pace, Staging
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.cutover import CatalogueCutover, Copy
from pubsub_cluster.shm.catalogue.id_index import MANY_IDS
from pubsub_cluster.shm.catalogue.packed import packed_ids
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.storage.change_groups import (
    ADDED,
    SUBSCRIBE,
    UNSUBSCRIBE,
    UPDATE,
    Change,
    column_of,
    new_rows,
)
from pubsub_cluster.storage.details import Details, Members
from pubsub_cluster.system.fault_points import fault_point

REPLAY_GROUP = 10_000
GONE = 0  # no change has this version
_operation_of, _handle_of = operator.attrgetter("operation"), operator.attrgetter("handle")


class Registry(RowTable):
    """Owner of the catalogue's ids, handles and versions.

    Parameters
    ----------
    catalogue : CatalogueWriter
        Written only here.
    schema : Schema
    limits : Limits
    make_reader : callable, optional
        Expression reader factory.

    Attributes
    ----------
    staging : Staging
    """

    def __init__(
        self,
        catalogue: CatalogueWriter,
        schema: Schema,
        limits: Limits,
        make_reader: Callable[[Schema, Limits], ExpressionReader] = ExpressionReader,
    ) -> None:
        super().__init__(catalogue, limits.subscriptions_max)
        self.schema = schema
        self.limits = limits
        self.version = 0  # of the last applied change
        self.live_count = 0
        self.by_handle, self.by_owner = HandleOrder(), OwnerRows()
        self.removed_count = 0  # rows removed since start-up
        self.base_rows = 0  # rows covered by the active layout
        self.removed_in_base = 0
        self._tenants = RowTenants(self.reader)
        self._named_counts: Counter[int] | None = None  # live subscriptions, by the key of a named tenant
        self.rollbacks = 0
        self.on_change: Callable[[], None] | None = None  # after `apply` and `take_schema`
        self._held: HeldChanges | None = None
        self._summaries: RowSummaries | None = None
        self.staging = Staging(self, schema, limits, make_reader)

    def summaries(self) -> RowSummaries:
        """Return those of the present epoch. They are kept from the first call on; an engine needs none."""
        if self._summaries is None:
            self._summaries = RowSummaries(self.catalogue.capacity.rows)
        return self._summaries

    def stage_subscribe(self, item: Any) -> tuple[Change, dict[str, Any]]:
        """Stage a new subscription; return its change and the answer for its sender.

        Raises
        ------
        CallerError
            When the item is not well formed or its id exists; nothing is changed.
        """
        return self.staging.with_rows(self.staging.subscribe, item)

    def subscribe_now(self, item: Any) -> tuple[Change, Answer]:
        """Validate and apply a new subscription, where nothing is staged and no commit is awaited.

        The caller updates `details`.

        Raises
        ------
        CallerError
            As `stage_subscribe`.
        """
        staging = self.staging
        change, form = staging.new_subscription(item)
        version, handle, name = change.version, change.handle, change.subscription_id
        stored, answer = owned_form(form, change.owner), staging.answer_of(change, form)
        stored = stored if change.enabled else PAUSED
        row = self.catalogue.append(handle, name, change.owner, stored, change.valid_from, change.valid_until)
        self.row_versions.add(row, version)
        self.ids.add(name, row)
        staging.next_version, staging.next_handle = version + 1, handle + 1
        self.version = version
        self.live_count += 1
        return change, answer

    def stage_many(
        self, op: Op, items: Sequence[Any], guard: Guard | None = None
    ) -> list[tuple[Change, Answer] | Exception]:
        """Stage a request's items; return a result or an exception for each that the pace allows."""
        self.staging.guard = guard
        try:
            if op is Op.UNSUBSCRIBE:
                return self.staging.unsubscribe_many(items)
            return self.staging.many_with_rows(items, op is Op.SUBSCRIBE)
        finally:
            self.staging.guard = None

    def staged_changes(self) -> list[Change]:
        """Return the changes that are not applied yet, in version order."""
        return (self._held.changes if self._held else []) + self.staging.changes()

    @property
    def linter(self) -> Linter:
        """Finds the warnings in the results of changes."""
        return self.staging.linter

    def set_pace(self, pace: Pace) -> None:
        """Bound the time that `stage_many` takes."""
        self.staging.pace = pace

    def stage_update(self, item: Any) -> tuple[Change, dict[str, Any]]:
        """Stage new values for some fields of a live subscription."""
        return self.staging.with_rows(self.staging.update, item)

    def stage_unsubscribe(self, subscription_id: Any) -> tuple[Change, dict[str, Any]]:
        """Stage the removal of a live subscription."""
        return self.staging.unsubscribe(subscription_id)

    def live(self, subscription_id: Any) -> tuple[str, int, LiveSubscription]:
        """Return id, row and what is known of a live subscription, as batches see it now.

        Raises
        ------
        UnknownIdError
            There is none with this id.
        """
        name = check_name(subscription_id, what="subscription id", limits=self.limits)
        if self._held is not None and (before := self._held.before.get(name)) is not None:
            return name, before[0], self._described(*before)
        row = self.ids.find(name)
        if not 0 <= row < self.catalogue.counts().rows:
            raise UnknownIdError("no subscription has this id", seen=name, remedy="Subscribe it first.")
        return name, row, self.live_at(row, name)

    @property
    def sets(self) -> dict[str, Members]:
        """The named sets, as batches see them now."""
        return self.details.sets if self._held is None else self._held.sets

    def is_all_in(self, scope: Scope) -> bool:
        """Return whether a scope is known to contain every row."""
        return scope == DEFAULT_SCOPE and not self._tenants.follow(self.catalogue.counts().owners)

    def live_rows(self, scope: Scope, among: I8 | None = None) -> I8:
        """Return the live rows in a scope, out of `among` or of all rows."""
        columns, counts = self.catalogue.columns, self.catalogue.counts()
        rows = np.arange(counts.rows) if among is None else among
        if scope.owner is not None:
            number = self.catalogue.owner_number(qualified(scope.tenant, scope.owner))
            rows = rows[:0] if number is None else rows[columns.owner[rows] == number]
        elif self._tenants.follow(counts.owners) or scope != DEFAULT_SCOPE:
            rows = rows[self._tenants.of(rows) == tenant_key(scope.tenant)]
        live: I8 = rows[columns.removed_version[rows] == 0]
        return live

    def count_by_tenant(self) -> Counter[int]:
        """Return the live subscriptions by the key of a named tenant; only the first call reads the rows.

        It must come after any `replay`.
        """
        if self._named_counts is None:
            self._named_counts, counts = Counter(), self.catalogue.counts()
            if self._tenants.follow(counts.owners):
                keys = self._tenants.of(
                    np.flatnonzero(self.catalogue.columns.removed_version[: counts.rows] == 0)
                )
                found, sizes = np.unique(keys[keys != 0], return_counts=True)
                self._named_counts.update(dict(zip(found.tolist(), sizes.tolist(), strict=True)))
        return self._named_counts

    def live_count_of(self, tenant: str) -> int:
        """Return how many subscriptions a tenant has."""
        counts, key = self.count_by_tenant(), tenant_key(tenant)
        return counts[key] if key else self.live_count - counts.total()

    def take_schema(self, schema: Schema) -> None:
        """Switch to an extended schema."""
        self.schema = schema
        self.staging.take_schema(schema)
        if self.on_change is not None:
            self.on_change()

    def answer_of(self, change: Change) -> Answer:
        """Reconstruct the result of a committed change."""
        answer: Answer = {"ok": True, "id": change.subscription_id, "handle": change.handle}
        if change.expression is not None:
            answer = self.staging.answer_of(
                change, self.staging.expressions.stored_form_of(change.expression), is_stored=True
            )
            answer["revision"] = change.version
        return answer

    @property
    def dead_count(self) -> int:
        """Rows of the catalogue that no later batch sees."""
        return self.catalogue.counts().rows - self.live_count

    def begin_move(self, copy: Copy) -> CatalogueCutover:
        """Start a cutover to a compacted copy; changes continue meanwhile."""
        return RegistryCutover(self.catalogue, copy, self.row_versions, self._summaries)

    def ready_move(self, move: CatalogueCutover) -> None:
        """Reserve space in the copy for a staged set, to keep `finish_move` short.

        Raises
        ------
        LimitError, SegmentError
            There is not enough space; the old catalogue stays active.
        """
        move.new.ensure_capacity(self.staging.reserved)

    def finish_move(self, move: CatalogueCutover) -> None:
        """Switch to the compacted copy.

        Raises
        ------
        LimitError, SegmentError
            There is not enough space; the old catalogue stays active.
        """
        assert isinstance(move, RegistryCutover)
        new_row = move.finish()
        self.staging.write_again(move.new)
        self.ready_move(move)
        self.switch_to(move.new)
        self.ids.renumber(new_row, self.reader.id_bytes)
        self.row_versions, self._summaries = move.row_versions, move.summaries
        self.by_handle, self.by_owner = HandleOrder(), OwnerRows()

    def switch_to(self, catalogue: CatalogueWriter) -> None:
        """Go on with a copy of the catalogue."""
        reader = CatalogueReader.of(catalogue)
        self.catalogue, self.reader, self._tenants = catalogue, reader, RowTenants(reader)
        self.ids.id_of = reader.id_bytes

    def renumber_some(self, bucket_count: int) -> bool:
        """Renumber a slice of the id index after a cutover; return False when done."""
        return self.ids.renumber_some(bucket_count)

    def store_predicates(self, forms: Sequence[Form], needed: CatalogueCounts) -> list[Form]:
        """Do `CatalogueWriter.store_predicates`, if there is room for `needed` beside the staged changes.

        Raises
        ------
        LimitError, SegmentError
            There is not; nothing has changed.
        """
        self.catalogue.ensure_capacity(CatalogueCounts(*map(operator.add, self.staging.reserved, needed)))
        return self.catalogue.store_predicates(forms)

    @fault_point("catalogue.apply")
    def apply(self, change_count: int) -> None:
        """Make the next `change_count` staged changes visible: they are durable."""
        changes, forms = self.staging.take(change_count)
        if change_count == 1:
            self._apply_single(changes[0], forms[0])
        else:
            self._apply(changes, forms)
        if (counts := self._named_counts) is not None:
            for one in changes:
                if one.owner.startswith(MARK):
                    counts[tenant_key(tenant_of(one.owner))] += ADDED[one.operation]
        if self.on_change is not None:
            self.on_change()

    @property
    def is_holding(self) -> bool:
        """Whether `apply_step` has begun and not finished. Nothing may be staged or moved meanwhile."""
        return self._held is not None

    @fault_point("catalogue.apply")
    def apply_step(self, change_count: int) -> bool:
        """Do a short part of `apply`; return True after the last one, which makes all the changes visible."""
        if self._held is None:
            self._held = HeldChanges(
                *self.staging.take(change_count), self.catalogue.counts().rows, self.details
            )
            self.catalogue.hold()
        held = self._held
        if held.copy_some():
            return False
        if not held.is_done:
            changes, forms = held.next_step()
            held.remember(changes, self.rows_of)
            for _ in self._written_runs(changes, forms):
                pass
            return False
        self.catalogue.release()
        self._held = None
        key = tenant_key(tenant_of(held.changes[0].owner))  # a set is of one tenant
        if key and self._named_counts is not None:
            self._named_counts[key] += len(self.ids) - self.live_count
        self._show(held.changes)
        self.staging.leftovers += held.pools()
        if self.on_change is not None:
            self.on_change()
        return True

    def _apply_single(self, change: Change, form: Form | None) -> None:
        """Array operations cost several times as much for a single change."""
        if form is None:
            self._forget(change)
        else:
            self._apply_one(change, self._add_rows([change], [form]))
        self.version = change.version
        self.staging.drop_applied((change,))
        self.live_count = len(self.ids)

    def _apply(self, changes: list[Change], forms: Sequence[Form | None]) -> None:
        for run in self._written_runs(changes, forms):
            self._show(run)

    def _written_runs(self, changes: list[Change], forms: Sequence[Form | None]) -> Iterator[list[Change]]:
        """Write each run of additions or of removals to the catalogue, the ids and the details; yield it."""
        stop = 0
        for adds, alike in itertools.groupby(map(bool, forms)):
            first, stop = stop, stop + len(list(alike))
            run = changes[first:stop]
            if adds:
                self._append(run, list(filter(None, forms[first:stop])))
            else:
                self._remove_rows(run)
                self.details.follow(run)
            yield run

    def _show(self, written: list[Change]) -> None:
        self.version = written[-1].version
        self.staging.drop_applied(written)
        self.live_count = len(self.ids)

    def _add_rows(self, changes: list[Change], forms: Sequence[Form]) -> int:
        """Count the rows that were written ahead, and append those of a set or a replay; return the first."""
        catalogue = self.catalogue
        first_row, ahead = catalogue.written_rows, min(catalogue.rows_ahead, len(changes))
        catalogue.show(ahead)
        if ahead < len(changes):
            catalogue.append_rows(new_rows(changes[ahead:], forms[ahead:]))
        return first_row

    def _append(self, changes: list[Change], forms: Sequence[Form]) -> None:
        first_row = self._add_rows(changes, forms)
        names, has_updates = column_of(changes, "subscription_id"), UPDATE in column_of(changes, "operation")
        if has_updates and (len(names) < MANY_IDS or len(set(names)) < len(names)):
            for row, change in enumerate(changes, first_row):
                self._apply_one(change, row)
            return
        if has_updates:  # in a replay, an update's original may have been skipped
            self._remove_rows(
                [one for one, row in zip(changes, self.rows_of(names), strict=True) if row >= 0]
            )
        self.ids.add_many(names, first_row)
        self.row_versions.add_many(first_row, column_of(changes, "version"))
        if self._summaries is not None:
            self._summaries.put(slice(first_row, first_row + len(changes)), changes)
        if self._held is not None and not has_updates:  # only the changes of one set are held
            self.details.follow_new_members(changes)
        elif has_updates or any(
            [one.metadata or one.member or one.clear_when or one.queue or not one.enabled for one in changes]
        ):
            self.details.follow(changes)

    def _apply_one(self, change: Change, row: int) -> None:
        """Update ids, details and row versions for a change that added a row."""
        self.details.follow((change,))
        self.row_versions.add(row, change.version)
        if self._summaries is not None:
            self._summaries.put(slice(row, row + 1), (change,))
        before = -1 if change.operation == SUBSCRIBE else self.ids.find(change.subscription_id)
        if before < 0:  # includes a replayed update whose original was skipped
            self.ids.add(change.subscription_id, row)
        else:
            self._remove(before, change.version)
            self.ids.move(change.subscription_id, row)

    def _remove_rows(self, changes: list[Change]) -> None:
        """Remove the rows that some changes of distinct ids remove or replace."""
        names = [change.subscription_id for change in changes]
        handles = np.array([change.handle for change in changes])
        rows = self.ids.remove_many(
            names, lambda rows: np.array_equal(self.catalogue.columns.handle[rows], handles)
        )
        self.catalogue.remove_many(rows, [change.version for change in changes])
        self.removed_count += len(rows)
        self.removed_in_base += int(np.count_nonzero(rows < self.base_rows))

    def _forget(self, change: Change) -> None:
        """Apply one removal; in a replay, its subscription may have been skipped."""
        if self.ids.find(change.subscription_id) >= 0:
            self._remove(self.ids.remove(change.subscription_id), change.version)
            self.details.follow((change,))
            self.live_count = len(self.ids)

    def _remove(self, row: int, version: int) -> None:
        self.catalogue.remove(row, version)
        self.removed_count += 1
        self.removed_in_base += row < self.base_rows

    def rollback(self) -> None:
        """Discard all staged changes after a failed commit."""
        self.rollbacks += 1
        self.staging.forget(self.version)

    @fault_point("snapshot.take_over")
    def take_over(self, snapshot: Snapshot, go_on: Callable[[], bool] = lambda: True) -> None:
        """Start from a snapshot; `replay` what came after it. Only while the catalogue is empty.

        Parameters
        ----------
        snapshot : Snapshot
        go_on : callable
            Called periodically.

        Raises
        ------
        LimitError, SegmentError
            It does not fit.
        """
        self.catalogue.take_over(snapshot.catalogue)
        go_on()
        names = packed_ids(snapshot.catalogue)
        go_on()
        self.adopt_rows(names, snapshot.details, snapshot.row_version)
        self.start_at(snapshot.facts.version, snapshot.facts.next_handle)

    def adopt_rows(self, names: Sequence[str], details: Details, row_version: I8) -> None:
        """Register the rows that the catalogue already holds, with their ids; only on a new registry."""
        is_live = self.catalogue.columns.removed_version[: len(names)] == 0
        if is_live.all():
            self.ids.fill(names)
        else:
            self.ids.fill(list(itertools.compress(names, is_live.tolist())))
            self.ids.renumber(np.flatnonzero(is_live).astype(np.int32), self.reader.id_bytes)
            while self.ids.renumber_some(len(names)):
                pass
        self.details = details
        if self._summaries is not None and (named := details.queues.joined()):
            self._summaries.put_queues(np.array(self.rows_of(list(named)), np.int32), list(named.values()))
        self.live_count = len(self.ids)
        self.row_versions.extend(0, row_version)

    def start_at(self, version: int, next_handle: int) -> None:
        """Set the current version, and prevent reuse of earlier versions and handles."""
        self.version = version
        self.continue_after(version, next_handle)

    def continue_after(self, version: int, next_handle: int) -> None:
        """Give new changes later versions than this, and new subscriptions no earlier handle."""
        self.staging.next_version = max(self.staging.next_version, version + 1)
        self.staging.next_handle = max(self.staging.next_handle, next_handle)

    @property
    def next_handle(self) -> int:
        """The handle of the next new subscription."""
        return self.staging.next_handle

    @fault_point("store.replay")
    def replay(
        self, changes: Callable[[], Iterable[Change]], go_on: Callable[[], bool] = lambda: True
    ) -> None:
        """Replay stored changes, loading only the subscriptions that are still live.

        Parameters
        ----------
        changes : callable
            Returns the unapplied durable changes in version order; called twice.
        go_on : callable
            Called periodically; returning False stops the replay.

        Raises
        ------
        StartError
            A subscription is incompatible with the schema, or there is no room for it.
        """
        reading = Progress("reading the stored changes")
        last = self._changed_again(changes(), reading)
        form_of = self.staging.expressions.stored_form_of
        waiting: list[Change] = []
        forms: list[Form] = []
        for change in Progress("compiling the stored rules", reading.done).over(changes()):
            if last:
                if change.operation == UNSUBSCRIBE:
                    self._forget(change)
                    continue
                if last.get(change.subscription_id, change.version) != change.version:
                    continue
            try:
                form = owned_form(form_of(change.expression or b""), change.owner)
                if change.clear_when is not None:
                    self.staging.conditions.check(change.clear_when, form_of, is_stored=True)
                waiting.append(change)
                forms.append(form if change.enabled else PAUSED)
                if len(waiting) == REPLAY_GROUP:
                    self._apply(waiting, forms)
                    waiting, forms = [], []
                    if not go_on():
                        return
            except PubSubError as error:
                raise _cannot_take_over(change.subscription_id, error) from error
        try:
            self._apply(waiting, forms)
        except PubSubError as error:
            raise StartError(
                f"the stored subscriptions do not fit: {error.condition}",
                seen=error.seen,
                limit=error.limit,
                remedy="Start with the `subscriptions_max` and shared memory that they were created with.",
            ) from error
        self.version = self.staging.next_version - 1
        self.staging.forget(self.version)

    def check_conditions(self, go_on: Callable[[], bool]) -> None:
        """Raise `StartError` if a ``clear_when`` does not compile. A snapshot has them only as written."""
        conditions = self.details.ids_by_condition()
        progress = Progress("compiling the stored conditions", len(conditions))
        for number, (condition, names) in enumerate(progress.over(conditions.items())):
            if number % REPLAY_GROUP == 0 and not go_on():
                return
            try:
                self.staging.expressions.stored_form_of(condition)
            except CallerError as error:
                raise _cannot_take_over(names[0], about_clear_when(error)) from error

    def _changed_again(self, changes: Iterable[Change], progress: Progress) -> dict[str, int]:
        """Advance the version and handle counters; return the last version of each id changed again."""
        staging, all_changes = self.staging, iter(changes)
        last: dict[str, int] = {}
        while group := list(itertools.islice(all_changes, REPLAY_GROUP)):
            progress.advance(len(group))
            staging.next_handle = max(staging.next_handle, max(map(_handle_of, group)) + 1)
            staging.next_version = max(staging.next_version, group[-1].version + 1)
            if not last and set(map(_operation_of, group)) == {SUBSCRIBE}:
                continue
            for change in group:
                if change.operation == UNSUBSCRIBE:
                    last[change.subscription_id] = GONE
                elif change.operation == UPDATE or change.subscription_id in last:
                    last[change.subscription_id] = change.version
        return last


def _cannot_take_over(name: str, error: PubSubError) -> StartError:
    return StartError(
        f"the stored subscription {name!r} cannot be loaded: {error.condition}",
        seen=error.seen,
        limit=error.limit,
        remedy="Start with the schema, the engine and the `subscriptions_max` that it was created with.",
    )
