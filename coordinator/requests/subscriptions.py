"""Requests that change or read subscriptions and their sets."""

from typing import Annotated, Any

from msgspec import Meta

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import check_label
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers.changed_ids import changes_page
from pubsub_cluster.coordinator.handlers.describe import describe, list_page, rows_page
from pubsub_cluster.coordinator.handlers.search import search
from pubsub_cluster.coordinator.handlers.sets import sets
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import converted
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import (
    LISTED_MAX,
    RETAINED_DEFAULT,
    RETAINED_PER_REPLY_MAX,
    Op,
    query_words,
)
from pubsub_cluster.protocol.sets import ApplyFields

_Cursor = Annotated[int, Meta(ge=0, le=INT64_MAX)]
_PageSize = Annotated[int, Meta(ge=1, le=LISTED_MAX)]


@Declaration(Op.SUBSCRIBE, rules.SUBSCRIBER, Effect.WORK)
class Subscribe(Request[replies.Changed], frozen=True):
    """Adds subscriptions."""

    items: list[Any]
    retained: Annotated[int, Meta(ge=0, le=RETAINED_PER_REPLY_MAX)] = RETAINED_DEFAULT

    def handle(self, call: Call) -> Reply | None:
        handler = call.parts.change_handler
        return handler.submit(call.identity, call.message, call.who, self.items, self.retained)


@Declaration(Op.UPDATE, rules.SUBSCRIBER, Effect.WORK)
class Update(Request[replies.Changed], frozen=True):
    """Changes subscriptions."""

    items: list[Any]

    def handle(self, call: Call) -> Reply | None:
        return call.parts.change_handler.submit(call.identity, call.message, call.who, self.items)


@Declaration(Op.UNSUBSCRIBE, rules.SUBSCRIBER, Effect.WORK)
class Unsubscribe(Request[replies.Changed], frozen=True):
    """Removes subscriptions."""

    ids: list[Any]

    def handle(self, call: Call) -> Reply | None:
        return call.parts.change_handler.submit(call.identity, call.message, call.who, self.ids)


@Declaration(Op.APPLY, rules.SUBSCRIBER._replace(all_owners=True), Effect.WORK)
class Apply(Request[replies.Applied], frozen=True):
    """Changes a set as a whole. The changes are in the buffers."""

    fields: Annotated[ApplyFields, converted(ApplyFields, "fields of `apply`")]

    def handle(self, call: Call) -> Reply | None:
        check_label(self.fields.name, "set")
        return call.parts.change_handler.submit(call.identity, call.message, call.who, self.fields)


@Declaration(Op.SETS, rules.READER._replace(all_owners=True), Effect.REPEATABLE)
class Sets(Request[replies.Result[Any]], frozen=True):
    """Lists the tenant's sets, or the members of one."""

    name: object = None

    def handle(self, call: Call) -> Steps[replies.Result[Any]]:
        return sets(call.parts.registry, self.name, call.who.scope.tenant)


@Declaration(Op.DESCRIBE, rules.READER, Effect.REPEATABLE)
class Describe(Request[replies.Described], frozen=True):
    """Returns subscriptions by id."""

    ids: list[Any]
    expressions: bool = False

    def handle(self, call: Call) -> replies.Described:
        parts = call.parts
        return {"results": describe(parts.registry, parts.store, self.ids, self.expressions, call.who)}


@Declaration(Op.LIST, rules.READER, Effect.REPEATABLE)
class List(Request[replies.Listed], frozen=True):
    """Returns a page of subscriptions."""

    after: _Cursor | None = None
    owner: object = None
    limit: _PageSize | None = None
    expired: bool = False
    described: bool = False

    def handle(self, call: Call) -> replies.Listed:
        parts, scope = call.parts, call.who.narrowed(self.owner)
        by_us = parts.batches.clock.certain_us() if self.expired else None
        return list_page(parts.registry, parts.store, self.after, scope, self.limit, by_us, self.described)


@Declaration(Op.SEARCH, rules.READER, Effect.REPEATABLE)
class Search(Request[replies.Found], frozen=True):
    """Scans the next subscriptions for those that contain every word of `text`."""

    text: object
    after: _Cursor = 0
    limit: _PageSize = LISTED_MAX

    def handle(self, call: Call) -> replies.Found:
        parts, words = call.parts, query_words(self.text)
        return search(parts.registry, parts.store, words, self.after, self.limit, call.who.scope)


@Declaration(Op.CHANGES, rules.READER, Effect.REPEATABLE, needs_figures=False)
class Changes(Request[replies.ChangedIds], frozen=True):
    """Returns a page of the ids that have changed since a cursor."""

    cursor: object = None

    def handle(self, call: Call) -> replies.ChangedIds:
        cursor = self.cursor if isinstance(self.cursor, str) else None
        return changes_page(call.parts.store, call.parts.registry.version, cursor, call.who.scope)


@Declaration(Op.ROWS, rules.READER, Effect.REPEATABLE, needs_figures=False)
class Rows(Request[replies.ListedRows], frozen=True):
    """Returns a page of subscriptions as they are stored, for a reader of the shared catalogue."""

    after: _Cursor = 0
    limit: _PageSize = LISTED_MAX

    def handle(self, call: Call) -> Reply:
        parts = call.parts
        page, changes = rows_page(parts.registry, parts.store, self.after, call.who.scope, self.limit)
        return Reply(page, [changes])
