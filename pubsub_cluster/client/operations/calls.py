"""The client's calls, as coroutines that `AsyncClient` exposes and `Client` wraps.

Each call waits at most `timeout_s`, retries across lost connections and coordinator restarts, and raises the
errors of `base.errors`. A resent request keeps its ids so that the cluster can deduplicate it.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from datetime import datetime
from functools import partial
from itertools import islice
from numbers import Integral
from typing import TYPE_CHECKING, Any, Literal

from pubsub_cluster.base.errors import CallerError, EventError, PubSubError, UnknownQueueError
from pubsub_cluster.base.flags import flag
from pubsub_cluster.base.limits import for_stored_rules
from pubsub_cluster.calls.changes import (
    ITEMS_PER_REQUEST,
    KEEP,
    Keep,
    Listed,
    Subscription,
    Validity,
    whole_items,
)
from pubsub_cluster.calls.encoding import (
    Batch,
    Publication,
    answer_of,
    bounded_payload,
    coalesced_publication,
    publication_of,
)
from pubsub_cluster.calls.matches import Matches, matches_from_reply
from pubsub_cluster.calls.plans import joining
from pubsub_cluster.calls.reporting import (
    RefusedItems,
    add_earlier_events,
    add_earlier_items,
    error_of_events,
    report_refused,
    report_refused_items,
)
from pubsub_cluster.calls.splitting import ATOMIC_TYPES, is_splittable, joined_matches, split_batch
from pubsub_cluster.calls.timestamp_units import UnitCheck
from pubsub_cluster.client import at_exit
from pubsub_cluster.client.catalogue import CatalogueCalls
from pubsub_cluster.client.coalescing import PARTS_IN_FLIGHT, BatchPublisher, publish_list
from pubsub_cluster.client.operations.accounts import AccountCalls
from pubsub_cluster.client.operations.admin import AdminCalls
from pubsub_cluster.client.operations.inspection import InspectionCalls
from pubsub_cluster.client.operations.schema import SchemaCalls
from pubsub_cluster.client.operations.sets import SetCalls
from pubsub_cluster.client.pending import BasePending
from pubsub_cluster.client.replacing import create_or_replace
from pubsub_cluster.client.sending import OnSendError, SendBuffer, document_of, payload_of_documents
from pubsub_cluster.client.session import Session, ask_in_order
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.client.transport.send_order import Place
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.record import Name, name_text, state_of
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.timestamps import at_us, validity_us
from pubsub_cluster.protocol.batch.previous import documents_with_previous
from pubsub_cluster.protocol.messages import RETAINED_DEFAULT, Message, Op
from pubsub_cluster.protocol.paths import client_endpoint, default_data_dir

if TYPE_CHECKING:
    from pubsub_cluster.calls.explanation import Explanation

PENDING_MAX = 512
"""Maximum `publish_soon` requests in flight; more would overflow the socket queues."""

type AnswerName = Literal["handles", "counts", "none"]
_PUBLISH = Op.PUBLISH  # looking up a member of an enumeration is slow


class Calls(AccountCalls, AdminCalls, InspectionCalls, SchemaCalls, SetCalls):
    """The calls shared by `Client` and `AsyncClient`."""

    def __init__(
        self, session: Session, publisher: str | None, on_send_error: OnSendError | None = None
    ) -> None:
        self._session = session
        self._publisher = publisher
        self._on_send_error = on_send_error
        self._catalogue = CatalogueCalls(session)
        self._units: UnitCheck | None = None
        self._limits = (0, 0)  # bytes and events per batch
        self._limits_hello: dict[str, Any] = {}  # the reply that they are from
        self._batch_count = 0
        self._unopened: str | None = None

    @property
    def publisher(self) -> str:
        """The publisher name of this client's batches."""
        return self._session.client_id if self._publisher is None else self._publisher

    @publisher.setter
    def publisher(self, name: str) -> None:
        self._publisher = name

    # -- the catalogue -----------------------------------------------------------------------------

    async def subscribe(
        self,
        expression: Any,
        *,
        dialect: str | None = None,
        id: Name | None = None,
        owner: Name | None = None,
        valid_from: Validity | None = None,
        valid_until: Validity | None = None,
        metadata: Mapping[str, Any] | None = None,
        enabled: bool = True,
        clear_when: Any = None,
        queue: str | Sequence[str] | None = None,
        retained: int = RETAINED_DEFAULT,
        replace: bool = False,
        set: str | None = None,
    ) -> Subscription:
        """Create a subscription. On return it is durable and applies to every later batch.

        Parameters
        ----------
        expression : str, dict, Expression or Condition
            ``'price > 10'``, ``{"attr": "price", "op": ">", "value": 10}`` or ``attr("price") > 10``.
        dialect : str, optional
            ``eventbridge``, ``sns``, ``sql``, ``servicebus`` or ``search``: the language of `expression`
            and `clear_when`.
        id : str, optional
            A unique id; generated by default.
        owner : str, optional
            The name to notify; see `listen`.
        valid_from, valid_until : datetime, date, str or int, optional
            Validity window [from, until). A time needs a zone; an int counts microseconds since the epoch.
        metadata : mapping, optional
            A JSON object returned by `describe_many`. It does not affect matching.
        enabled : bool
            False creates it paused: it matches nothing until `update` enables it.
        clear_when : str, dict, Expression or Condition, optional
            For keyed queues: a key that has matched stays matching until one of its events satisfies this
            condition and does not match `expression`. The condition has no effect on which events match.
        queue : str or sequence of str, optional
            The only queues that take its matches. Each must exist and accept the owner. By default, all
            queues that accept the owner take them.
        retained : int
            Maximum retained events to return in `Subscription.retained`; 0 skips the search.
        replace : bool
            Needs an `id`. If that exists, replace its subscription, which keeps its handle and owner. Omitted
            fields return to their defaults. Naming another owner is a `DuplicateIdError`.
        set : str, optional
            Put the subscription into this named set. A later `apply` of the set removes the subscription
            unless its rules include it.

        Raises
        ------
        ExpressionError, DomainError, DuplicateIdError, WindowError, LimitError
            The subscription is refused; nothing has changed.
        """
        optional = {
            "id": id,
            "owner": owner,
            "valid_from": valid_from,
            "valid_until": valid_until,
            "metadata": metadata,
            "clear_when": None if clear_when is None else in_dialect(clear_when, dialect),
            "queue": queue,
        }
        item = {
            "expr": in_dialect(expression, dialect),
            **{k: v for k, v in optional.items() if v is not None},
        }
        if enabled is not True:
            item["enabled"] = enabled
        return _raised(
            (await _collected(self._subscribe([item], retained, flag("replace", replace), set), None))[0]
        )

    async def subscribe_many(
        self,
        items: Iterable[Any],
        on_progress: Callable[[int], None] | None = None,
        *,
        retained: int = RETAINED_DEFAULT,
        replace: bool = False,
        set: str | None = None,
        strict: bool = True,
    ) -> list[Subscription | PubSubError]:
        """Create many subscriptions with pipelined requests. A rejected item does not affect the others.

        Parameters
        ----------
        items : iterable
            Each is an expression as for `subscribe`, or a mapping with ``expr`` and optionally ``id``,
            ``owner``, ``valid_from``, ``valid_until``, ``metadata``, ``enabled``, ``clear_when``,
            ``queue`` and ``dialect``. They are read lazily, a few thousand at a time.
        on_progress : callable, optional
            Called with the number of items completed, about once per 2,000.
        retained : int
            As for `subscribe`. Use 0 for a large load if many events are retained: each request searches for
            at most four seconds, and its remaining subscriptions are created with `Retained.error` set.
        replace : bool
            As for `subscribe`. Of several items with one id, the last valid one remains.
        set : str, optional
            As for `subscribe`, for the items that have no ``set`` of their own.
        strict : bool
            If any item is refused, raise the first one's error after the others have taken effect; its
            ``results`` has the whole list. With False, return that list.

        Returns
        -------
        list of Subscription or PubSubError
            In the order of the items.
        """
        replace, strict = flag("replace", replace), flag("strict", strict)
        found = self._subscribe(whole_items(items), retained, replace, set)
        return report_refused_items(await _collected(found, on_progress), strict)

    def _subscribe(
        self, items: Iterable[Mapping[str, Any]], retained: int, replace: bool, set: str | None
    ) -> AsyncGenerator[list[Subscription | PubSubError]]:
        items = (joining(one, set) for one in items)
        return self._replace(items, retained) if replace else self._catalogue.subscribe(items, retained)

    async def _replace(
        self, items: Iterable[Mapping[str, Any]], retained: int
    ) -> AsyncGenerator[list[Subscription | PubSubError]]:
        coming = iter(items)
        while part := list(islice(coming, ITEMS_PER_REQUEST)):
            yield [result for result, _ in await create_or_replace(self._catalogue, part, retained)]

    async def subscribe_stream(
        self, items: Iterable[Any], *, retained: int = RETAINED_DEFAULT, strict: bool = True
    ) -> AsyncGenerator[Subscription | PubSubError]:
        """Like `subscribe_many`, but yield the results, for inputs that do not fit in memory.

        Items are read a few thousand ahead of the results. A refused item yields its error. With `strict`,
        the first such error is also raised at the end, with empty ``results``.
        """
        refused, strict = RefusedItems(), flag("strict", strict)
        coming = self._catalogue.subscribe(map(joining, whole_items(items)), retained)
        try:
            async with aclosing(coming) as found:
                async for results in found:
                    refused.add(results)
                    for result in results:
                        yield result
        except Exception as error:
            refused.add_to(error, [])
            raise
        if strict:
            refused.raise_error([])

    async def update(
        self,
        id: Name,
        expression: Any = KEEP,
        *,
        dialect: str | None = None,
        valid_from: Validity | Keep | None = KEEP,
        valid_until: Validity | Keep | None = KEEP,
        metadata: Mapping[str, Any] | Keep | None = KEEP,
        enabled: bool | Keep = KEEP,
        clear_when: Any = KEEP,
        queue: str | Sequence[str] | Keep | None = KEEP,
        if_revision: int | None = None,
    ) -> Subscription:
        """Atomically replace those fields of a subscription that are given.

        None removes a validity bound, the metadata, `clear_when` or `queue`. `dialect` is that of the new
        expressions. ``enabled=False`` pauses the subscription, and True resumes it.

        Raises
        ------
        UnknownIdError
            No subscription has this id. Other errors are those of `subscribe`.
        PreconditionError
            `if_revision` is given, and is no longer the ``revision`` that `describe_many` reports.
        """
        item = {
            "id": id,
            "expr": expression,
            "dialect": KEEP if dialect is None else dialect,
            "valid_from": valid_from,
            "valid_until": valid_until,
            "metadata": metadata,
            "enabled": enabled,
            "clear_when": clear_when,
            "queue": queue,
            "if_revision": KEEP if if_revision is None else if_revision,
        }
        given = {k: v for k, v in item.items() if v is not KEEP}
        return _raised((await _collected(self._catalogue.update([given]), None))[0])

    async def update_many(
        self,
        items: Iterable[Mapping[str, Any]],
        on_progress: Callable[[int], None] | None = None,
        *,
        strict: bool = True,
    ) -> list[Subscription | PubSubError]:
        """Update many subscriptions; an item has ``id``, and ``expr`` or other arguments of `update`.

        `strict` is as for `subscribe_many`.
        """
        return report_refused_items(await _collected(self._catalogue.update(items), on_progress), strict)

    async def unsubscribe(self, id: Name, *, if_revision: int | None = None) -> None:
        """Remove a subscription; no later batch sees it.

        Raises
        ------
        UnknownIdError
            No live subscription has this id.
        PreconditionError
            As for `update`.
        """
        [error] = await self._catalogue.remove(
            [id if if_revision is None else {"id": name_text(id), "if_revision": if_revision}]
        )
        if error is not None:
            raise error

    async def unsubscribe_many(self, ids: Iterable[Name], *, strict: bool = True) -> list[PubSubError | None]:
        """Remove many subscriptions; the result has an error or None for each id.

        `strict` is as for `subscribe_many`, but an unknown id raises nothing.
        """
        results: list[PubSubError | None] = []
        try:
            await self._catalogue.remove(ids, results)
        except PubSubError as error:
            add_earlier_items(error, results, is_removal=True)
            raise
        return report_refused_items(results, strict, is_removal=True)

    async def unsubscribe_owner(self, owner: Name, *, discard: bool = False) -> int:
        """Remove all subscriptions of an owner, a page at a time; return their number.

        With `discard`, also delete the owner's waiting notifications in all queues that the caller may use,
        and the alert state that these queues keep for the subscriptions. Dead letters stay; see
        `erase_owner`.
        """
        if owner is None:  # it would list every owner
            raise CallerError("`owner` must be a non-empty string", seen=owner)
        count = await self._catalogue.remove_listed(owner)
        is_forgetting = False  # a discard in one keyed queue has all of them forget removed subscriptions
        for queue in await self._queues_after_accepted() if flag("discard", discard) else ():
            name, remembers = queue["name"], bool(queue.get("remembered"))
            with contextlib.suppress(UnknownQueueError):  # deleted meanwhile
                # A discard waits for the disk, and looking does not.
                if (remembers and not is_forgetting) or (
                    queue["backlog"] and await self.queue_waiting(name, owner=owner, max=1, raw=True)
                ):
                    await self.queue_discard(name, owner=owner)
                    is_forgetting |= remembers
        return count

    async def erase_owner(self, owner: Name) -> dict[str, Any]:
        """Remove an owner's subscriptions, notifications, dead letters, alert state, receivers and queues.

        The erased data leaves the files on disk within a week, or when you call `scrub`. After an error,
        repeat the call. Returns the numbers of ``subscriptions`` and ``notifications``, and in
        ``queues_kept`` the names of any queues that still list the owner.
        """
        await self._session.ask(Op.ERASE, {"owner": name_text(owner), "announce": True})
        removed, count, after = await self.unsubscribe_owner(owner), 0, None
        while True:
            found = (await self._session.ask(Op.ERASE, {"owner": name_text(owner), "after": after})).header
            count += found["notifications"]
            if (after := found["next"]) is None:
                return {"subscriptions": removed, "notifications": count, "queues_kept": found["queues_kept"]}

    async def unsubscribe_expired(self, *, owner: Name | None = None) -> int:
        """Remove all expired subscriptions, or one owner's, a page at a time; return their number.

        A subscription that is renewed during the call stays.
        """
        return await self._catalogue.remove_listed(owner, expired=True)

    async def describe(self, id: Name, *, expression: bool = False) -> dict[str, Any]:
        """Return the fields of one subscription as `describe_many` does; `expression` adds its expressions.

        Raises
        ------
        UnknownIdError
        """
        [found] = await self._catalogue.describe([id], expression)
        if isinstance(found, PubSubError):
            raise found
        return {name: value for name, value in found.items() if name != "ok"}

    async def explain(self, id: Name, event: Any, *, at: int | datetime | None = None) -> Explanation:
        """Return why a subscription matches an event or does not. The event is not published.

        The client evaluates the expression itself, and judges the validity window by its own clock or at the
        time `at`. The cluster adds what its queues would do.

        Raises
        ------
        UnknownIdError, EventError, LimitError
        """
        from pubsub_cluster.calls.explanation import Explanation, explain_event  # loads the naive matcher
        from pubsub_cluster.language.syntax.json_form import expression_from_any

        now_us = time.time_ns() // 1_000 if at is None else at_us(at)
        if not isinstance(now_us, Integral):
            raise CallerError("`at` must be an integer of microseconds since the epoch", seen=repr(at))
        payload = payload_of_documents([document_of(event)])
        found = await self.describe(id, expression=True)
        schema, limits, _ = await self.sample()
        if previous := await self.explain_previous(event):
            payload = payload_of_documents(documents_with_previous(*payload[:2], 0, [previous]))
        tree = await self._compute(
            lambda: explain_event(
                expression_from_any(found["expr"], for_stored_rules(limits), schema), payload, schema, limits
            )
        )
        in_window = state_of(True, found["valid_from"], found["valid_until"], int(now_us)) == "active"
        queues = await self.explain_queues(name_text(id), event, holds=tree.holds, at=at_us(at))
        return Explanation(name_text(id), in_window, tree, found["enabled"], queues)

    async def describe_many(
        self, ids: Iterable[Name], *, expressions: bool = False
    ) -> list[dict[str, Any] | PubSubError]:
        """Return ``id handle owner valid_from valid_until metadata enabled queue set revision`` for each id.

        ``queue`` is a list or None. `expressions` adds ``expr`` as it was submitted, and ``clear_when`` if
        there is one. An unknown id gives an `UnknownIdError` in the list. Only committed changes are visible.
        """
        return await self._catalogue.describe(ids, expressions)

    async def subscriptions(
        self, *, owner: Name | None = None, expired: bool = False
    ) -> AsyncGenerator[Listed]:
        """Yield all subscriptions, or those of one owner, oldest first, fetching one page at a time.

        A subscription that exists throughout is yielded exactly once, with an expression it had during the
        iteration. One added or removed meanwhile may or may not appear.
        With `expired`, only those whose ``valid_until`` has passed are yielded.
        """
        async with aclosing(self._catalogue.pages(owner, expired)) as pages:
            async for items in pages:
                for listed in _listed(items):
                    yield listed

    async def subscription_page(
        self, after: int = 0, limit: int = 1_000, *, owner: Name | None = None, expired: bool = False
    ) -> tuple[list[Listed], int | None]:
        """Return one page of `subscriptions`, and the `after` of the next page; None after the last.

        A page may be short or empty without being the last.
        """
        items, following = await self._catalogue.page(after, limit, owner, expired)
        return _listed(items), following

    async def description_page(
        self, after: int = 0, limit: int = 1_000, *, owner: Name | None = None, expired: bool = False
    ) -> tuple[list[dict[str, Any]], int | None]:
        """Do what `subscription_page` does, with the items that `describe_many` gives with `expressions`."""
        return await self._catalogue.page(after, limit, owner, expired, described=True)

    # -- events ------------------------------------------------------------------------------------

    async def publish(
        self,
        batch: Batch,
        *,
        answer: AnswerName = "handles",
        ids: bool = False,
        batch_id: str | None = None,
        at: datetime | int | None = None,
        valid_until: Validity | None = None,
        strict: bool = True,
    ) -> Matches:
        """Publish a batch of events and return its matches.

        Parameters
        ----------
        batch : events, columns, a frame or JSON
            One event, or a list or iterator of them (dicts, pydantic models, dataclasses, named tuples); a
            dict of equal-length arrays; a pandas, polars or Arrow frame; or JSON, as lines or one array.
            Frames and iterators of any length are split into batches. If one of those fails, the error's
            ``fields["published_count"]`` is the number of events before it, and its ``results`` has their
            `Matches`.
        answer : {"handles", "counts", "none"}
            How much detail to return. Owners are always notified.
        ids : bool
            Also return subscription ids. Requires ``answer="handles"``.
        batch_id : str, optional
            Idempotency key: a repeat returns the cached reply and notifies nobody. It is recognised among the
            tenant's last 4,096 batches, and not after a restart of the coordinator.
        at : datetime or int, optional
            Acceptance time; only for a cluster with an injected clock.
        valid_until : datetime, date, str or int, optional
            Retain the events for later subscriptions until this time; see `subscribe`.
        strict : bool
            If any event is refused, raise the first one's error after the others are matched and delivered;
            its ``results`` has the `Matches`. With False, return them, with the errors in `Matches.refused`.

        Raises
        ------
        LimitError, BusyError, PoisonBatchError, ReplyTimeoutError
            A batch as a whole was not matched. The error's ``results`` is None unless others came before it.
        CallerError
            Events were refused; see `strict`.
        """
        if type(batch) not in ATOMIC_TYPES and is_splittable(batch):
            matches = await self._publish_parts(batch, answer, ids, batch_id, at, valid_until)
        else:
            publication = await self._publication(batch, answer, ids, batch_id, at, valid_until)
            request = await self._session.send(_PUBLISH, publication.fields, publication.buffers)
            reply = await self._session.wait(_awaited(request))
            matches = matches_from_reply(reply, publication.answer, ids, publication.refused)
        return report_refused(matches, strict) if matches.refused else matches

    async def send(self, event: Any) -> None:
        """Copy one event and publish it in the background. Sent events keep their order.

        The event leaves at once, unless an earlier request of `send` is unanswered or the client has
        `linger`. The call waits only for the first connection, and while 4,096 events or 1 MiB are waiting.

        Parameters
        ----------
        event : dict, pydantic model, dataclass, named tuple, or one JSON object as str or bytes

        Raises
        ------
        ReplyTimeoutError
            The first connection failed, and the event was not accepted.
        PubSubError
            Without `on_send_error`: events have failed since the last such error. This is the error of the
            first, and its ``fields`` have that ``event`` and the ``failed_count``. The event of this call was
            accepted all the same, so do not send it again.
        """
        session = self._session
        session.check_open()
        if session.connection.hello is not self._limits_hello:
            await self._read_hello()
        buffer = session.outgoing
        if type(buffer) is not SendBuffer:
            fields = partial(self._batch_fields, None)
            buffer = session.outgoing = SendBuffer(session, fields, self._on_send_error)
        try:
            document = document_of(event)
        except EventError as error:
            buffer.refuse(event, error)
        else:
            if self._units is not None and self._units.pending:
                self._units.look_at(payload_of_documents([document]))
            if buffer.add(document) and not at_exit.has_run():
                return
        await (buffer.wait_for_all() if at_exit.has_run() else buffer.wait_for_room())
        buffer.raise_error()

    async def flush(self) -> None:
        """Wait until all earlier events of `send` and `publish_soon` are confirmed or have failed.

        The remaining events fail once the cluster has accepted nothing for `timeout_s`.

        Raises
        ------
        PubSubError
            Events of `send` have failed, as described there. The errors of `publish_soon` are raised by
            `Pending.result` instead.
        """
        self._session.check_open()
        await self._session.wait_for_events()
        if self._session.outgoing is not None:
            self._session.outgoing.raise_error()

    async def dry_run(self, batch: Batch) -> Matches:
        """Return what `publish` would with ``ids=True``, but notify nobody and count no match."""
        publication = await self._publication(batch, "handles", True, None, None)
        fields = {**publication.fields, "dry_run": True}
        return _matches(await self._session.ask(Op.PUBLISH, fields, publication.buffers), publication)

    async def report_unopened(self, envelope: str) -> None:
        """Say that the next batch holds an unopened envelope, such as ``sns``, so that `status` warns."""
        self._unopened = envelope

    async def receive(self, timeout_s: float = 0.0) -> int:
        """Process `publish_soon` replies and notification callbacks; return how many there were.

        Waits at most `timeout_s` for the first. Call it regularly when using `publish_soon`, because it also
        drives retries.
        """
        return await self._session.receive(timeout_s)

    async def publish_stream(
        self,
        batches: Iterable[Batch],
        *,
        in_flight: int = 4,
        answer: AnswerName = "handles",
        ids: bool = False,
        valid_until: Validity | None = None,
        strict: bool = True,
    ) -> AsyncGenerator[Matches]:
        """Publish batches with up to `in_flight` outstanding; yield their matches in order.

        The cluster coalesces queued batches of up to a few thousand events, so a larger `in_flight` lowers
        the cost per batch (64 suits batches of 1,000 events on two workers). Large arrays are not copied: do
        not modify them until their matches are yielded. A rejected batch raises its error and ends the
        stream. Queues with a key or a cooldown count the batches in order, and none after a rejected one.

        A list is sent a fifth of `in_flight` at a time, and its batches with the same integer columns are
        coalesced, so listeners see them under one batch id. Other iterables may block, so their batches are
        sent as soon as they are produced.

        With `strict`, a refused event ends the stream too, after the rest of a list, or the batches already
        taken from another iterable, are published. The error's ``results`` lists the `Matches` that were not
        yielded, beginning with those of that event's batch.
        """
        held: list[Matches] = []

        def until_refusal() -> Iterator[Batch]:  # an iterator may be endless, so the error cannot wait for it
            for batch in batches:
                yield batch
                if held:
                    return

        given = batches if isinstance(batches, list | tuple) else until_refusal()
        try:
            async with aclosing(self._stream(given, max(1, in_flight), answer, ids, valid_until)) as found:
                async for matches in found:
                    if held or (matches.refused and flag("strict", strict)):
                        held.append(matches)
                    else:
                        yield matches
        except Exception as error:
            if held:
                add_earlier_events(error, held[0], held)
            raise
        if held:
            raise error_of_events(held[0], held)

    async def _stream(
        self,
        batches: Iterable[Batch],
        in_flight: int,
        answer: AnswerName,
        ids: bool,
        valid_until: Validity | None,
    ) -> AsyncGenerator[Matches]:
        if isinstance(batches, list | tuple) and in_flight >= PARTS_IN_FLIGHT:

            async def again(batch: Batch) -> Matches:
                publication = await self._publication(batch, answer, ids, None, None, valid_until)
                reply = await self._session.ask(_PUBLISH, publication.fields, publication.buffers)
                return _matches(reply, publication)

            publisher = BatchPublisher(
                lambda batch: self._publication(batch, answer, ids, None, None, valid_until),
                lambda stack: self._coalesce(stack, answer, ids, valid_until),
                again,
            )
            async with aclosing(publish_list(self._session, batches, in_flight, publisher)) as found:
                async for matches in found:
                    yield matches
            return
        sent: deque[Publication] = deque()
        last: Place | None = None

        async def send(batch: Batch) -> Request:
            nonlocal last
            publication = await self._publication(batch, answer, ids, None, None, valid_until)
            sent.append(publication)
            request = await self._session.send(Op.PUBLISH, publication.fields, publication.buffers, last)
            last = request.place
            return request

        senders = (partial(send, batch) for batch in batches)
        async with aclosing(ask_in_order(self._session, senders, in_flight)) as finished:
            async for request in finished:
                yield _matches(await self._session.wait(request), sent.popleft())

    async def acknowledge(self, receiver: int, sequence: int) -> None:
        """Acknowledge durable notifications without their listener; `receiver` is its ``receipts.number``."""
        await self._session.ask(Op.ACKNOWLEDGE, {"number": receiver, "sequence": sequence})

    async def forget(self, owner: Name, durable: str) -> bool:
        """Remove a durable receiver and its stored notifications; return whether it existed."""
        reply = await self._session.ask(Op.FORGET, {"owner": name_text(owner), "durable": durable})
        return reply.header.get("forgotten") is True

    # -- helpers -----------------------------------------------------------------------------------

    async def _publish_parts(
        self,
        batch: Batch,
        answer: AnswerName,
        ids: bool,
        batch_id: str | None,
        at: datetime | int | None,
        valid_until: Validity | None,
    ) -> Matches:
        parts: list[Matches] = []
        try:
            for payload in split_batch(batch, *await self._catalogue.batch_limits()):
                part_id = f"{batch_id}#{len(parts)}" if parts and batch_id is not None else batch_id
                publication = await self._publication(payload, answer, ids, part_id, at, valid_until)
                request = await self._session.send(_PUBLISH, publication.fields, publication.buffers)
                parts.append(_matches(await self._session.wait(_awaited(request)), publication))
        except Exception as error:
            if isinstance(error, PubSubError):
                error.fields["published_count"] = sum(map(len, parts))
            if parts:  # a caller who continues from there must learn of their refusals
                earlier = joined_matches(parts)
                add_earlier_events(error, earlier, earlier)
            raise
        return joined_matches(parts)

    async def _publication(
        self,
        batch: Batch,
        answer: AnswerName,
        ids: bool,
        batch_id: str | None,
        at: datetime | int | None,
        valid_until: Validity | None = None,
    ) -> Publication:
        session = self._session
        if session.connection.hello is not self._limits_hello:
            await self._read_hello()
        if self._units is not None and self._units.pending:
            batch = bounded_payload(batch, *self._limits)
            self._units.look_at(batch)
        fields = self._batch_fields(batch_id)
        if self._unopened is not None:
            fields["unopened"], self._unopened = self._unopened, None
        if at is not None:
            fields["at"] = _timestamp("at", at_us(at))
        if valid_until is not None:
            fields["valid_until"] = _timestamp("valid_until", validity_us("valid_until", valid_until))
        return publication_of(batch, answer_of(answer), ids, fields, *self._limits)

    async def _coalesce(
        self, batches: Sequence[Batch], answer: AnswerName, ids: bool, valid_until: Validity | None
    ) -> Publication | None:
        """Coalesce batches if the options allow it; retained events must keep their own batch id."""
        if answer == "none" or ids or valid_until is not None:
            return None
        return coalesced_publication(
            batches, answer_of(answer), self._batch_fields(None), *await self._catalogue.batch_limits()
        )

    def _batch_fields(self, batch_id: str | None) -> dict[str, Any]:
        self._batch_count += 1
        client_id = self._session.client_id
        return {
            "batch_id": f"b-{client_id}-{self._batch_count}" if batch_id is None else batch_id,
            "publisher": client_id if self._publisher is None else self._publisher,
        }

    async def _read_hello(self) -> None:
        """Take what encoding needs from the cluster's latest ``hello`` reply."""
        hello = await self._session.hello()
        self._limits, self._limits_hello = await self._catalogue.batch_limits(), hello
        if self._units is None:
            schema = hello.get("schema")
            self._units = UnitCheck(Schema.from_json(schema) if schema else EMPTY_SCHEMA)


