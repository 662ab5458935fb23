"""Account files, credentials, the rate quota and the audit log, without a cluster."""

import json
import logging
import time

import pytest
from click.testing import CliRunner

from pubsub_cluster import CallerError, Client, QuotaError, StoreError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.access.account_file import ACCOUNTS_FILE, SERVER_KEY_FILE
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.audit import DENIALS_PER_INTERVAL_MAX, AuditLog
from pubsub_cluster.coordinator.access.control import AccessControl
from pubsub_cluster.coordinator.access.quotas import PublishQuotas
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.transport.peers import OPEN_TCP, TOKEN
from pubsub_cluster.protocol.access import new_secrets


def serves_tests(data_dir):
    return AccessControl(Accounts(data_dir), has_test_tenants=True).is_valid(OPEN_TCP + b"pytest-1")


def addition(name="ann", **settings):
    return {
        "action": "add",
        "name": name,
        "settings": {"roles": ["publisher"], **new_secrets()[0], **settings},
    }


def test_commands_work_before_the_first_start_and_store_no_secret(tmp_data_dir):
    def run(line):
        result = CliRunner().invoke(cli, [*line.split(), "--data", str(tmp_data_dir), "--json"])
        assert result.exit_code == 0, result.output
        return json.loads(result.stdout)

    first = run("account add ann --tenant acme --role subscriber --role publisher --owner ann")
    second = run("account rotate ann")
    assert {name for name in first if first[name] != second[name]} == {"public_key", "secret_key", "token"}
    assert run("account list")[0]["roles"] == ["publisher", "subscriber"]
    for path in tmp_data_dir.iterdir():
        assert second["token"] not in path.read_text() and second["secret_key"] not in path.read_text()
        assert path.stat().st_mode & 0o077 == 0
    run("quota acme --bytes 9 --event-rate 5")
    run("quota acme --bytes none")
    assert Accounts(tmp_data_dir).quotas == {"acme": {"event_rate": 5}}
    run("account revoke ann")
    assert run("account list") == []
    assert not serves_tests(tmp_data_dir)


def test_resent_account_creation_succeeds_but_a_duplicate_fails(tmp_path):
    request = addition()
    assert Accounts(tmp_path).answer(request) == Accounts(tmp_path).answer(request)
    with pytest.raises(CallerError, match="exists"):
        Accounts(tmp_path).answer(addition())


@pytest.mark.parametrize(
    "wrong",
    [
        {"name": "a b"},
        {"tenant": "a/b"},
        {"tenant": "a\n"},
        {"roles": []},
        {"roles": ["root"]},
        {"owner": ""},
    ],
)
def test_an_invalid_account_changes_nothing(tmp_path, wrong):
    with pytest.raises(CallerError):
        Accounts(tmp_path).answer(addition(**wrong))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("name", [ACCOUNTS_FILE, SERVER_KEY_FILE])
@pytest.mark.parametrize("contents", [None, b"", b"\xff{", b'{"format": 2}'])
def test_a_lost_or_damaged_file_never_opens_the_port(tmp_path, name, contents):
    Accounts(tmp_path).answer(addition())
    (tmp_path / name).unlink() if contents is None else (tmp_path / name).write_bytes(contents)
    if (name, contents) == (ACCOUNTS_FILE, None):
        assert not serves_tests(tmp_path)
    else:
        with pytest.raises(StoreError, match=name):
            Accounts(tmp_path)


def test_a_temporary_token_survives_a_restart_and_expires(tmp_path, monkeypatch):
    until_s = time.time() + 1_000
    request = addition(public_key=None, expires_at=until_s)
    Accounts(tmp_path).answer(request)
    access, token = AccessControl(Accounts(tmp_path)), TOKEN + request["settings"]["token_hash"].encode()
    assert access.is_valid(token) and serves_tests(tmp_path)
    monkeypatch.setattr(time, "time", lambda: until_s)
    assert not access.is_valid(token)


@pytest.mark.parametrize("contents", [b"", b"[]", b"{}", b'{"token": null}', b"\xff"])
def test_bad_credentials_do_not_fall_back_to_the_owners_rights(tmp_data_dir, tmp_path, contents):
    (tmp_path / "key.json").write_bytes(contents)
    with pytest.raises(CallerError, match="credentials"):
        Client(tmp_data_dir, credentials=tmp_path / "key.json")


def test_rate_quota_admits_a_large_batch_and_reports_the_delay(tmp_path):
    accounts = Accounts(tmp_path)
    accounts.quotas["acme"] = {"event_rate": 100}
    quotas = PublishQuotas(accounts, Outbox(OutboxQuotas()))
    quotas.check("acme", 300, 0.0)
    quotas.charge("acme", 300, 0.0)
    with pytest.raises(QuotaError) as refused:
        quotas.check("acme", 50, 1.0)
    assert refused.value.fields == {"limit_name": "event_rate", "retry_after_s": 1.5}
    quotas.check("other", 50, 1.0)
    quotas.check("acme", 50, 2.5)


def test_a_flood_of_denials_is_counted_in_few_lines(caplog):
    audit = AuditLog()
    with caplog.at_level(logging.INFO):
        for number in range(1_000):
            audit.denied(f"client {number % 500}", "stop", "no role")
        audit.tick(0.0)
    assert len(caplog.records) == 2 * DENIALS_PER_INTERVAL_MAX + 1
    assert sum(record.fields["count"] for record in caplog.records) == 1_000


def test_a_quota_for_a_misspelt_tenant_gets_a_note(tmp_data_dir):
    def run(line):
        return CliRunner().invoke(cli, [*line.split(), "--data", str(tmp_data_dir)]).stderr

    run("account add ann --tenant acme --role publisher")
    assert "has no account" in run("quota acmee --bytes 9")
    assert "has no account" not in run("quota acme --bytes 9")
