"""Several tenants' queues against a plain model, from the request to the outbox file.

Consumers crash on poison notifications or reject whole receives. Every request is sent twice. Operators list,
skip and discard, queues fill up, the service restarts or is killed, and its definitions move to a new
directory. Whatever happens, a notification that its consumer would accept is delivered, and never dies.
"""

import contextlib
import itertools
import random
import shutil
import time
from collections import Counter
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from pubsub_cluster.base.errors import (
    BusyError,
    CallerError,
    ForbiddenError,
    ProtocolError,
    UnknownQueueError,
)
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import Scope, qualified
from pubsub_cluster.client.queue_items import items_of
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.handlers.queues import QueueHandler
from pubsub_cluster.coordinator.maintenance import service_state
from pubsub_cluster.coordinator.queues.consuming import searches
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.coordinator.queues.store import chunk_cache
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.coordinator.requests import check_request
from pubsub_cluster.coordinator.transport.command_replies import CommandReplies
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import Op, parse_message, request_frames
from tests.support.outbox_driver import OutboxDriver
from tests.support.requests import handled

TENANTS, OWNERS = ("default", "acme"), ("ann", "bob", "cy", "dee")
BACKLOG_MAX, LEASE_S = 40, 1_000.0


class Service(OutboxDriver):
    """The outbox behind the queues' handler and the router's memory of replies."""

    _numbers = itertools.count()  # a request id that is used again after a restart marks a resend

    def __init__(self, data_dir):
        self.data_dir = data_dir
        self.commands = CommandReplies(super()._send, super()._send)
        super().__init__(data_dir)
        feed = WebhookFeed(self.service.outbox.queues, self.commands.send)
        self.handler = QueueHandler(
            addressing=SimpleNamespace(check_change=lambda *_: None, coming={}),
            durable=self.service,
            feed=feed,
            accounts=WebhookAccounts(Accounts(data_dir), self.service, feed),
            limits=DEFAULT_LIMITS,
            reply=self.commands.send,
            check_webhook=id,
        )

    def _send(self, identity, frames):
        return self.commands.offer(identity, frames)

    def pass_time(self, seconds, monkeypatch):
        """Also for the clock itself, from which a lease that waits for the disk takes its deadline."""
        self._now_s += seconds
        monkeypatch.setattr(time, "monotonic", lambda earlier=time.monotonic: earlier() + seconds)
        self.until(lambda: True)

    def ask(self, scope, op=Op.QUEUE, name="q", **fields):
        """Send a request, and a command a second time; return the reply."""
        message = parse_message(request_frames(op, str(next(self._numbers)), {"name": name, **fields}))
        replies, is_command = [], check_request(message).is_command(message.header)
        for _ in range(1 + is_command):
            if not is_command or self.commands.begin(scope, b"c", message, self._now_s):
                reply = handled(message, Principal(scope=scope), self._now_s, queue_handler=self.handler)
                if reply is not None:
                    self.commands.send(b"c", Reply(reply).frames(message.request))
            self.until(lambda: self._leases)
            replies.append(self._leases.pop())
        assert replies[0].header == replies[-1].header and replies[0].header["ok"]
        return replies[0]

    def listed(self, scope, action, **fields):
        found, after = [], 0
        while after is not None:
            reply = self.ask(scope, action=action, after=after, **fields)
            found += (items := items_of(reply))
            after = reply.header.get("next", items[-1].sequence if items else None)
        return found

    def changed(self, scope, action, **fields):
        result = self.ask(scope, action=action, **fields).header["result"]
        rest = {"after": result["next"], "through": result["through"]}
        return result["count"] + (
            0 if result["next"] is None else self.changed(scope, action, **fields | rest)
        )


class Notification(NamedTuple):
    owner: str
    number: int
    is_poison: bool


def notification_of(item):
    return Notification(item.owner, *item.event)


