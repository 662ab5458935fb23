"""Requests that publish events, keep a publisher's place in its source, or show recent events."""

from typing import Annotated

import msgspec

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.queues.store.bookmarks import BOOKMARK_LENGTH_MAX, BOOKMARKS_MAX, digest_of
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import (
    Inline,
    converted,
    integer,
    or_null,
)
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import Op, PublishHeader, query_words


def _time(name: str) -> object:
    return integer(0, INT64_MAX, f"`{name}` must be 0 or a time from a previous reply", INT64_MAX)


@Declaration(Op.PUBLISH, rules.PUBLISHER, Effect.WORK)
class Publish(Request[replies.Published], frozen=True):
    """Matches a batch.

    For speed, the front end decodes `PublishHeader` itself, and the router passes that straight to
    `PublishHandler`. Only a header that could not be decoded arrives here.
    """

    header: Annotated[PublishHeader, Inline(lambda _: None)]

    def handle(self, call: Call) -> None:
        raise ProtocolError("the header of a publish request cannot be read")


class _Exchange(msgspec.Struct, frozen=True):
    values: Annotated[
        dict[str, Annotated[str, msgspec.Meta(max_length=BOOKMARK_LENGTH_MAX)] | None],
        msgspec.Meta(max_length=BOOKMARKS_MAX),
    ]
    epoch: str = ""


@Declaration(Op.BOOKMARKS, rules.PUBLISHER, Effect.REPEATABLE, needs_figures=False)
class Bookmarks(Request[replies.KeptBookmarks], frozen=True):
    """Returns bookmarks and stores new values, unless the sender has yet to learn of a recovery."""

    exchange: Annotated[_Exchange, converted(_Exchange, "bookmarks")]

    def handle(self, call: Call) -> Steps[replies.KeptBookmarks]:
        outbox, tenant, values = call.parts.outbox_store, call.who.scope.tenant, self.exchange.values
        cluster = digest_of(f"{call.parts.store.first_lineage} {tenant}")  # no account may know a lineage
        if (epoch := digest_of(f"{cluster} {outbox.first_sequence}")) != self.exchange.epoch:
            values = dict.fromkeys(values)
        found = yield from outbox.exchange_bookmarks(tenant, values)
        return {"cluster": cluster, "epoch": epoch, "values": found}


@Declaration(Op.SAMPLE, rules.READER, Effect.REPEATABLE)
class Sample(Request[replies.CurrentSchema], frozen=True):
    """Returns the tenant's recent events in a buffer, for previews."""

    def handle(self, call: Call) -> Reply:
        recent = call.parts.ledger.recent[call.who.scope.tenant]
        return Reply(replies.CurrentSchema(schema=call.parts.registry.schema.to_json()), [recent.encoded()])


@Declaration(Op.HISTORY, rules.OPERATOR, Effect.REPEATABLE)
class History(Request[replies.Timeline], frozen=True):
    """Returns throughput and latency per second."""

    since: Annotated[int, _time("since")] = 0

    def handle(self, call: Call) -> replies.Timeline:
        return call.parts.activity.history(call.who.scope.tenant, self.since)


@Declaration(Op.TAIL, rules.OPERATOR, Effect.REPEATABLE)
class Tail(Request[replies.LatestEvents], frozen=True):
    """Returns a sample of the latest events that pass a filter."""

    after: Annotated[int, _time("after")] = 0
    text: Annotated[list[str] | None, or_null(query_words)] = None
    id: object = None
    owner: object = None

    def handle(self, call: Call) -> replies.LatestEvents:
        parts, tenant, words = call.parts, call.who.scope.tenant, tuple(self.text or ())
        return parts.activity.tail(parts.registry, tenant, self.after, words, self.id, self.owner)
