"""A webhook does not outlast its account's rights, and a resent command keeps its secret after a restart."""

import contextlib
from types import SimpleNamespace

import msgspec
import pytest

from pubsub_cluster.base.errors import QuotaError
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.quotas import PublishQuotas
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.handlers import queues
from pubsub_cluster.coordinator.migrations.full_queues import migrate_queues
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.protocol.access import new_secrets
from pubsub_cluster.protocol.queues import QueueSettings, Webhook
from tests.support.outbox_driver import OutboxDriver
from tests.support.webhook_accounts import HERS, OURS, Running

ANN, DEPLOY = Principal("ann", scope=Scope(owner="ann")), Principal("deploy")


def add_account(data_dir, who):
    settings = {"roles": ["subscriber"], "owner": who.scope.owner, **new_secrets()[0]}
    Accounts(data_dir).answer({"action": "add", "name": who.account, "settings": settings})


@pytest.fixture
def start(tmp_path):
    @contextlib.contextmanager
    def started():
        with OutboxDriver(tmp_path) as outbox:
            yield (running := Running(tmp_path, outbox))
            running.handler.tick()

    for who in ANN, DEPLOY:
        add_account(tmp_path, who)
    return started


@pytest.mark.parametrize(
    ("first", "second", "changes", "is_new"),
    [
        (ANN, LOCAL_OWNER, {"owners": None}, True),
        (ANN, LOCAL_OWNER, {"webhook": OURS}, True),
        (LOCAL_OWNER, ANN, {"webhook": OURS}, True),
        (DEPLOY, LOCAL_OWNER, {"webhook": OURS}, True),
        (ANN, LOCAL_OWNER, {"attempts_max": 3}, False),
        (ANN, ANN, {"webhook": OURS}, False),
        (DEPLOY, LOCAL_OWNER, {"owners": None}, False),
        (LOCAL_OWNER, LOCAL_OWNER, {"owners": None, "webhook": OURS}, False),
    ],
)
def test_only_a_takeover_replaces_the_secret(start, first, second, changes, is_new):
    settings = {"owners": ["ann"], "webhook": HERS}
    with start() as one:
        known = {one.ask(first, "put", settings=settings)["secret"], one.ask(first, "rotate")["secret"]}
        assert ("secret" in one.ask(second, "put", settings=settings | changes)) == is_new
        assert known.isdisjoint([one.defined.secret, one.defined.previous_secret]) == is_new


@pytest.mark.parametrize(
    ("changes", "is_ended"),
    [({"owners": None}, True), ({"webhook": OURS}, True), ({"attempts_max": 3}, False)],
)
def test_a_takeover_after_a_rotation_ends_the_old_secret(start, changes, is_ended):
    settings = {"owners": ["ann"], "webhook": HERS}
    with start() as one:
        hers = one.ask(ANN, "put", settings=settings)["secret"]
        ours = one.ask(LOCAL_OWNER, "rotate")["secret"]
        one.ask(LOCAL_OWNER, "put", settings=settings | changes)
        assert (one.defined.secret, one.defined.previous_secret) == (ours, None if is_ended else hers)


def test_a_revoked_accounts_webhook_stays_suspended_until_someone_adopts_it(start, tmp_path):
    with start() as one:
        one.ask(ANN, "put", settings={"webhook": HERS})
        one.ask(LOCAL_OWNER, "put", settings={"webhook": HERS, "owners": ["ann"], "attempts_max": 3})
        assert one.revoke("ann") == ["q"]
    add_account(tmp_path, ANN)
    with start() as one:
        assert "`ann`" in one.defined.suspended
        one.revoke("ann")
        assert one.ask(DEPLOY, "resume")["suspended"] is None
    with start() as one:
        assert one.defined.suspended is None and one.revoke("deploy") == ["q"]
        assert "secret" in one.ask(LOCAL_OWNER, "put", settings={"webhook": OURS})
        assert one.defined.suspended is None