class Tenant:
    """One tenant's queue as it should be, with its consumer and its operator."""

    def __init__(self, name, draw):
        self.scope, self.draw, self.numbers = Scope(name), draw, itertools.count()
        self.style = draw.choice(["crashes", "crashes after acks", "rejects the rest"])
        self.settings = {
            "owners": OWNERS,
            "attempts_max": draw.choice([2, 3, 5]),
            "digest_s": draw.choice([0, 0, 50]),
            "backlog_max": BACKLOG_MAX,
        }
        self.open, self.skipped, self.replayed, self.latest = [], set(), set(), Counter()

    def dead(self, service):
        found = {notification_of(item) for item in service.listed(self.scope, "dead")}
        assert {one for one in found if not one.is_poison} == {
            one for one in self.skipped if not one.is_poison
        }
        return found

    def waiting(self, service, owner=None):
        dead = self.dead(service)
        items = service.listed(self.scope, "waiting", owner=owner, max=self.draw.choice([3, 100]))
        expected = [one for one in self.open if one not in dead and owner in (None, one.owner)]
        assert list(map(notification_of, items)) == expected
        return items

    def publish(self, service):
        owners = self.draw.sample(OWNERS, self.draw.randint(1, 3))
        events = [(next(self.numbers), self.draw.random() < 0.15) for _ in range(self.draw.randint(1, 4))]
        new = [Notification(owner, *event) for event in events for owner in owners]
        has_room = len(self.open) + len(new) <= BACKLOG_MAX  # whatever the other tenant holds
        with contextlib.nullcontext() if has_room else pytest.raises(BusyError):
            names = tuple(qualified(self.scope.tenant, owner) for owner in owners)
            assert service.publish(f"{self.scope.tenant}-{events[0][0]}", events, names) is None
            self.open += new

    def consume(self, service):
        reply = service.ask(self.scope, Op.RECEIVE, max=self.draw.choice([2, 100]), lease_s=LEASE_S)
        items = items_of(reply)
        assert set(map(notification_of, items)) <= set(self.open) - self.skipped
        good = list(itertools.takewhile(lambda item: not notification_of(item).is_poison, items))
        handled = [] if self.style == "crashes" and good != items else good
        for one in map(notification_of, handled):
            self.open.remove(one)
            if one not in self.replayed:
                assert one.number >= self.latest[one.owner], "an owner's order is kept"
                self.latest[one.owner] = one.number
        receipts = [item.receipt for item in items]
        service.ask(self.scope, Op.SETTLE, action="ack", receipts=receipts[: len(handled)])
        if self.style == "rejects the rest":
            service.ask(self.scope, Op.SETTLE, action="nack", receipts=receipts[len(handled) :], delay_s=20)
        return items

    def skip(self, service):
        items = self.waiting(service)
        chosen = self.draw.sample(items, min(2, len(items)))
        sequences = [item.sequence for item in chosen] * 2 + [10_000]
        assert service.changed(self.scope, "skip", sequences=sequences) == len(chosen)
        self.skipped.update(map(notification_of, chosen))

    def discard(self, service):
        owner = self.draw.choice([None, *OWNERS])
        gone = set(map(notification_of, self.waiting(service, owner)))
        assert service.changed(self.scope, "discard", owner=owner, all_owners=owner is None) == len(gone)
        self.open = [one for one in self.open if one not in gone]

    def replay_or_purge(self, service):
        dead, action = self.dead(service), self.draw.choice(["replay", "purge"])
        assert service.ask(self.scope, action=action).header["result"] == {"count": len(dead)}
        self.skipped.clear()
        self.replayed |= dead
        self.open = [one for one in self.open if action == "replay" or one not in dead]

    def check_totals(self, service):
        queues = service.service.outbox.queues
        queue, backlog = queues.named(self.scope.tenant, "q"), queues.backlog_of(self.scope.tenant)
        assert queue.waiting_count == backlog.count == len(self.open) and not queue.dropped
        assert backlog.size_bytes == queue.size_bytes and bool(queue.size_bytes) == bool(self.open)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_acceptable_notifications_are_delivered_whatever_others_do(seed, tmp_path, monkeypatch):
    if seed % 2:  # searches then read the disk, and take many turns and requests
        monkeypatch.setattr(chunk_cache, "CACHE_SIZE_BYTES_MAX", 2_000)
        monkeypatch.setattr(searches, "STEP_ROWS", 2)
        monkeypatch.setattr(searches, "SEARCH_S_MAX", 0.3)
    draw = random.Random(seed)
    tenants = [Tenant(name, draw) for name in TENANTS]
    directories = (tmp_path / str(number) for number in itertools.count())
    (first := next(directories)).mkdir()
    service = Service(first)
    try:
        for tenant in tenants:
            service.ask(tenant.scope, action="put", settings=tenant.settings)
        for _ in range(150):
            tenant, step = draw.choice(tenants), draw.randrange(30)
            if step < 7:
                tenant.publish(service)
            elif step < 19:
                tenant.consume(service)
            elif step < 23:
                service.pass_time(draw.choice([60, LEASE_S]), monkeypatch)
            elif step < 25:
                tenant.skip(service)
            elif step < 28:
                (tenant.discard if step == 27 else tenant.replay_or_purge)(service)
                if draw.random() < 0.5:  # killed right after the reply
                    service = restarted(service, next(directories), is_killed=True)
            elif step == 28:
                service = restarted(service, next(directories))
            elif draw.random() < 0.3:
                service = restored(service, next(directories))
                for one in tenants:
                    one.open, one.skipped = [], set()
            for one in tenants:
                one.check_totals(service)
        for tenant in tenants:
            for _ in range(1_000):
                service.pass_time(LEASE_S, monkeypatch)
                if not tenant.consume(service) and not tenant.waiting(service):
                    break
            assert set(tenant.open) == tenant.dead(service)
    finally:
        service.service.close()


