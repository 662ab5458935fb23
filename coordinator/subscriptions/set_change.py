"""One `apply` request: all the changes that make a named set equal to its definition, or none.

It runs in two passes, both in short steps. The first compiles, lints and validates, beside other requests.
The second stages the changes, and needs the registry to itself, because one refusal discards everything
staged. Other clients' changes wait for the second pass, so as much as possible is done in the first.

With many new rules, most of that wait would go into storing their predicates. Such a request is first staged
as a rehearsal and discarded. If nothing was refused, its predicates are stored beside other requests, and it
is staged again. Without the rehearsal, a refused set would leave its predicates in the catalogue.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from functools import partial
from itertools import islice, takewhile
from operator import add, attrgetter
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import (
    DuplicateIdError,
    ExpressionError,
    LimitError,
    PreconditionError,
    ProtocolError,
    PubSubError,
    SegmentError,
)
from pubsub_cluster.base.tenants import qualified, unqualified
from pubsub_cluster.coordinator.access.scoped_changes import ScopedChanges
from pubsub_cluster.coordinator.storage.change_log import encoded_rows
from pubsub_cluster.coordinator.storage.change_log_format import Row
from pubsub_cluster.language.subscription import DEFAULT_OWNER, Form, window_given
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Buffer
from pubsub_cluster.protocol.sets import REPORTED_MAX, ApplyFields, ApplyPart, set_tag
from pubsub_cluster.registry.staging import Compiled, LiveSubscription, Prepared
from pubsub_cluster.shm.catalogue import NO_COUNTS, CatalogueCounts
from pubsub_cluster.shm.files.change_groups import GROUP_CHANGES, SUBSCRIBE, Change
from pubsub_cluster.shm.files.details import Members

BATCH_RULES = 256
"""New rules that are staged, or changes that are discarded, in one step."""

REHEARSED_RULES_MIN = 4_096
STORED_ITEMS = 256
"""Predicates and constants that are stored in one step."""

_prepared_of = attrgetter("prepared")
_CLEARED = {"valid_from": None, "valid_until": None, "metadata": None, "enabled": True}
_decode_part = msgspec.json.Decoder(ApplyPart).decode


class _Rule(NamedTuple):
    digest: int
    body: dict[str, Any]
    compiled: Compiled
    prepared: Prepared | None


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
    """

    def __init__(self, scoped: ScopedChanges, fields: ApplyFields, buffers: Sequence[Buffer]) -> None:
        self._scoped, self._fields = scoped, fields
        self._registry, self._tenant = scoped.registry, scoped.who.scope.tenant
        self.size_bytes = sum(map(len, buffers))
        self.changes: list[Change] = []
        self._buffers = deque(buffers)
        self._decoded: deque[tuple[int, ChangeItem]] = deque()
        self._removals: deque[str] = deque()
        self._compiled: deque[_Rule] = deque()
        self._capacity = NO_COUNTS  # that the prepared rules need
        self._rehearsed: tuple[deque[str], deque[_Rule]] | None = None  # to stage again after the rehearsal
        self._unstored: deque[_Rule] = deque()
        self._may_rehearse = not fields.dry_run
        self._unbatched = 0  # leading rules that are staged one by one, since their batch was not taken
        self._log_rows: list[Row] = []
        self._logged = 0  # changes in these rows
        self._discarded_forms: list[Form | None] | None = None
        self._size_change = self._checksum_change = 0
        self._errors: list[dict[str, Any]] = []
        self._error_count = 0
        self._warnings: list[dict[str, Any]] = []
        self._warning_counts: Counter[str] = Counter()

    @property
    def is_compiled(self) -> bool:
        """Whether the first pass is complete."""
        return not self._buffers and not self._decoded and not self._unstored

    @property
    def is_staged(self) -> bool:
        """Whether both passes are complete."""
        return self.is_compiled and not self._removals and not self._compiled

    def compile_next(self) -> None:
        """Decode a buffer, compile an expression or store predicates. After `NotQuick`, repeat the step.

        Raises
        ------
        ProtocolError
            A buffer is malformed.
        """
        if self._unstored:
            self._store_predicates()
            return
        if not self._decoded:
            try:
                part = _decode_part(self._buffers.popleft())
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                raise ProtocolError("a buffer of `apply` is malformed", seen=str(error)) from None
            self._removals += part.remove
            self._decoded += part.put
            return
        digest, item = self._decoded[0]
        body = item.body()
        try:
            if not isinstance(item.id, str):
                raise ExpressionError("a subscription in a set needs a text as its id", seen=body.get("id"))
            compiled = self._registry.staging.compile(body)
            window = window_given(body.get("valid_from"), body.get("valid_until"))
            for code, message in self._registry.linter.check(*compiled, *window):
                self._warning_counts[code] += 1
                if self._warning_counts[code] <= REPORTED_MAX:
                    self._warnings.append({"id": item.id, "code": code, "message": message})
            self._compiled.append(_Rule(digest, body, compiled, self._prepared(digest, body, compiled)))
        except PubSubError as error:
            self._refuse(body.get("id"), error)
        self._decoded.popleft()

    def _prepared(self, digest: int, body: dict[str, Any], compiled: Compiled) -> Prepared | None:
        """Return a rule that is ready for bulk staging; None if its id exists or `_put` may refuse it."""
        try:
            names = {
                "id": qualified(self._tenant, body["id"]),
                "owner": qualified(self._tenant, body.get("owner", DEFAULT_OWNER)),
            }
            prepared = self._registry.staging.prepare(body | names, compiled, (self._fields.name, digest))
            self._scoped.who.check_owner(prepared.change.owner)
        except PubSubError:
            return None
        self._capacity = CatalogueCounts._make(map(add, self._capacity, prepared.capacity))
        return prepared

    def begin_staging(self) -> None:
        """Decide whether the second pass is a rehearsal."""
        new_count, count = self._capacity.rows, len(self._compiled) + len(self._removals)
        # Updates and removals are slow to stage, so doing it twice pays only where most rules are new.
        if self._may_rehearse and new_count >= max(REHEARSED_RULES_MIN, count / 2):
            self._rehearsed = self._removals.copy(), self._compiled.copy()
        self._may_rehearse = False

    def resume_after_rehearsal(self) -> bool:
        """Return to the first pass if a rehearsal has succeeded and is discarded; return whether it has."""
        if self._rehearsed is None or self._error_count:
            return False
        (self._removals, self._unstored), self._rehearsed = self._rehearsed, None
        self._size_change = self._checksum_change = self._unbatched = 0
        self._discarded_forms = None
        return True

    def _store_predicates(self) -> None:
        """Store those of the next new rules, as long as the catalogue keeps room to stage the whole set."""
        rules: list[_Rule] = []
        item_count = 0
        while self._unstored and item_count < STORED_ITEMS:
            rules.append(rule := self._unstored.popleft())
            item_count += 1 + (rule.prepared.capacity.constants if rule.prepared else 0)
        new = list(filter(None, map(_prepared_of, rules)))
        needed = CatalogueCounts._make(
            map(sum, zip(self._capacity, *[one.capacity for one in new], strict=True))
        )
        try:
            forms = iter(self._registry.store_predicates([one.form for one in new], needed))
        except (LimitError, SegmentError):
            self._compiled += rules
            return
        for digest, body, compiled, prepared in rules:
            stored = prepared and Prepared(prepared.change, next(forms), prepared.capacity)
            self._compiled.append(_Rule(digest, body, compiled, stored))

    def stage_next(self) -> None:
        """Stage one id or a batch of new ones. Removals come first, to make room within limits and quotas."""
        staging = self._registry.staging
        staging.guard, name = self._scoped.admit, None
        try:
            if self._removals:
                self._remove(name := self._removals.popleft())
            elif self._unbatched or not self._stage_batch():
                self._unbatched = max(0, self._unbatched - 1)
                digest, body, compiled, _ = self._compiled.popleft()
                staging.guard, name = self._scoped.admit, body["id"]
                self._put(digest, body, compiled)
        except PubSubError as error:
            self._refuse(name, error)
        finally:
            staging.guard = None
        if len(self.changes) - self._logged >= GROUP_CHANGES and self._is_real:
            self._encode(GROUP_CHANGES)

    @property
    def _is_real(self) -> bool:
        return not self._fields.dry_run and self._rehearsed is None

    def _stage_batch(self) -> bool:
        """Stage the next rules as far as they are prepared; return whether any was staged."""
        batch = list(filter(None, takewhile(bool, map(_prepared_of, islice(self._compiled, BATCH_RULES)))))
        staging, quotas = self._registry.staging, self._scoped.quotas
        # Of what `ScopedChanges.admit` checks, the owner has passed already.
        staging.guard = partial(quotas.charge, self._tenant) if quotas.applies_to(self._tenant) else None
        changes = staging.subscribe_prepared(batch) if batch else []
        self._unbatched = len(batch) - len(changes)
        self.changes += changes
        self._size_change += len(changes)
        for _ in changes:
            self._checksum_change ^= self._compiled.popleft().digest
        return bool(changes)

    def _encode(self, count: int) -> None:
        self._log_rows += encoded_rows(self.changes[self._logged : self._logged + count])
        self._logged += count

    def take_log_rows(self) -> list[Row]:
        """Return all staged changes as rows of the change log."""
        self._encode(len(self.changes) - self._logged)
        rows, self._log_rows = self._log_rows, []
        return rows

    def _remove(self, name: str) -> None:
        stored = qualified(self._tenant, name)
        live = self._registry.staging.find(stored)
        if live is not None and live.member is not None and live.member[0] == self._fields.name:
            self._add(self._registry.staging.unsubscribe(stored)[0], live)

    def _put(self, digest: int, body: dict[str, Any], compiled: Compiled) -> None:
        staging, name, member = self._registry.staging, body["id"], (self._fields.name, digest)
        stored, owner = (
            qualified(self._tenant, name),
            qualified(self._tenant, body.get("owner", DEFAULT_OWNER)),
        )
        live = staging.find(stored)
        if live is not None:
            if live.member == member:  # the request was repeated after a restart
                return
            self._check_claim(live, "owner" in body or owner == live.owner)
            if owner != live.owner:  # an update cannot change it
                self._add(staging.unsubscribe(stored)[0], live)
                live = None
        if live is None:
            change, _ = staging.subscribe(body | {"id": stored, "owner": owner}, compiled, member)
        else:
            fields = {field: body.get(field, cleared) for field, cleared in _CLEARED.items()}
            change, _ = staging.update({"id": stored, "expr": body["expr"], **fields}, compiled, member)
        self._add(change, live)

    def _check_claim(self, live: LiveSubscription, is_owner_intended: bool) -> None:
        """Raise `DuplicateIdError` unless the set may replace this subscription."""
        if live.member is not None:
            if live.member[0] != self._fields.name:
                remedy = "Choose another id, or remove it from that set first."
                raise DuplicateIdError("this id belongs to another set", seen=live.member[0], remedy=remedy)
        elif not self._fields.adopt:
            remedy = "Choose another id, or take the subscription over with `adopt` (--adopt)."
            raise DuplicateIdError("a subscription outside the set has this id", remedy=remedy)
        elif not is_owner_intended:
            raise DuplicateIdError(
                "the subscription to adopt has an owner, and the rule names none",
                seen=unqualified(live.owner),
                remedy="Give the rule an owner.",
            )

    def _add(self, change: Change, before: LiveSubscription | None) -> None:
        self.changes.append(change)
        for member, step in ((before and before.member, -1), (change.member, 1)):
            if member:
                self._size_change += step
                self._checksum_change ^= member[1]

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
        fields = self._fields
        before = self._registry.sets.get(qualified(self._tenant, fields.name), Members())
        after = len(before.digests) + self._size_change, before.checksum ^ self._checksum_change
        is_as_read = fields.if_tag in (None, set_tag(len(before.digests), before.checksum))
        if after != (fields.size, fields.checksum) or not is_as_read:
            raise PreconditionError(
                "the set was changed by another request", seen=fields.name, remedy="Apply it again."
            )
        return bool(self.changes) and self._is_real

    @property
    def is_discarding(self) -> bool:
        """Whether `discard_next` has been called."""
        return self._discarded_forms is not None

    def discard_next(self) -> None:
        """Undo the staging of some changes; none is left when `changes` is empty."""
        staging = self._registry.staging
        if self._discarded_forms is None:
            self._discarded_forms = staging.take(len(self.changes))[1]  # to free them in steps
            staging.forget(self._registry.version)
        last = self.changes[-BATCH_RULES:]
        del self.changes[-BATCH_RULES:], self._discarded_forms[-BATCH_RULES:]
        # No client has seen the new handles, so they are free again.
        staging.next_handle -= sum(change.operation == SUBSCRIBE for change in last)
        self._scoped.quotas.refund(self._tenant, last)

    def report(self) -> dict[str, Any]:
        """Return the fields of the reply."""
        return {"errors": self._errors, "error_count": self._error_count, "warnings": self._warnings}
