"""Rights, tenants and quotas in a running cluster, over the local socket and over TCP."""

import contextlib
import itertools
import random
import time

import numpy as np
import pytest

from pubsub_cluster import (
    AuthenticationError,
    CallerError,
    Client,
    Cluster,
    DuplicateIdError,
    ForbiddenError,
    QuotaError,
    UnknownIdError,
)
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE, qualified, tenant_key
from pubsub_cluster.client import session
from pubsub_cluster.client.blocking import run
from pubsub_cluster.coordinator.requests import DECLARATIONS
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.messages import Op
from tests.external.servers import free_ports
from tests.support.clusters import next_generation, stopped, wait_until
from tests.support.proxy import tcp_cluster

pytestmark = pytest.mark.cluster

TIMEOUT_S = 60.0
ROLES = ("publisher", "subscriber", "operator")
# The roles that may send it, by initial; O is an operator of the default tenant. No request has an effect.
REQUESTS = {
    "hello": ("pso", {"client": "c", "version": 1}),
    "ping": ("pso", {}),
    "whoami": ("pso", {}),
    "schema show": ("pso", {"action": "show"}),
    "publish": ("p", {"batch": {}, "batch_id": "b", "publisher": "p"}),
    "subscribe": ("s", {"items": []}),
    "update": ("s", {"items": []}),
    "unsubscribe": ("s", {"ids": []}),
    "listen": ("s", {"owner": "nobody"}),
    "unlisten": ("s", {"owner": "nobody"}),
    "acknowledge": ("s", {"number": 0, "sequence": 0}),
    "forget": ("s", {"owner": "nobody", "durable": "d"}),
    "queue": ("s", {"action": "delete", "name": "none"}),
    "receive": ("s", {"name": "none"}),
    "settle": ("s", {"action": "ack", "name": "none", "receipts": []}),
    **{
        f"queue {action}": ("so", {"action": action, "name": "none"})
        for action in ("get", "list", "dead", "replay", "purge", "resume", "waiting", "skip", "discard")
    },
    "queue active": ("so", {"action": "active", "name": "none"}),
    "queue count": ("so", {"action": "count", "name": "none"}),
    "queue resume_all": ("o", {"action": "resume_all"}),
    "queue clock": ("o", {"action": "clock"}),
    "queue watch": ("", {"action": "watch", "after": -1}),
    "queue suspend": ("", {"action": "suspend", "name": "none"}),
    "apply": ("s", {"name": "none", "size": 0, "checksum": 0}),
    "sets": ("so", {}),
    "describe": ("so", {"ids": []}),
    "list": ("so", {}),
    "stats": ("so", {"kind": "owner"}),
    "sample": ("so", {}),
    "changes": ("so", {}),
    "rows": ("so", {}),
    "orders": ("p", {}),
    "bookmarks": ("p", {"values": {}}),
    "explain": ("so", {"id": "none", "holds": True}),
    "previous": ("so", {}),
    "search": ("so", {"text": ""}),
    "history": ("o", {}),
    "tail": ("o", {}),
    "status": ("o", {}),
    "listen all": ("s", {"all": True}),
    "listen unmatched": ("o", {"unmatched": True}),
    "unlisten unmatched": ("o", {"unmatched": True}),
    "stats group": ("O", {"kind": "group"}),
    "tune show": ("O", {"action": "show"}),
    "tune": ("O", {"action": "set"}),
    "schema": ("O", {"action": "add_type"}),
    "resize": ("O", {"shards": 0, "replicas": 0}),
    "tune import_statistics": ("", {"action": "import_statistics"}),
    "backup": ("", {"path": 0}),
    "restore": ("", {"path": 0}),
    "scrub": ("", {}),
    "erase": ("s", {"owner": "nobody"}),
    "verify": ("", {"sample": "none"}),
    "job": ("", {"job": -1}),
    "account": ("", {"action": "list"}),
    "stop": ("", {}),
}
_numbers = itertools.count()


