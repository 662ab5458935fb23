"""Requests about durable receivers, and their status."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import ProtocolError, PubSubError, StoreError
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.stored import Command
from pubsub_cluster.coordinator.queues.service import Done, DurableService
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import ACKNOWLEDGED_MAX, WINDOW_DEFAULT, WINDOW_MAX, Buffer
from pubsub_cluster.protocol.replies import Forgotten, Listening

SHOWN_MAX = 100


class ReceiverHandler:
    """Creates, connects and removes durable receivers.

    Parameters
    ----------
    durable : DurableService
    on_owner : callable
        ``on_owner(owner, has_receivers)``: an owner gained a durable receiver, or lost its last one.
    reply : callable
        ``reply(identity, frames)``: answers a request.
    """

    def __init__(
        self,
        durable: DurableService,
        on_owner: Callable[[str, bool], None],
        reply: Callable[[bytes, Sequence[Buffer]], None],
    ) -> None:
        self._durable, self._on_owner, self._reply = durable, on_owner, reply
        self._queues, self._sender = durable.outbox.queues, durable.sender
        self._asking: dict[tuple[str, str], list[tuple[bytes, str, int, bool]]] = {}  # awaiting a commit
        for queue in self._queues:
            if queue.definition is None:
                on_owner(queue.owner, True)

    def listen(
        self,
        identity: bytes,
        request: str,
        owner: str,
        name: str,
        window: Any,
        takes_bulk: bool = False,
        is_bound: bool = False,
    ) -> Listening | None:
        """Attach a connection to a receiver; return the reply, or None if it is deferred.

        `is_bound` says that the sender's account is bound to the owner.

        Raises
        ------
        ProtocolError, LimitError, StoreError
            The window is invalid, there are too many receivers, or the write queue is full.
        """
        window = WINDOW_DEFAULT if window is None else window
        if type(window) is not int or not 1 <= window <= WINDOW_MAX:
            raise ProtocolError(
                "`window` must be an integer in the allowed range", seen=window, limit=f"1 to {WINDOW_MAX:,}"
            )
        outbox, receiver = self._durable.outbox, self._queues.find(owner, name)
        if receiver is None:
            if is_bound:
                outbox.bounds.check_owner_share(self._queues, owner, is_named=False)
            receiver = self._durable.create(owner, name, None, partial(self._on_made, owner, name))
        if is_bound:
            outbox.mark_bound(receiver)
        if receiver.is_open:
            return self._connected(receiver, identity, window, takes_bulk)
        self._asking.setdefault((owner, name), []).append((identity, request, window, takes_bulk))
        return None

    def unlisten(self, identity: bytes, owner: str, name: str) -> None:
        """Detach a connection, keeping the receiver and its notifications."""
        receiver = self._queues.find(owner, name)
        if receiver is not None:
            self._queues.disconnect(receiver, identity)

    def forget(
        self, identity: bytes, request: str, owner: str, name: str, digest: str | None = None
    ) -> Forgotten | None:
        """Remove a receiver and its notifications; return the reply, or None if it is deferred.

        With a `digest`, the request is recognised after a restart.
        """
        if digest is not None and (first := self._durable.earlier_result(digest)) is not None:
            return {"forgotten": first["forgotten"]}
        receiver = self._queues.find(owner, name)
        if receiver is None or not receiver.is_open:
            return {"forgotten": False}

        def done(error: StoreError | None) -> None:
            self._reply(identity, Reply({"forgotten": True}, error=error).frames(request))

        self.delete(receiver, done, None if digest is None else Command(digest, {"forgotten": True}))
        return None

    def delete(self, receiver: Queue, done: Done, command: Command | None = None) -> None:
        """Do what `DurableService.delete` does for a receiver."""

        def finish(error: StoreError | None) -> None:
            if not self._queues.has_receivers(receiver.owner):
                self._on_owner(receiver.owner, False)
            done(error)

        self._durable.delete(receiver, finish, command)

    def acknowledge(
        self, number: Any, sequence: Any, check_owner: Callable[[str], None] | None = None
    ) -> None:
        """Acknowledge up to `sequence`; ignored for a removed receiver. `check_owner` may raise to refuse.

        Raises
        ------
        ProtocolError
            An argument is not an integer, or the sequence does not exist yet.
        """
        if type(number) is not int or type(sequence) is not int:
            raise ProtocolError("an acknowledgement must contain two integers", seen=[number, sequence])
        if 0 < sequence < self._durable.outbox.first_sequence:
            return  # it is from the lost host, where the number may have been another owner's
        if check_owner is not None and (receiver := self._queues.get(number)) is not None:
            check_owner(receiver.owner)
        if (receiver := self._durable.outbox.acknowledge(number, sequence)) is not None:
            self._sender.wake(receiver)

    def acknowledge_many(
        self, numbers: list[Any], sequences: Any, check_owner: Callable[[str], None]
    ) -> None:
        """Call `acknowledge` for each pair. The first error is raised after all others have been applied."""
        if type(sequences) is not list or not len(numbers) == len(sequences) <= ACKNOWLEDGED_MAX:
            raise ProtocolError(
                "`number` and `sequence` must be two integers, or two lists of the same length",
                seen=len(numbers),
                limit=ACKNOWLEDGED_MAX,
            )
        first_error = None
        for number, sequence in zip(numbers, sequences, strict=True):
            try:
                self.acknowledge(number, sequence, check_owner)
            except PubSubError as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error

    def _on_made(self, owner: str, name: str, error: StoreError | None) -> None:
        receiver = self._queues.find(owner, name)
        if receiver is not None:
            self._on_owner(owner, True)
        for identity, request, window, takes_bulk in self._asking.pop((owner, name)):
            fields = None if receiver is None else self._connected(receiver, identity, window, takes_bulk)
            self._reply(identity, Reply(fields or {}, error=error).frames(request))

    def _connected(self, receiver: Queue, identity: bytes, window: int, takes_bulk: bool) -> Listening:
        # After a reconnect, the request on the closed connection may be read later than its repetition.
        if receiver.identity in (None, identity) or not self._sender.is_gone(receiver, identity):
            before = self._queues.connect(receiver, identity, window)
            receiver.takes_bulk = takes_bulk
            if before is not None:
                self._sender.end(receiver, before, "taken_over")
        self._sender.wake(receiver)
        return {
            "owner": unqualified(receiver.owner),
            "durable": receiver.name,
            "number": receiver.number,
            "sequence": receiver.acked + 1,
            "last": receiver.kept,
        }

    def status(self, tenant: str | None = None) -> dict[str, Any]:
        """Return the status of one tenant or of all, listing the largest backlogs first.

        ``dropped`` and the storage figures cover named queues too.
        """
        outbox = self._durable.outbox
        chosen = self._queues if tenant is None else self._queues.of_tenant(tenant)
        receivers = [one for one in chosen if one.is_open and one.definition is None]
        receivers.sort(key=lambda one: -one.waiting_count)
        shown = [
            {
                "tenant": one.tenant,
                "owner": unqualified(one.owner),
                "name": one.name,
                "connected": one.identity is not None,
                "waiting": one.waiting_count,
                "size_bytes": one.size_bytes,
                "acknowledged": one.acked,
                "dropped": one.dropped,
            }
            for one in receivers[:SHOWN_MAX]
        ]
        return {
            "count": len(receivers),
            "waiting": sum(one.waiting_count for one in receivers),
            "dropped": outbox.dropped.total() if tenant is None else outbox.dropped[tenant],
            "size_bytes": outbox.usage.size_bytes
            if tenant is None
            else sum(one.size_bytes for one in chosen),
            "receivers": shown,
            **self._durable.health.status(),
        }
