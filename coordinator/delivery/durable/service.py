"""Connects the `Outbox` state machine to its storage and to clients.

`keep` queues a publication's record for writing. Once it is committed, the publisher gets its reply and
`DurableSender` sends the notifications.
"""

from __future__ import annotations

import contextlib
import zlib
from collections.abc import Callable, Sequence
from typing import Any

from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox, OutboxQuotas, RecordHeader, Settled
from pubsub_cluster.coordinator.delivery.durable.outbox_entries import Body, OpenRecord, encode_body
from pubsub_cluster.coordinator.delivery.durable.outbox_format import StoredRecord
from pubsub_cluster.coordinator.delivery.durable.outbox_store import (
    AddReceiver,
    OutboxStore,
    ReadRecords,
    RemoveReceiver,
    Shrink,
)
from pubsub_cluster.coordinator.delivery.durable.receivers import Receiver, StoredReceiver
from pubsub_cluster.coordinator.delivery.durable.sender import DurableSender
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.language.errors import BusyError, LimitError, ProtocolError, StoreError
from pubsub_cluster.language.tenants import tenant_of, unqualified
from pubsub_cluster.protocol.messages import WINDOW_DEFAULT, WINDOW_MAX, Buffer

RECORD_SIZE_BYTES_MAX = 64 << 20
OUTSTANDING_MAX = 4_096
OUTSTANDING_SIZE_BYTES_MAX = 64 << 20
BUSY_RETRY_AFTER_S = 0.02
SETTLE_S = 0.05
UNBLOCK_S = 0.1
SWEEP_S = 30.0
SHOWN_MAX = 100