def new_cluster():
    return tcp_cluster(snapshot_after=50)


@pytest.fixture(scope="module")
def cluster():
    with new_cluster() as started:
        yield started


@pytest.fixture
def owner(cluster):
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        yield client
        client.unsubscribe_many([one.id for one in client.subscriptions()])


@pytest.fixture(params=["tcp", "ipc"])
def login(request, cluster, owner):
    """Return a function that connects a new account, by default of a new tenant."""
    with contextlib.ExitStack() as clients:

        def connect(tenant=None, roles=ROLES, **rights):
            name = f"n{next(_numbers)}"
            made = owner.account_add(name, tenant=tenant or name, roles=roles, **rights)
            endpoint = cluster.config.listen if request.param == "tcp" else None
            client = cluster.client(endpoint=endpoint, credentials=made, timeout_s=TIMEOUT_S, publisher="p")
            return clients.enter_context(client)

        yield connect


def ask(client, op, fields):
    return run(client._session.ask(Op(op), fields))


def permitted(client, requests=REQUESTS, denial=ForbiddenError):
    found = set(requests)
    for name in requests:
        try:
            ask(client, name.split()[0], REQUESTS[name][1])
        except CallerError as error:
            if isinstance(error, denial):
                found.remove(name)
    return found


def matched(client, event, **options):
    return client.publish([event], ids=True, **options).ids_of(0)


def test_every_request_type_has_a_rule_and_a_case():
    variants = {f"{op} {variant}" for op, declared in DECLARATIONS.items() for variant in declared.variants}
    assert set(Op) | variants == set(REQUESTS)


@pytest.mark.parametrize("tenant", ["default", "acme"])
@pytest.mark.parametrize("role", ROLES)
def test_each_role_may_send_exactly_its_requests(login, role, tenant):
    allowed = {
        name
        for name, (who, _) in REQUESTS.items()
        if role[0] in (who.lower() if tenant == "default" else who)
    }
    assert permitted(login(tenant, [role])) == allowed
    for_operators = {name for name, (who, _) in REQUESTS.items() if who in ("o", "O")}
    assert permitted(login(tenant, [role], owner="nobody")) == allowed - for_operators - {
        "listen all",
        "apply",
        "sets",
    }


@pytest.mark.parametrize("action", ["account_revoke", "account_rotate"])
def test_open_connection_loses_revoked_rights(login, owner, action):
    client = login()
    other = login(client.whoami()["tenant"])
    client.subscribe("x = 1")
    listeners = [client.listen("default", durable=name, timeout_s=TIMEOUT_S) for name in (None, "d")]
    listeners.append(client.listen_unmatched(timeout_s=TIMEOUT_S))
    getattr(owner, action)(client.whoami()["account"])
    other.publish([{"x": 1}, {"x": 2}])
    assert permitted(client, denial=AuthenticationError) == set()
    for listener in listeners:
        with pytest.raises(AuthenticationError):
            next(iter(listener))


def test_a_revoked_accounts_waiting_receive_takes_nothing(login, owner):
    client = login()
    name, tenant = (client.whoami()[key] for key in ("account", "tenant"))
    other = login(tenant)
    client.subscribe("x = 1")
    client.queue_put("q")
    client.queue_put("hook", owners=["nobody"], webhook={"url": "https://hook.invalid/"})
    waiting = run(client._session.send(Op.RECEIVE, {"name": "q", "wait_s": 60}))
    client.ping()
    assert owner.account_revoke(name)["suspended_queues"] == ["hook"]
    other.publish([{"x": 1}])
    assert [item.attempt for item in other.queue_receive("q", wait_s=TIMEOUT_S)] == [1]
    assert name in other.queue_get("hook")["suspended"] and other.queue_delete("hook")
    with pytest.raises(AuthenticationError):
        client.ping()
    assert waiting.reply is None


