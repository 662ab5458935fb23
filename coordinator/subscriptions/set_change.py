"""One `apply` request: all the changes that make a named set equal to its definition, or none.

It runs in two passes, both in short steps. The first compiles, lints and validates, beside other requests.
The second stages the changes, and needs the registry to itself, because one refusal discards everything
staged. Other clients' changes wait for the second pass, so as much as possible is done in the first.

With many rules, most of that wait would go into storing their predicates, so these are stored between the
passes. But a refused set must not leave its predicates in the catalogue. If the first pass leaves a doubt, as
a quota does, the set is therefore staged as a *rehearsal* and discarded before anything is stored.
"""

from collections import Counter, deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial, reduce
from operator import add, xor
from typing import Any

import msgspec

from pubsub_cluster.base.errors import (
    ExpressionError,
    LimitError,
    PreconditionError,
    ProtocolError,
    PubSubError,
    SegmentError,
)
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.access.scoped_changes import ScopedChanges
from pubsub_cluster.coordinator.storage.change_log import NO_ORIGIN, Origin, encoded_rows
from pubsub_cluster.coordinator.storage.change_log_format import Row
from pubsub_cluster.coordinator.subscriptions.compiler import Ahead
from pubsub_cluster.coordinator.subscriptions.set_entries import Entry, Member, Rule, Run, SetEntries
from pubsub_cluster.language.record import record_of
from pubsub_cluster.language.subscription import Form
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Buffer
from pubsub_cluster.protocol.sets import REPORTED_MAX, ApplyFields, ApplyPart, set_tag
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts
from pubsub_cluster.storage.change_groups import GROUP_CHANGES, SUBSCRIBE, Change
from pubsub_cluster.storage.details import Members

BATCH_RULES = 256
"""Entries that are staged, or changes that are discarded, in one step."""

LARGE_ITEMS_MIN, STORED_ITEMS = 16_384, 768
"""Rules and their constants: from how many predicates are stored early, and how many in one step."""

_decode_part = msgspec.json.Decoder(ApplyPart).decode


@dataclass(slots=True)
class _Effect:
    """What some changes do to the size and the checksum of their set."""

    size: int = 0
    checksum: int = 0

    def add(self, changes: Sequence[Change], replaced: Sequence[Member]) -> None:
        joined = [one.member[1] for one in changes if one.member]
        left = [member[1] for member in replaced if member]
        self.size += len(joined) - len(left)
        self.checksum = reduce(xor, joined + left, self.checksum)


