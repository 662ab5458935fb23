"""Requests that change or read subscriptions and their sets."""

from typing import Annotated, Any

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import check_label
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.handlers.changed_ids import changes_page
from pubsub_cluster.coordinator.handlers.describe import describe, list_page, rows_page
from pubsub_cluster.coordinator.handlers.search import search
from pubsub_cluster.coordinator.handlers.sets import sets
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import (
    a_list,
    boolean,
    converted,
    in_range,
    integer,
    is_true,
    or_null,
)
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

_Items = Annotated[list[Any], a_list("the items of a change request must be a JSON list")]
_retained = integer(
    0,
    RETAINED_PER_REPLY_MAX,
    "`retained` must be the maximum number of retained events to return per subscription",
    f"0 to {RETAINED_PER_REPLY_MAX}",
)
_cursor = integer(0, INT64_MAX, "`after` must be the `next` value of a previous page", INT64_MAX)
_page_size = in_range("limit", 1, LISTED_MAX)


@Declaration(Op.SUBSCRIBE, rules.SUBSCRIBER, Effect.WORK)
class Subscribe(Request[replies.Changed], frozen=True):
    """Adds subscriptions."""

    items: _Items
    retained: Annotated[int, _retained] = RETAINED_DEFAULT

    def handle(self, call: Call) -> Reply | None:
        handler = call.parts.change_handler
        return handler.submit(call.identity, call.message, call.who, self.items, self.retained)


@Declaration(Op.UPDATE, rules.SUBSCRIBER, Effect.WORK)
class Update(Request[replies.Changed], frozen=True):
    """Changes subscriptions."""

    items: _Items

    def handle(self, call: Call) -> Reply | None:
        return call.parts.change_handler.submit(call.identity, call.message, call.who, self.items)


@Declaration(Op.UNSUBSCRIBE, rules.SUBSCRIBER, Effect.WORK)
class Unsubscribe(Request[replies.Changed], frozen=True):
    """Removes subscriptions."""

    ids: _Items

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

    ids: Annotated[list[Any], a_list("`ids` must be a list of strings")]
    expressions: Annotated[bool, is_true] = False

    def handle(self, call: Call) -> replies.Described:
        parts = call.parts
        return {"results": describe(parts.registry, parts.store, self.ids, self.expressions, call.who)}


@Declaration(Op.LIST, rules.READER, Effect.REPEATABLE)
class List(Request[replies.Listed], frozen=True):
    """Returns a page of subscriptions."""

    after: Annotated[int | None, or_null(_cursor)] = None
    owner: object = None
    limit: Annotated[int | None, or_null(_page_size)] = None
    expired: Annotated[bool, boolean("expired")] = False
    described: Annotated[bool, boolean("described")] = False

    def handle(self, call: Call) -> replies.Listed:
        parts, scope = call.parts, call.who.narrowed(self.owner)
        by_us = parts.batches.clock.certain_us() if self.expired else None
        return list_page(parts.registry, parts.store, self.after, scope, self.limit, by_us, self.described)


@Declaration(Op.SEARCH, rules.READER, Effect.REPEATABLE)
class Search(Request[replies.Found], frozen=True):
    """Scans the next subscriptions for those that contain every word of `text`."""

    text: Annotated[list[str], query_words]
    after: Annotated[int, in_range("after", 0, INT64_MAX)] = 0
    limit: Annotated[int, _page_size] = LISTED_MAX

    def handle(self, call: Call) -> replies.Found:
        parts = call.parts
        return search(parts.registry, parts.store, self.text, self.after, self.limit, call.who.scope)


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

    after: Annotated[int, _cursor] = 0
    limit: Annotated[int, _page_size] = LISTED_MAX

    def handle(self, call: Call) -> Reply:
        parts = call.parts
        page, changes = rows_page(parts.registry, parts.store, self.after, call.who.scope, self.limit)
        return Reply(page, [changes])