def test_a_revocation_during_a_write_or_a_stop_suspends_too(start, tmp_path):
    with start() as one:
        one.send(ANN, "put", settings={"webhook": HERS})
        one.revoke("ann")
        assert "`ann`" in one.result()["suspended"]
        one.ask(DEPLOY, "resume")
    Accounts(tmp_path).answer({"action": "revoke", "name": "deploy"})
    with start() as one:
        assert "`deploy`" in one.defined.suspended


def test_a_webhook_of_an_earlier_release_counts_as_the_bound_accounts(start, tmp_path):
    settings = QueueSettings(owners=("ann",), webhook=Webhook(**HERS))
    stored = {"tenant": "default", "token": "t", "settings": settings, "secret": "s", "sole_owner": "ann"}

    def define(number):
        return msgspec.msgpack.decode(msgspec.msgpack.encode({"number": number, **stored}), type=Definition)

    with start() as one:
        queue = one.outbox.service.create("", "q", define, bool)
        one.outbox.until(lambda: queue.is_open)
    for _ in range(2):
        with contextlib.closing(OutboxStore(tmp_path, "full")) as store:
            migrate_queues(store, Accounts(tmp_path).bound_owners())
    with start() as one:
        assert not one.defined.is_bound, "a guess must not make it drop notifications at a quota"
        assert one.revoke("ann") == ["q"]
        assert "secret" in one.ask(LOCAL_OWNER, "put", settings={"webhook": OURS})


@pytest.mark.parametrize(
    ("steps", "drops"),
    [
        ([(LOCAL_OWNER, "put", {})], False),
        ([(DEPLOY, "put", {}), (ANN, "resume", {}), (ANN, "rotate", {})], False),
        ([(ANN, "put", {})], True),
        ([(DEPLOY, "put", {}), (ANN, "put", {})], True),
        ([(ANN, "put", {}), (DEPLOY, "put", {"attempts_max": 3})], True),
        ([(ANN, "put", {}), (DEPLOY, "put", {"on_full": "refuse"})], False),
        ([(ANN, "put", {}), (DEPLOY, "put", {"owners": ["ann", "bob"]}), (DEPLOY, "put", {})], False),
    ],
)
def test_only_a_bound_accounts_queue_drops_at_a_backlog_quota(start, steps, drops):
    with start() as one:
        for who, action, changes in steps:
            one.ask(who, action, settings={"owners": ["ann"], "webhook": HERS} | changes)
        one.outbox.publish("b", list(range(30)))
    with start() as one:
        outbox = one.outbox.service.outbox
        quotas = PublishQuotas(SimpleNamespace(quotas={"default": {"durable_backlog": 5}}), outbox)
        with contextlib.nullcontext() if drops else pytest.raises(QuotaError):
            quotas.check("default", 1, 0.0)
        assert (bool(outbox.dropped.total()), quotas.blocked_count()) == (drops, not drops)


def test_a_command_resent_after_a_restart_gets_its_first_reply(start, monkeypatch):
    commands = [
        (ANN, "put", {"settings": {"webhook": HERS}, "if_tag": ""}),
        (ANN, "put", {"settings": {"webhook": OURS}}),
        (DEPLOY, "put", {"settings": {"webhook": HERS}}),
        (DEPLOY, "rotate", {}),
    ]
    for who, action, fields in commands:
        with start() as one:
            first, defined = one.ask(who, action, "same", **fields), one.defined
        with start() as one:
            assert (one.ask(who, action, "same", **fields), one.defined) == (first, defined)
    with start() as one:
        secrets = {first["secret"], one.ask(LOCAL_OWNER, "rotate", "same")["secret"]}
        monkeypatch.setattr(queues, "KEPT_S", 0.0)
        assert len(secrets | {one.ask(LOCAL_OWNER, "rotate", "same")["secret"]}) == 3