class SetChange:
    """The state of an `apply` request.

    Parameters
    ----------
    scoped : ScopedChanges
    fields : ApplyFields
    buffers : sequence of bytes-like

    Attributes
    ----------
    changes : list of Change
        Those that are staged.
    ahead : deque of Ahead
        The rules of the decoded buffers: the current one and the next.
    """

    def __init__(self, scoped: ScopedChanges, fields: ApplyFields, buffers: Sequence[Buffer]) -> None:
        self._scoped, self._fields = scoped, fields
        self._registry, self._tenant = scoped.registry, scoped.who.scope.tenant
        self._first_version = self._registry.version
        self.size_bytes = sum(map(len, buffers))
        self.changes: list[Change] = []
        self.ahead: deque[Ahead] = deque()
        self._buffers = deque(buffers)
        self._decoded: deque[tuple[int, ChangeItem]] = deque()
        self._decoded_removals: deque[str] = deque()
        self._entries = SetEntries(scoped, fields)
        self._removals: deque[Run | Entry] = deque()
        self._waiting: deque[Run | Entry] = deque()  # to be staged
        self._capacity = NO_COUNTS  # that the prepared rules need
        self._rehearsed: deque[Run | Entry] | None = None  # to stage again after the rehearsal
        self._unstored: deque[Run | Entry] = deque()  # their predicates are stored next
        self._may_store_early = not fields.dry_run
        self._log_rows: list[Row] = []
        self._logged = 0  # changes in these rows
        self._discarded_forms: list[Form | None] | None = None
        self._prepared_effect, self._staged_effect = _Effect(), _Effect()
        self._errors: list[dict[str, Any]] = []
        self._error_count = 0
        self._warnings: list[dict[str, Any]] = []
        self._warning_counts: Counter[str] = Counter()

    @property
    def is_compiled(self) -> bool:
        """Whether the first pass is complete."""
        return not (self._buffers or self._decoded or self._decoded_removals or self._unstored)

    @property
    def is_staged(self) -> bool:
        """Whether both passes are complete."""
        return self.is_compiled and not self._waiting

    def compile_next(self) -> None:
        """Decode a buffer, prepare an entry or store predicates. After `NotQuick`, repeat the step.

        Raises
        ------
        ProtocolError
            A buffer is malformed.
        """
        if self._unstored:
            self._store_predicates()
            return
        if self._decoded_removals:
            self._prepare(Entry(self._decoded_removals.popleft(), None), self._removals)
            return
        if self._buffers and len(self.ahead) < 2:
            try:
                part = _decode_part(self._buffers.popleft())
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                raise ProtocolError("a buffer of `apply` is malformed", seen=str(error)) from None
            self._decoded_removals += part.remove
            self._decoded += part.put
            if part.put:
                self.ahead.append(Ahead([item for _, item in part.put], self._registry.staging.schema))
            return
        digest, item = self._decoded[0]
        body, staging = item.body(), self._registry.staging
        try:
            if not isinstance(item.id, str):
                raise ExpressionError("a subscription in a set needs a text as its id", seen=body.get("id"))
            compiled = staging.compile(body)
            record = record_of(body, self._registry.limits)
            name = qualified(self._tenant, item.id)
            found = staging.findings_of(name, *compiled, record.valid_from, record.valid_until)
            staging.check_queues(qualified(self._tenant, record.owner), record.queue)
            if record.clear_when is not None:
                owner = qualified(self._tenant, record.owner)
                found = [*found, *staging.check_condition(name, record.clear_when, owner, compiled.form)]
            for code, message in found:
                self._warning_counts[code] += 1
                if self._warning_counts[code] <= REPORTED_MAX:
                    self._warnings.append({"id": item.id, "code": code, "message": message})
            self._prepare(Entry(item.id, Rule(digest, item, record, compiled)), self._waiting)
        except PubSubError as error:
            self._refuse(body.get("id"), error)
        self._decoded.popleft()
        self.ahead[0].position += 1
        if self.ahead[0].position == len(self.ahead[0].items):
            self.ahead.popleft()

    def _prepare(self, entry: Entry, steps: deque[Run | Entry]) -> None:
        """Add an entry to the last run or to a new one, or else by itself."""
        last = steps[-1] if steps else None
        run = last if isinstance(last, Run) and len(last.entries) < BATCH_RULES else Run()
        if not self._entries.prepare(entry, run):
            run.prepared.measure()  # or `begin_staging` would measure all short runs in one step
            steps.append(entry)
            return
        self._prepared_effect.add(run.prepared.changes[-1:], run.replaced[-1:])
        if run is not last:
            steps.append(run)

    def begin_staging(self) -> bool:
        """Order the entries after the first pass; return False if their predicates are to be stored first."""
        self._waiting.extendleft(reversed(self._removals))  # first, to make room within limits and quotas
        self._removals.clear()
        if not self._may_store_early:
            return True
        self._may_store_early = False
        needed = [one.prepared.capacity for one in self._waiting if isinstance(one, Run)]
        self._capacity = CatalogueCounts._make(map(sum, zip(NO_COUNTS, *needed, strict=True)))
        if self._capacity.rows + self._capacity.constants < LARGE_ITEMS_MIN:
            return True
        if self._may_be_refused():
            self._rehearsed = self._waiting.copy()
            return True
        self._unstored, self._waiting = self._waiting, deque()
        return False

    def _may_be_refused(self) -> bool:
        """Return whether staging could fail, even if no other change comes from now on."""
        registry, scoped = self._registry, self._scoped
        return (
            self._error_count > 0
            or not all(isinstance(one, Run) for one in self._waiting)  # some entry could not be prepared
            or registry.staging.next_version != self._first_version + 1  # another change may have taken an id
            or scoped.quotas.applies_to(self._tenant)
            or registry.live_count + self._prepared_effect.size > registry.limits.subscriptions_max
            or not self._is_expected(self._prepared_effect)
        )

    def resume_after_rehearsal(self) -> bool:
        """Return to the first pass if a rehearsal has succeeded and is discarded; return whether it has."""
        if self._rehearsed is None or self._error_count:
            return False
        self._unstored, self._rehearsed = self._rehearsed, None
        self._staged_effect = _Effect()
        self._discarded_forms = None
        return True

    def _store_predicates(self) -> None:
        """Store those of the next prepared rules, if the catalogue keeps room to stage the whole set."""
        if isinstance(run := self._unstored[0], Run):
            forms, capacity, first = run.prepared.forms, run.prepared.capacity, run.stored_count
            run.stored_count += 1 + STORED_ITEMS * len(forms) // (len(forms) + capacity.constants)
            given = list(filter(None, forms[first : run.stored_count]))
            with suppress(LimitError, SegmentError):
                needed = CatalogueCounts._make(map(add, self._capacity, capacity))
                if given:  # a run has only rules or only removals
                    forms[first : run.stored_count] = self._registry.store_predicates(given, needed)
            if run.stored_count < len(forms):
                return
        self._waiting.append(self._unstored.popleft())

    def stage_next(self) -> None:
        """Stage a run, or one other entry."""
        try:
            if isinstance(step := self._waiting.popleft(), Run):
                self._stage_run(step)
            else:
                self._stage_one(step)
        finally:
            self._registry.staging.guard = None
        if len(self.changes) - self._logged >= GROUP_CHANGES and self._is_real:
            self._encode(GROUP_CHANGES)

    @property
    def _is_real(self) -> bool:
        return not self._fields.dry_run and self._rehearsed is None

    def _stage_run(self, run: Run) -> None:
        """Stage as much of a run as can be staged in bulk; its other entries follow one by one."""
        staging, quotas = self._registry.staging, self._scoped.quotas
        # Of what `ScopedChanges.admit` checks, the owner has passed already.
        staging.guard = partial(quotas.charge, self._tenant) if quotas.applies_to(self._tenant) else None
        changes = staging.stage_prepared(run.prepared)
        self._add(changes, run.replaced[: len(changes)])
        self._waiting.extendleft(reversed(run.entries[len(changes) :]))

    def _stage_one(self, entry: Entry) -> None:
        self._registry.staging.guard = self._scoped.admit
        try:
            for change, replaced in self._entries.stage(entry):
                self._add([change], [replaced])
        except PubSubError as error:
            self._refuse(entry.name, error)

    def _encode(self, count: int) -> None:
        self._log_rows += encoded_rows(self.changes[self._logged : self._logged + count])
        self._logged += count

    def identified(self, request: str) -> str:
        """Return what identifies it in the change log. Other rules under a used request id are new."""
        return f"{request} {self._fields.name} {set_tag(self._fields.size, self._fields.checksum)}"

    def take_log_rows(self, origin: Origin = NO_ORIGIN) -> list[Row]:
        """Return all staged changes as rows of the change log, which are committed together."""
        self._encode(len(self.changes) - self._logged)
        rows, self._log_rows = self._log_rows, []
        if rows:
            rows[-1] = rows[-1]._replace(request=origin.request)
        return rows

    def _add(self, changes: list[Change], replaced: list[Member]) -> None:
        self.changes += changes
        self._staged_effect.add(changes, replaced)

    def _refuse(self, name: Any, error: PubSubError) -> None:
        self._error_count += 1
        if len(self._errors) < REPORTED_MAX:
            self._errors.append({"id": name if isinstance(name, str) else None, "error": error.to_dict()})

    def may_commit(self) -> bool:
        """Return whether the staged changes are to be committed.

        Raises
        ------
        PreconditionError
            They do not give the set that the client expects.
        """
        if self._error_count:
            return False
        if not self._is_expected(self._staged_effect):
            raise PreconditionError(
                "the set was changed by another request", seen=self._fields.name, remedy="Apply it again."
            )
        return bool(self.changes) and self._is_real

    def _is_expected(self, effect: _Effect) -> bool:
        """Return whether the set is as the client has read it, and becomes what the client expects."""
        fields = self._fields
        before = self._registry.sets.get(qualified(self._tenant, fields.name), Members())
        after = len(before.digests) + effect.size, before.checksum ^ effect.checksum
        is_as_read = fields.if_tag in (None, set_tag(len(before.digests), before.checksum))
        return is_as_read and after == (fields.size, fields.checksum)

    @property
    def is_discarding(self) -> bool:
        """Whether `discard_next` has been called."""
        return self._discarded_forms is not None

    def discard_next(self) -> None:
        """Undo the staging of some changes; none is left when `changes` is empty."""
        staging = self._registry.staging
        if self._discarded_forms is None:
            taken, self._discarded_forms = staging.take(len(self.changes))  # to free them in steps
            staging.leftovers.append(taken)
            staging.forget(self._registry.version)
        last = self.changes[-BATCH_RULES:]
        del self.changes[-BATCH_RULES:], self._discarded_forms[-BATCH_RULES:]
        # No client has seen the new handles, so they are free again.
        staging.next_handle -= sum(change.operation == SUBSCRIBE for change in last)
        self._scoped.quotas.refund(self._tenant, last)

    def pools(self) -> list[object]:
        """Return what may be large and is not needed after the reply."""
        runs = [run for run in self._rehearsed or () if isinstance(run, Run)]  # of a refused set
        return [self.changes, *([run] for run in runs)]

    def report(self) -> dict[str, Any]:
        """Return the fields of the reply."""
        return {"errors": self._errors, "error_count": self._error_count, "warnings": self._warnings}
