"""Requests that publish events, keep a publisher's place in its source, or show recent events."""

from typing import Annotated, NoReturn

import msgspec
from msgspec import Meta

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.coordinator.access import rules
from pubsub_cluster.coordinator.queues.store.bookmarks import BOOKMARK_LENGTH_MAX, BOOKMARKS_MAX, digest_of
from pubsub_cluster.coordinator.requests.declaration import Call, Declaration, Effect, Request
from pubsub_cluster.coordinator.requests.fields import Inline, converted
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol import replies
from pubsub_cluster.protocol.messages import Op, PublishHeader, query_words

_Time = Annotated[int, Meta(ge=0, le=INT64_MAX)]


def _unreadable(_header: object) -> NoReturn:
    raise ProtocolError("the header of a publish request cannot be read")


@Declaration(Op.PUBLISH, rules.PUBLISHER, Effect.WORK)
class Publish(Request[replies.Published], frozen=True):
    """Matches a batch.

    For speed, the front end decodes `PublishHeader` itself, and the router passes that straight to
    `PublishHandler`. Only a header that could not be decoded arrives here.
    """

    header: Annotated[PublishHeader, Inline(_unreadable)]

    def handle(self, call: Call) -> None:
        _unreadable(self.header)


class _Exchange(msgspec.Struct, frozen=True):
    values: Annotated[
        dict[str, Annotated[str, Meta(max_length=BOOKMARK_LENGTH_MAX)] | None],
        Meta(max_length=BOOKMARKS_MAX),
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

    since: _Time = 0

    def handle(self, call: Call) -> replies.Timeline:
        return call.parts.activity.history(call.who.scope.tenant, self.since)


@Declaration(Op.TAIL, rules.OPERATOR, Effect.REPEATABLE)
class Tail(Request[replies.LatestEvents], frozen=True):
    """Returns a sample of the latest events that pass a filter."""

    after: _Time = 0
    text: object = None
    id: object = None
    owner: object = None

    def handle(self, call: Call) -> replies.LatestEvents:
        parts, tenant = call.parts, call.who.scope.tenant
        words = () if self.text is None else tuple(query_words(self.text))
        return parts.activity.tail(parts.registry, tenant, self.after, words, self.id, self.owner)