def test_a_discard_that_runs_again_leaves_newer_notifications(login, monkeypatch):
    client, sent = login(), []
    client.subscribe("x = 1")
    client.queue_put("q")
    client.publish([{"x": 1}])
    original = client._session.send
    with monkeypatch.context() as patch:
        patch.setattr(type(client._session), "send", lambda _, *asked: sent.append(asked) or original(*asked))
        assert client.queue_discard("q", all_owners=True) == 1
    client.publish([{"x": 1}])
    ask(client, *sent[-1])  # under a new id, so the cluster does not know it, as after a restart
    assert client.queue_get("q")["backlog"] == 1


def test_a_bound_accounts_unread_receiver_does_not_use_up_the_backlog_quota(login, owner):
    client = login()
    tenant = client.whoami()["tenant"]
    owner.quota(tenant, durable_backlog=2)
    ask(login(tenant, owner="ann"), "listen", {"owner": "ann", "durable": "d"})
    client.subscribe("x = 1", owner="ann")
    for _ in range(5):
        client.publish([{"x": 1}])
    assert client.status()["durable_receivers"]["dropped"] == 3


@pytest.mark.parametrize("token", ["", "wrong", "\ud800", "x" * 1_000], ids=len)
def test_an_unknown_token_is_refused(cluster, token):
    with cluster.client(token=token, timeout_s=TIMEOUT_S) as client, pytest.raises(AuthenticationError):
        client.ping()


def test_an_endpoint_may_be_the_first_argument(cluster, owner):
    made = owner.account_add("positional", tenant="positional", roles=ROLES)
    with Client(cluster.config.listen, credentials=made, timeout_s=TIMEOUT_S) as client:
        client.subscribe("x = 1", id="remote")
        assert matched(client, {"x": 1}) == ["remote"]