async def soon[Pending: BasePending](
    calls: Calls,
    kind: Callable[[Session, Request, Publication], Pending],
    on_answer: Callable[[Pending], object] | None,
    batch: Batch,
    *,
    answer: AnswerName,
    ids: bool,
    batch_id: str | None,
    at: datetime | int | None,
    valid_until: Validity | None,
) -> Pending:
    """Implement `publish_soon` for both clients."""
    publication = await calls._publication(batch, answer, ids, batch_id, at, valid_until)
    await calls._session.wait_for_capacity(PENDING_MAX)
    request = await calls._session.send(_PUBLISH, publication.fields, publication.buffers)
    pending = kind(calls._session, request, publication)
    request.on_finish = partial(pending._on_finish, on_answer)
    request.event_count = publication.event_count
    if at_exit.has_run():
        await calls._session.finish(request)
    return pending


def endpoint_of(data_dir: str | os.PathLike[str] | None, endpoint: str | None) -> str:
    """Return the endpoint that is given, or that of the cluster on a data directory."""
    given = data_dir if endpoint is None else endpoint
    if isinstance(given, str) and given.lower().startswith(("http://", "https://")):
        raise CallerError(
            "invalid endpoint: the commands and the Python client do not use the HTTP gateway",
            seen=given,
            remedy="On the cluster's host, give its data directory. From another host, start the cluster "
            "with --listen tcp://HOST:PORT and give that endpoint. For HTTP, see docs/guides/http.md.",
        )
    if endpoint is not None:
        return endpoint
    if isinstance(data_dir, str) and data_dir.startswith(("tcp://", "ipc://")):
        return data_dir
    return client_endpoint(default_data_dir() if data_dir is None else data_dir)


def _timestamp(name: str, given: int) -> int:
    if type(given) is not int:  # NaN would be encoded as null, which means unset
        raise CallerError(f"`{name}` is not an integer of microseconds", seen=given)
    return given


async def _collected(
    parts: AsyncIterable[list[Subscription | PubSubError]], on_progress: Callable[[int], None] | None
) -> list[Subscription | PubSubError]:
    results: list[Subscription | PubSubError] = []
    try:
        async for part in parts:
            results += part
            if part and on_progress is not None:
                on_progress(len(results))
    except Exception as error:
        add_earlier_items(error, results)
        raise
    return results


def _listed(items: list[dict[str, Any]]) -> list[Listed]:
    return [Listed(item["id"], item["handle"], item["expr"]) for item in items]


def _raised(result: Subscription | PubSubError) -> Subscription:
    if isinstance(result, PubSubError):
        raise result
    return result


def _awaited(request: Request) -> Request:
    if request.place is not None:
        request.place.is_awaited = True
    return request


def _matches(message: Message, publication: Publication) -> Matches:
    return matches_from_reply(message, publication.answer, publication.with_ids, publication.refused)
