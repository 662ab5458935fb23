"""Turns each rule or removal of an `apply` request into a catalogue change.

An entry is *prepared* beside other requests, so that it can later be staged in bulk. An entry that could not
be prepared, or whose subscription has changed since, is staged by itself, and only that can refuse it.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, TypeAlias

import msgspec

from pubsub_cluster.base.errors import DuplicateIdError, PubSubError
from pubsub_cluster.base.tenants import qualified, unqualified
from pubsub_cluster.coordinator.access.scoped_changes import ScopedChanges
from pubsub_cluster.language.record import DEFAULTS, SubscriptionRecord
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.sets import ApplyFields
from pubsub_cluster.registry.prepared import Prepared
from pubsub_cluster.registry.row_table import LiveSubscription
from pubsub_cluster.registry.staging import Compiled
from pubsub_cluster.storage.change_groups import Change

Member: TypeAlias = tuple[str, int] | None


class Rule(msgspec.Struct, gc=False):
    """A rule as the request gives it, its validated fields, and its compiled expression."""

    digest: int
    item: ChangeItem
    record: SubscriptionRecord
    compiled: Compiled


class Entry(msgspec.Struct, gc=False):
    """What a request wants for one id: a rule, or with None its removal from the set."""

    name: str
    rule: Rule | None


@dataclass(slots=True)
class Run:
    """Consecutive entries that are all prepared, each as one change.

    Attributes
    ----------
    entries : list of Entry
    prepared : Prepared
    replaced : list
        For each change, the set and digest of the subscription that it replaces or removes, or None.
    stored_count : int
        The leading forms whose predicates are in the catalogue.
    """

    entries: list[Entry] = field(default_factory=list)
    prepared: Prepared = field(default_factory=Prepared)
    replaced: list[Member] = field(default_factory=list)
    stored_count: int = 0


class SetEntries:
    """Prepares and stages the entries of one request."""

    def __init__(self, scoped: ScopedChanges, fields: ApplyFields) -> None:
        self._who, self._staging, self._fields = scoped.who, scoped.registry.staging, fields
        self._tenant = scoped.who.scope.tenant

    def prepare(self, entry: Entry, run: Run) -> bool:
        """Add an entry to a run if it makes exactly one valid change of the catalogue as it is now."""
        staging, rule = self._staging, entry.rule
        try:
            stored = qualified(self._tenant, entry.name)
            live = staging.find(stored)
            if self._is_done(rule, live):
                return False
            if rule is None:
                change, form = staging.removal(stored), None
            elif live is None:
                change, form = self._first_change(stored, rule), rule.compiled.form
            elif self._keeps_owner(rule, live):
                change, form = staging.changed_subscription(*self._update(stored, rule))
            else:
                return False
            self._who.check_owner(change.owner)
            staging.prepare(change, form, run.prepared)
        except PubSubError:
            return False
        run.entries.append(entry)
        run.replaced.append(live and live.member)
        return True

    def stage(self, entry: Entry) -> Iterator[tuple[Change, Member]]:
        """Stage one entry; yield each change with the member that it replaces. Raises `PubSubError`."""
        staging, rule, stored = self._staging, entry.rule, qualified(self._tenant, entry.name)
        live = staging.find(stored)
        if self._is_done(rule, live):
            return
        if live is not None:
            if rule is not None and self._keeps_owner(rule, live):
                yield staging.update(*self._update(stored, rule))[0], live.member
                return
            yield staging.unsubscribe(stored)[0], live.member  # an update cannot change the owner
        if rule is not None:
            yield staging.subscribe(*self._new(stored, rule))[0], None

    def _is_done(self, rule: Rule | None, live: LiveSubscription | None) -> bool:
        """Return whether nothing is left to change, as when a request is repeated after a restart."""
        member = live and live.member
        if rule is None:
            return member is None or member[0] != self._fields.name
        return member == (self._fields.name, rule.digest)

    def _owner(self, rule: Rule) -> str:
        return qualified(self._tenant, rule.record.owner)

    def _first_change(self, stored: str, rule: Rule) -> Change:
        record = msgspec.structs.replace(rule.record, owner=self._owner(rule))
        member = self._fields.name, rule.digest
        return self._staging.first_change(stored, record, rule.compiled.expression, member)

    def _new(self, stored: str, rule: Rule) -> tuple[dict[str, Any], Compiled, Member]:
        item = rule.item.body() | {"id": stored, "owner": self._owner(rule)}
        return item, rule.compiled, (self._fields.name, rule.digest)

    def _update(self, stored: str, rule: Rule) -> tuple[dict[str, Any], Compiled, Member]:
        body = rule.item.body()
        item = {field: body.get(field, cleared) for field, cleared in DEFAULTS.items()}
        return (
            item | {"id": stored, "expr": body["expr"]},
            rule.compiled,
            (self._fields.name, rule.digest),
        )

    def _keeps_owner(self, rule: Rule, live: LiveSubscription) -> bool:
        """Return whether a rule has the owner of what it replaces.

        Raises
        ------
        DuplicateIdError
            The set may not replace this subscription.
        """
        is_same_owner = self._owner(rule) == live.owner
        if live.member is not None:
            if live.member[0] != self._fields.name:
                remedy = "Choose another id, or remove it from that set first."
                raise DuplicateIdError("this id belongs to another set", seen=live.member[0], remedy=remedy)
        elif not self._fields.adopt:
            remedy = "Choose another id, or take the subscription over with `adopt` (--adopt)."
            raise DuplicateIdError("a subscription outside the set has this id", remedy=remedy)
        if not is_same_owner and rule.item.owner is msgspec.UNSET:
            raise DuplicateIdError(
                "the subscription has an owner, and the rule names none",
                seen=unqualified(live.owner),
                remedy="Name its owner, in the rule or with `owner` (--owner or --owner-from-id).",
            )
        return is_same_owner