def test_each_tenant_matches_as_if_it_were_alone(cluster, login, owner):
    draw = random.Random(1)
    atoms = ["x = 1", "x > 1", "NOT y = 2", "NOT EXISTS z", 'ANY ATTRIBUTE CONTAINS "n"', "y IN (1, 3)"]
    atoms.append("x + y > 2")
    program = " AND ".join(f"(x != {n + 3} OR y = {n})" for n in range(12))
    tenants = [(client, NaiveMatcher()) for client in (login(), login(), login("default"))]
    columns = {"x": np.arange(9) % 3, "y": np.arange(9) // 3}
    rows = [{"x": n % 3, "y": n // 3} for n in range(9)]
    forged = tenant_key(tenants[0][0].whoami()["tenant"])
    odd = [{}, {"z": "no"}, {"x": [1, 2]}, {"x": 1, TENANT_ATTRIBUTE: forged}]
    batches = [(columns, rows), ({**columns, TENANT_ATTRIBUTE: np.full(9, forged)}, rows)]
    batches += [(events, events) for events in (rows, odd, [{}], [{}, {}], [{"x": 2**63}])]

    def subscribe(prefix):
        for client, naive in tenants:
            texts = [draw.choice([" AND ", " OR "]).join(draw.sample(atoms, 2)) for _ in range(20)]
            items = [{"id": f"{prefix}{n}", "expr": text} for n, text in enumerate([*texts, program])]
            client.subscribe_many([{**item, "expr": "x = 0"} for item in items[:5]] + items[5:])
            client.update_many(items[:5])
            for item in items:
                naive.subscribe(item["id"], parse_text(item["expr"], naive.schema, naive.limits))

    def check():
        cases = list(itertools.product(batches, tenants))
        with stopped(cluster):  # so that the tenants' batches are coalesced
            pending = [client.publish_soon(batch, ids=True) for (batch, _), (client, _) in cases]
            for client, _ in tenants:
                client.ping()
        for ((batch, events), (client, naive)), coalesced in zip(cases, pending, strict=True):
            for found in (coalesced.result(), client.publish(batch, ids=True)):
                assert [set(found.ids_of(n)) for n in range(len(events))] == [
                    set(naive.match(e)) for e in events
                ]

    subscribe("a")
    check()
    next_generation(owner)
    check()
    subscribe("b")
    check()
    assert owner.status()["self_check"]["differences"] == 0


def test_tenants_with_the_same_names_see_only_their_own(login):
    clients = [login(), login(), login("default")]
    name, listeners = f"same{next(_numbers)}", []
    for number, client in enumerate(clients):
        client.subscribe(f"{name} <= {number + 5}", id=name, owner=name, metadata={"of": number})
        listeners.append([client.listen(name, durable=one, timeout_s=TIMEOUT_S) for one in (None, "d")])
        listeners[-1] += [
            client.listen_unmatched(timeout_s=TIMEOUT_S),
            client.listen_all(timeout_s=TIMEOUT_S),
        ]
    until_us = int((time.time() + 600) * 1e6)
    for number, client in enumerate(clients):
        events = [{name: number, "by": f"<{number}>"}, {"by": f"<{number}>"}]
        assert client.publish(events, ids=True, batch_id=name, valid_until=until_us).ids == [name]
    for number, client in enumerate(clients):
        received = [next(iter(listener)) for listener in listeners[number]]
        assert [(one.event["by"], one.publisher, list(one.ids)) for one in received] == [
            (f"<{number}>", "p", ids) for ids in ([name], [name], [], [name])
        ]
        assert received[-1].owner == name
        assert [listener.queued_count for listener in listeners[number]] == [0, 0, 0, 0]
        assert [one.id for one in client.subscriptions()] == [name]
        (described,) = client.describe_many([name])
        assert (described["owner"], described["metadata"]) == (name, {"of": number})
        assert [(one["id"], one["matches"]) for one in client.stats("subscription")] == [(name, 1)]
        assert [one["matches"] for one in client.stats("owner") if one["owner"] == name] == [1]
        assert client.status()["durable_receivers"]["count"] == 1
        sample = bytes(ask(client, "sample", {}).buffers[0])
        assert [n for n in range(3) if b"<%d>" % n in sample] == [number]
        assert [one[name] for one in client.preview(f"{name} >= 0").examples] == [number]
        (made,) = ask(client, "subscribe", {"items": [{"expr": f"{name} >= 0"}]}).header["results"]
        assert [(one["publisher"], one["event"][name]) for one in made["retained"]["events"]] == [
            ("p", number)
        ]
        assert made["id"] == f"s{made['handle']}"
        client.unsubscribe(made["id"])
        assert ask(client, "listen", {"owner": "o", "records": True}).header["records"] is None
        client.forget(name, "d")


def test_tenant_cannot_access_another_tenants_ids_and_handles(login):
    first = login()
    first.subscribe("x = 1", id="mine")
    with pytest.raises(DuplicateIdError, match='seen "mine"'):
        first.subscribe("x = 1", id="mine")
    number = ask(first, "listen", {"owner": "default", "durable": "d"}).header["number"]
    stored = qualified(first.whoami()["tenant"], "mine")
    for other in (login(), login("default")):
        with pytest.raises(UnknownIdError):
            other.unsubscribe("mine")
        with pytest.raises(ForbiddenError):
            ask(other, "acknowledge", {"number": number, "sequence": 0})
        with pytest.raises(CallerError, match="reserved"):
            other.listen(stored)
        results = other.subscribe_many(
            [{"expr": "x = 1", key: stored} for key in ("id", "owner")], strict=False
        )
        results += other.update_many([{"expr": "x = 2", "id": stored}], strict=False)
        results += other.unsubscribe_many([stored], strict=False)
        assert all("reserved" in str(one) for one in results + other.describe_many([stored]))
    first.subscribe("x = 1", id="é" * 512)
    assert matched(first, {"x": 1}) == ["mine", "é" * 512]


def test_a_reply_is_replayed_only_to_its_account(login):
    clients = [login("replay"), login("replay"), login()]
    handles = []
    for client in clients * 2:
        client.hello()
        client._session.connection._client_id, client._session.connection._request_count = "same", 0
        handles.append(client.subscribe("x = 1").handle)
    assert len(set(handles)) == 3 and handles[:3] == handles[3:]


def test_an_account_with_an_owner_is_confined_to_it(login):
    ann = login(owner="ann")
    bob = login(ann.whoami()["tenant"], owner="bob")
    ann.subscribe("x = 1", id="a")
    bob.subscribe("x = 1", id="b")
    results = bob.subscribe_many([{"expr": "x = 1", "owner": "ann"}], strict=False) + bob.unsubscribe_many(
        ["a"], strict=False
    )
    results += bob.update_many([{"id": "a", "expr": "x = 2"}], strict=False) + bob.describe_many(["a"])
    assert [type(one) for one in results] == [ForbiddenError] * 4
    for op, fields in (("listen", {}), ("listen", {"durable": "d"}), ("forget", {"durable": "d"})):
        with pytest.raises(ForbiddenError):
            ask(bob, op, {"owner": "ann", **fields})
    assert matched(ann, {"x": 1}) == ["a"]
    assert (
        [one.id for one in bob.subscriptions()] == [one["id"] for one in bob.stats("subscription")] == ["b"]
    )
    assert bob.stats("owner", ["ann"]) == bob.stats("subscription", ["a"]) == []


def test_subscription_quota_counts_existing_subscriptions_and_allows_removals(login, owner):
    client = login()
    tenant, size = client.whoami()["tenant"], len('adefault"x = 10"')
    client.subscribe("x = 10", id="a")
    assert owner.quota(tenant, subscriptions=2)["usage"]["bytes"] == size
    results = client.subscribe_many([{"id": name, "expr": "x = 10"} for name in "bcd"], strict=False)
    assert [isinstance(one, QuotaError) for one in results] == [False, True, True]
    client.unsubscribe("b")
    client.subscribe("x = 10", id="c")
    owner.quota(tenant, bytes=size)
    with pytest.raises(QuotaError, match="bytes"):
        client.update("a", "x = 100")
    client.update("a", "x = 1")
    assert client.status()["usage"]["bytes"] == 2 * size - 1


def test_publish_quotas_refuse_only_their_tenant(cluster, login, owner):
    client, other = login(), login()
    tenant = client.whoami()["tenant"]
    owner.quota(tenant, durable_backlog=2)
    client.subscribe("x = 1")
    number = ask(client, "listen", {"owner": "default", "durable": "d"}).header["number"]
    client.publish([{"x": 1}] * 2)
    with pytest.raises(QuotaError, match="unacknowledged"):
        client.publish([{"x": 1}])
    with cluster.client(tenant=tenant, wait_for_quota=True, timeout_s=TIMEOUT_S) as patient:
        pending = patient.publish_soon([{"x": 1}], ids=True)
        patient.ping()
        ask(client, "acknowledge", {"number": number, "sequence": 2})
        assert len(pending.result().ids) == 1
    owner.quota(tenant, event_rate=1)
    for _ in range(2):  # a retry costs nothing
        client.publish({"x": np.zeros(1_000)}, batch_id="large")
    with pytest.raises(QuotaError) as refused:
        client.publish([{"x": 0}])
    assert 100 < refused.value.fields["retry_after_s"] <= 1_000
    assert matched(other, {"x": 1}) == []


def test_the_port_of_a_test_cluster_serves_only_the_tenants_of_tests(monkeypatch):
    monkeypatch.setattr(session, "SILENCE_S", 1.0)
    endpoint = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    with (
        Cluster(listen=endpoint, injected_clock=True, pin=False) as cluster,
        cluster.client(timeout_s=TIMEOUT_S) as owner,
        Client(endpoint, timeout_s=TIMEOUT_S) as stranger,
        Client(endpoint, tenant="pytest-1", timeout_s=TIMEOUT_S) as test,
    ):
        with pytest.raises(AuthenticationError, match="only the tenants of tests"):
            list(stranger.subscriptions())
        allowed = permitted(test)
        made = owner.account_add("ann", tenant="acme", roles=ROLES)
        with Client(endpoint, credentials=made, timeout_s=TIMEOUT_S) as account:
            assert permitted(account) == allowed
        with pytest.raises(AuthenticationError):
            test.ping()


def test_accounts_survive_a_crash_and_a_restore(tmp_path, monkeypatch, capfd):
    monkeypatch.setattr(session, "SILENCE_S", 1.0)
    monkeypatch.setenv("PUBSUB_CLUSTER_LOG_LEVEL", "info")
    with new_cluster() as cluster, contextlib.ExitStack() as stack:
        endpoint = cluster.config.listen

        def connect(endpoint=None, **options):
            return stack.enter_context(Client(cluster.data_dir, endpoint, 2 * TIMEOUT_S, **options))

        owner = connect()
        assert connect(token=owner.temporary_token()["token"]).whoami()["roles"] == sorted(ROLES)
        harmless = set(REQUESTS) - {"stop"}
        assert permitted(owner, harmless) == harmless
        owner.subscribe("x = 1", id="old")
        made = owner.account_add("ann", tenant="acme", roles=ROLES)
        with pytest.raises(CallerError, match="local socket"):
            connect(endpoint, token=made["token"])
        remote, local = connect(endpoint, credentials=made), connect(token=made["token"])
        remote.subscribe_many([{"id": f"n{n}", "expr": f"x = {n}"} for n in range(100)])
        wait_until(lambda: any((cluster.data_dir / "snapshots").glob("*.packed")), "a snapshot")
        local.subscribe("x <= 1", id="late")
        owner.quota("acme", subscriptions=101)
        owner.backup(tmp_path / "backup", full=False)

        def check():
            assert matched(local, {"x": 1}) == matched(remote, {"x": 1}) == ["n1", "late"]
            assert matched(owner, {"x": 1}) == ["old"]
            with pytest.raises(QuotaError):
                remote.subscribe("x = 1")

        cluster.kill()
        queued = local.publish_soon([{"x": 1}], ids=True)  # arrives before any new hello
        cluster.start()
        assert queued.result().ids == ["n1", "late"]
        check()
        verified = owner.verify()
        assert verified["differences"] == 0 and verified["matches"] > 0
        remote.unsubscribe("n1")
        owner.restore(tmp_path / "backup")
        check()
        owner.queue_put("mail")
        assert owner.queue_discard("mail", owner="bob") == 0
        owner.account_revoke("ann")
        for options in ({}, {"credentials": made}):
            with pytest.raises(AuthenticationError):
                connect(endpoint, **options).ping()
    log = capfd.readouterr().err
    assert "the local owner requested account action='revoke' name='ann'" in log
    assert "requested queue discard action='discard' name='mail' owner='bob'" in log
    assert "denied a connection to 127.0.0.1" in log
    assert made["token"] not in log


def test_bound_account_keeps_to_its_own_alarms_and_erasure_and_joins_no_set(login):
    tenant = f"n{next(_numbers)}"
    admin, ann = login(tenant), login(tenant, owner="ann")
    for name, owners in {"own": ["ann"], "shared": ["ann", "bob"]}.items():
        admin.queue_put(name, owners=owners, key="room", notify_cleared=True)
    for name in ("ann", "bob"):
        admin.subscribe("room > 0", id=name, owner=name)
    admin.publish([{"room": 1}])
    assert [alarm.id for alarm in ann.queue_active("own")] == ["ann"]
    for refused in (
        lambda: list(ann.queue_active("shared")),
        lambda: list(ann.queue_active("shared", "bob")),
        lambda: ann.erase_owner("bob"),
        lambda: ann.subscribe("room > 1", set="rules"),
        lambda: ann.subscribe("room > 1", id="ann", set="rules", replace=True),
    ):
        with pytest.raises(ForbiddenError):
            refused()
    assert ann.erase_owner("ann") == {"subscriptions": 1, "notifications": 2, "queues_kept": ["shared"]}
    assert [alarm.id for alarm in admin.queue_active("shared")] == ["bob"]