def restarted(service, directory, is_killed=False):
    if not is_killed:
        service.service.close()
    shutil.copytree(service.data_dir, directory)
    if is_killed:
        service.service.close()
    return Service(directory)


def restored(service, directory):
    """Return a service on an empty directory, with what a backup has of the old one."""
    state = service_state.collect(service.data_dir, with_credentials=True)
    service.service.close()
    directory.mkdir()
    with contextlib.closing(OutboxStore(directory, "full")) as store:
        service_state.install(state, directory, store, id)
    return Service(directory)


def test_only_those_who_may_use_a_queue_reach_its_backlog(tmp_path):
    everyone, ann = Scope("default"), Scope("default", "ann")
    with Service(tmp_path) as service:
        service.ask(everyone, action="put", settings={"owners": OWNERS})
        service.ask(ann, action="put", name="own")
        service.publish("b", [1, 2], OWNERS)
        for action, fields in ("waiting", {}), ("skip", {"sequences": [1]}), ("discard", {"owner": "ann"}):
            with pytest.raises(ForbiddenError):
                service.ask(ann, action=action, **fields)
            with pytest.raises(UnknownQueueError):
                service.ask(Scope("acme"), action=action, **fields)
        for action, fields in (
            ("skip", {}),
            ("discard", {}),
            ("discard", {"all_owners": True, "sequences": []}),
        ):
            with pytest.raises(CallerError, match="needs"):
                service.ask(everyone, action=action, **fields)
        with pytest.raises(ProtocolError, match="no field `owner`"):
            service.ask(everyone, action="purge", owner="ann")
        assert service.changed(ann, "discard", name="own", all_owners=True) == 2
        assert service.changed(everyone, "skip", sequences=[1], all_owners=True) == 1
        assert service.service.outbox.died_count == 0, "skipping does not degrade the health verdict"
        assert service.changed(everyone, "discard", all_owners=True, through=5) == 4
        assert [item.sequence for item in service.listed(everyone, "waiting")] == [6, 7, 8]