class DurableService:
    """Handles requests, storage and delivery for durable receivers.

    Parameters
    ----------
    store : OutboxStore
    bounds : OutboxQuotas
    on_owner : callable
        ``on_owner(owner, has_receivers)``: an owner gained a durable receiver, or lost its last one.
    on_pushed : callable
        ``on_pushed(owner, notifications, size_bytes)``: counts a push.
    send : callable
        ``send(identity, frames) -> bool``, see `Dispatcher`.
    reply : callable
        ``reply(identity, frames)``: answers a request.
    on_kept : callable
        ``on_kept(record, error)``: a record of `keep` is durable, or refused.
    """

    def __init__(
        self,
        store: OutboxStore,
        bounds: OutboxQuotas,
        on_owner: Callable[[str, bool], None],
        on_pushed: Callable[[str, int, int], None],
        send: Callable[[bytes, list[Buffer]], bool],
        reply: Callable[[bytes, Sequence[Buffer]], None],
        on_kept: Callable[[int, StoreError | None], None],
    ) -> None:
        self._store = store
        self.health = store.health
        self._on_owner = on_owner
        self._reply = reply
        self._on_kept = on_kept
        self.outbox = Outbox(bounds)
        receivers, state = store.receivers(), store.state
        self.outbox.restore(receivers, store.records(), state.last_receiver, state.forgotten_dropped)
        for receiver in self.outbox.receivers:
            on_owner(receiver.owner, True)
        self._asking: dict[int, list[tuple[bytes, str, int]]] = {}  # requests awaiting a receiver's commit
        self._forgetting: dict[int, list[tuple[bytes, str]]] = {}
        self._outstanding: dict[int, int] = {}  # sizes of uncommitted records
        self._outstanding_bytes = 0
        self._sender = DurableSender(self.outbox, send, store.put, on_pushed)
        self.work = self._sender.work
        self._settling = self._shrinking = False
        self._settled_at_s = self._unblocked_at_s = self._swept_at_s = 0.0

    @property
    def wake_fd(self) -> int:
        """Readable when storage jobs have completed."""
        return self._store.wake_fd

    @property
    def active(self) -> bool:
        """True when there are receivers."""
        return len(self.outbox.receivers) > 0

    @property
    def busy(self) -> bool:
        """True when something can be sent at once."""
        return self._sender.busy

    def start(self) -> None:
        """Start the commit thread."""
        self._store.start()

    # ---- requests ------------------------------------------------------------------------------

    def listen(
        self, identity: bytes, request: str, owner: str, name: str, window: Any
    ) -> dict[str, Any] | None:
        """Attach a connection to a receiver; return the reply, or None if it is deferred.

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
        receiver = self.outbox.receivers.find(owner, name)
        if receiver is not None and receiver.is_open:
            return self._connected(receiver, identity, window)
        if receiver is None:
            receiver = self.outbox.make(owner, name)
            row = StoredReceiver(receiver.number, owner, name, 0, receiver.head, 0)
            try:
                self._store.put(AddReceiver(row))
            except StoreError:
                self.outbox.forget(receiver)
                raise
        self._asking.setdefault(receiver.number, []).append((identity, request, window))
        return None

    def unlisten(self, identity: bytes, owner: str, name: str) -> None:
        """Detach a connection, keeping the receiver and its notifications."""
        receiver = self.outbox.receivers.find(owner, name)
        if receiver is not None:
            self.outbox.receivers.disconnect(receiver, identity)

    def forget(self, identity: bytes, request: str, owner: str, name: str) -> dict[str, Any] | None:
        """Remove a receiver and its notifications; return the reply, or None if it is deferred."""
        receiver = self.outbox.receivers.find(owner, name)
        if receiver is None or not receiver.is_open:
            return {"forgotten": False}
        self._store.put(RemoveReceiver(receiver.number, tenant_of(owner), receiver.dropped))
        self._forgetting.setdefault(receiver.number, []).append((identity, request))
        return None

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
        if check_owner is not None and (receiver := self.outbox.receivers.get(number)) is not None:
            check_owner(receiver.owner)
        receiver = self.outbox.acknowledge(number, sequence)
        if receiver is not None and receiver.identity is not None:
            self._sender.wake(receiver)

    def _connected(self, receiver: Receiver, identity: bytes, window: int) -> dict[str, Any]:
        # After a reconnect, the request on the closed connection may be read later than its repetition.
        if receiver.identity in (None, identity) or not self._sender.is_gone(receiver, identity):
            before = self.outbox.receivers.connect(receiver, identity, window)
            if before is not None:
                self._sender.end(receiver, before, "taken_over")
        self._sender.wake(receiver)
        names = {"owner": unqualified(receiver.owner), "durable": receiver.name}
        return {**names, "number": receiver.number, "sequence": receiver.acked + 1, "last": receiver.kept}

    # ---- publications --------------------------------------------------------------------------

    def keep(self, publisher: str, batch_id: str, fingerprint: int, body: Body) -> int:
        """Store a publication's notifications; return the record its reply must wait for, or 0.

        Raises
        ------
        BusyError
            The write queue is full.
        LimitError
            The record is too large.
        """
        encoded = encode_body(body)
        check_record_size(len(encoded))
        if len(self._outstanding) >= OUTSTANDING_MAX or (
            self._outstanding and self._outstanding_bytes + len(encoded) > OUTSTANDING_SIZE_BYTES_MAX
        ):
            raise BusyError(
                "the outbox write queue is full",
                seen=len(self._outstanding),
                limit=OUTSTANDING_MAX,
                remedy="Retry after `retry_after_s`.",
                retry_after_s=BUSY_RETRY_AFTER_S,
            )
        staged = self.outbox.stage(publisher, batch_id, fingerprint, body.events_by_owner(), len(encoded))
        if staged is None:
            return 0
        header = RecordHeader(
            staged.number, publisher, batch_id, len(encoded), staged.shares, fingerprint, zlib.crc32(encoded)
        )
        try:
            self._store.put(StoredRecord(header, encoded))
        except StoreError:
            self.outbox.failed(staged.number)
            raise
        self._outstanding[staged.number] = len(encoded)
        self._outstanding_bytes += len(encoded)
        self._sender.remember(staged.number, OpenRecord(header, body))
        return staged.number

    # ---- the disk ------------------------------------------------------------------------------

    def poll(self) -> None:
        """Handle completed storage jobs."""
        for done in self._store.poll():
            match done.job:
                case StoredRecord(header):
                    self._on_record(header.number, done.error)
                case AddReceiver(row):
                    self._on_made(row, done.error)
                case RemoveReceiver(number):
                    self._on_removed(number, done.error)
                case Settled() as settled:
                    self._settling = False
                    if done.error is not None:
                        self.outbox.settle_again(settled)
                case ReadRecords(numbers):
                    for number, record in (done.found or {}).items():
                        if record is None and self.outbox.lost(number):
                            self._store.health.damaged_records += 1
                    self._sender.on_read(numbers, done)
                case Shrink():
                    self._shrinking = False

    def damage_found(self, count: int, numbers: Sequence[int]) -> None:
        """Take the result of a check: `count` damaged or missing rows, with these records among them."""
        health = self._store.health
        health.damaged_records += sum(self.outbox.lost(number) > 0 for number in numbers)
        health.damaged_records = max(health.damaged_records, count)  # a later check finds the same again

    def _on_record(self, number: int, error: StoreError | None) -> None:
        self._outstanding_bytes -= self._outstanding.pop(number)
        if error is None:
            for receiver in self.outbox.committed(number):
                self._sender.wake(receiver)
        else:
            self.outbox.failed(number)
            self._sender.close(number)
            if not self._outstanding:
                self._store.resume()
        self._on_kept(number, error)

    def _on_made(self, row: StoredReceiver, error: StoreError | None) -> None:
        receiver = self.outbox.receivers.get(row.number)
        assert receiver is not None, "a receiver is only removed after it is stored"
        asking = self._asking.pop(row.number)
        if error is None:
            receiver.is_open = True
            self._on_owner(receiver.owner, True)
        else:
            self.outbox.forget(receiver)
        for identity, request, window in asking:
            fields = self._connected(receiver, identity, window) if error is None else {}
            self._reply(identity, Reply(fields, error=error).frames(request))

    def _on_removed(self, number: int, error: StoreError | None) -> None:
        receiver = self.outbox.receivers.get(number)
        if error is None and receiver is not None:
            identity = self.outbox.forget(receiver)
            if not self.outbox.receivers.of(receiver.owner):
                self._on_owner(receiver.owner, False)
            if identity is not None:
                self._sender.end(receiver, identity, "forgotten")
        for identity, request in self._forgetting.pop(number, []):
            self._reply(identity, Reply({"forgotten": True}, error=error).frames(request))

    # ---- what time makes due, and the end -----------------------------------------------------

    def tick(self, now_s: float) -> None:
        """Run periodic work."""
        if not self._settling and now_s - self._settled_at_s >= SETTLE_S:
            self._settled_at_s = now_s
            self._settle()
        if now_s - self._unblocked_at_s >= UNBLOCK_S:
            self._unblocked_at_s = now_s
            self._sender.try_again()
            self._shrink()
            self._store.health.tick(now_s)
        if now_s - self._swept_at_s >= SWEEP_S:
            self._swept_at_s = now_s
            self._sender.sweep()

    def _settle(self, is_final: bool = False) -> None:
        settled = self.outbox.settled(is_final)
        if settled is None:
            return
        for number in settled.finished:
            self._sender.close(number)
        try:
            self._store.put(settled)
            self._settling = True
        except StoreError:
            self.outbox.settle_again(settled)

    def _shrink(self) -> None:
        """Release free pages while no write is pending."""
        if self._store.free_pages and not self._shrinking and not self._outstanding:
            with contextlib.suppress(StoreError):  # retried later
                self._store.put(Shrink())
                self._shrinking = True

    def close(self) -> None:
        """Write a final checkpoint and send the deferred replies."""
        self._settle(is_final=True)
        self._store.close()
        self.poll()

    def status(self, tenant: str | None = None) -> dict[str, Any]:
        """Return the status of one tenant or of all, listing the largest backlogs first."""
        chosen = self.outbox.receivers if tenant is None else self.outbox.receivers.of_tenant(tenant)
        receivers = sorted((one for one in chosen if one.is_open), key=lambda one: -one.waiting_count)
        shown = [
            {
                "tenant": tenant_of(one.owner),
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
            "dropped": self.outbox.dropped.total() if tenant is None else self.outbox.dropped[tenant],
            "size_bytes": self.outbox.size_bytes
            if tenant is None
            else sum(one.size_bytes for one in receivers),
            "receivers": shown,
            **self._store.health.status(),
        }


def check_record_size(size_bytes: int) -> None:
    """Raise `LimitError` if a record of at least this size cannot be stored."""
    if size_bytes > RECORD_SIZE_BYTES_MAX:
        raise LimitError(
            "the batch's durable notifications exceed the size limit",
            seen=size_bytes,
            limit=RECORD_SIZE_BYTES_MAX,
            remedy="Publish fewer events at a time.",
            limit_name="RECORD_SIZE_BYTES_MAX",
        )
