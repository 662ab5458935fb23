"""``start --site-credentials``: the site can get in until it is revoked, and nobody else ever can."""

import json
import os
import shutil
import socket
import stat
from contextlib import closing

import pytest
from click.testing import CliRunner

from pubsub_cluster import AuthenticationError, Client, Cluster, ReplyTimeoutError, StartError
from pubsub_cluster.cli.config_file import PATH_KEYS, command_config
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.access.account_file import write_accounts
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.system import fault_points
from tests.support.clusters import WAIT_S_MAX
from tests.support.proxy import LOOPBACK, Proxy, free_port

pytestmark = pytest.mark.cluster


class Site:
    def __init__(self, data_dir, folder):
        self.data_dir, self.file, self.port = data_dir, folder / "keys" / "site.json", free_port()
        self.endpoint = f"tcp://{LOOPBACK}:{self.port}"

    def cluster(self, data_dir=None):
        return Cluster(data_dir or self.data_dir, pin=False, listen=self.endpoint, site_credentials=self.file)

    def whoami(self, credentials):
        with Client(self.endpoint, credentials=credentials, timeout_s=WAIT_S_MAX) as client:
            return client.whoami()

    def check(self):
        """Return the account of the file, after checking that a client without a key is refused."""
        with pytest.raises(AuthenticationError):
            self.whoami(None)
        return self.whoami(self.file)

    def state(self):
        files = self.file, self.data_dir / "accounts.json"
        return [(one.read_bytes(), one.stat().st_ino) for one in files]


@pytest.fixture
def site(tmp_data_dir, tmp_path):
    return Site(tmp_data_dir, tmp_path)


@pytest.mark.real_start
def test_the_first_start_writes_a_file_for_the_group_and_later_ones_change_nothing(site):
    umask = os.umask(0o077)
    try:
        with site.cluster():
            who = site.check()
    finally:
        os.umask(umask)
    assert (who["account"], who["roles"]) == ("site", ["publisher", "subscriber"])
    assert [stat.S_IMODE(one.stat().st_mode) for one in (site.file, site.file.parent)] == [0o640, 0o750]
    before = site.state()
    with site.cluster():
        assert site.check() == who and site.state() == before


DAMAGE = {
    "missing": lambda site, client: site.file.unlink(),
    "empty": lambda site, client: site.file.write_text(""),
    "rotated": lambda site, client: client.account_rotate("site"),
    **{
        f"wrong {name}": lambda site, client, name=name: site.file.write_text(
            json.dumps(json.loads(site.file.read_text()) | {name: "0" * 40})
        )
        for name in ("server_key", "secret_key", "public_key", "token")
    },
}


def test_a_file_that_does_not_work_is_repaired(site):
    for damage in DAMAGE.values():
        with site.cluster() as cluster, cluster.client() as client:
            assert site.check()["account"] == "site"
            with Client(site.data_dir, credentials=site.file) as local:
                assert local.whoami()["account"] == "site", "by its token"
            before = site.file.read_text()
            damage(site, client)
    with site.cluster():
        assert site.check()["account"] == "site" and site.file.read_text() != before
    assert sorted(os.listdir(site.file.parent)) == ["site.json", "site.json.replaced-1"], (
        "the wrong server key"
    )


def test_an_operators_account_keeps_its_rights_and_other_contents_are_set_aside(site):
    site.file.parent.mkdir()
    with Cluster(site.data_dir, pin=False) as cluster, cluster.client() as client:
        client.account_add("site", roles=["publisher"], tenant="shop")
        site.file.write_text(json.dumps(client.account_add("mine", roles=["subscriber"])))
    with site.cluster():
        assert site.check()["account"] == "mine"
    site.file.write_text("my notes")
    with site.cluster():
        assert site.check() == {"account": "site", "tenant": "shop", "owner": None, "roles": ["publisher"]}
    assert site.file.with_name("site.json.replaced-1").read_text() == "my notes"


def test_the_file_works_after_a_recovery_and_a_restore_from_before_a_rotation(site, tmp_path):
    with site.cluster() as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.backup(tmp_path / "full", full=True)
        client.backup(tmp_path / "backup", full=False)
        site.file.write_text(json.dumps(client.account_rotate("site")))
        client.restore(tmp_path / "backup")
        assert site.check()["account"] == "site"
        site.file.write_text(json.dumps(client.account_rotate("site")))
    shutil.rmtree(site.data_dir)
    with site.cluster(shutil.copytree(tmp_path / "full", site.data_dir)):
        assert site.check()["account"] == "site"


@pytest.mark.real_start
@pytest.mark.parametrize("point", ["accounts.write", "site.write"])
@pytest.mark.parametrize("moment", ["before", "after"])
def test_a_crash_leaves_no_port_and_no_half_written_file(site, tmp_path, monkeypatch, moment, point):
    (points := tmp_path / "points").mkdir()
    (points / f"{moment}.{point}").touch()
    monkeypatch.setenv(fault_points.VARIABLE, str(points))
    with pytest.raises(StartError):
        site.cluster().start()
    assert not site.file.exists() or json.loads(site.file.read_text())["name"] == "site"
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((LOOPBACK, site.port))
    with site.cluster():
        assert site.check()["account"] == "site"


def test_a_file_that_cannot_be_written_refuses_the_start_and_keeps_the_old_key(site):
    with site.cluster():
        credentials = json.loads(site.file.read_text())
    site.file.unlink()
    site.file.with_name("site.json.part").mkdir()
    with pytest.raises(StartError, match="site's credentials"):
        site.cluster().start()
    with Cluster(site.data_dir, pin=False, listen=site.endpoint):
        assert site.whoami(credentials)["account"] == "site"


def test_a_client_without_a_key_is_told_so_although_the_clusters_greeting_is_lost(site):
    with site.cluster(), closing(Proxy(site.endpoint, delay_s=0.03)) as network:
        with pytest.raises(AuthenticationError, match="requires a key"), Client(network.endpoint) as client:
            client.ping()
        with (
            network.down(),
            Client(network.endpoint, timeout_s=0.5) as client,
            pytest.raises(ReplyTimeoutError),
        ):
            client.ping()


def test_a_port_without_an_account_is_refused(site):
    def check_refusal():
        with pytest.raises(StartError, match="needs an account"):
            Cluster(site.data_dir, pin=False, listen=site.endpoint).start()
        assert CliRunner().invoke(cli, doctor).exit_code == 1

    doctor = ["doctor", "--data", str(site.data_dir), "--listen", site.endpoint]
    check_refusal()
    assert CliRunner().invoke(cli, [*doctor, "--site-credentials", str(site.file)]).exit_code == 0
    with site.cluster():
        site.check()
    for name in "accounts.json", "server.key":
        (site.data_dir / name).unlink()
    check_refusal()
    with pytest.raises(StartError, match="not in this data directory"):
        site.cluster().start()


def test_a_revocation_outlasts_a_restart_the_file_and_each_kind_of_backup(site, tmp_path):
    def check_revoked(data_dir):
        with site.cluster(data_dir) as cluster, cluster.client() as client:
            assert client.account_list() == [] and not site.file.exists()

    with site.cluster() as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.account_revoke("site")
        client.quota("shop", subscriptions=5)  # it writes the accounts again
        client.backup(tmp_path / "full")
        client.backup(tmp_path / "rules", full=False)
        client.restore(tmp_path / "rules")
        with pytest.raises(AuthenticationError):
            site.whoami(site.file)
    with Cluster(tmp_path / "restored", pin=False) as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.restore(tmp_path / "rules")
    site.file.unlink()
    for data_dir in site.data_dir, tmp_path / "full", tmp_path / "restored":
        check_revoked(data_dir)
    add = ["account", "add", "site", "--role", "publisher", "--data", str(site.data_dir)]
    assert CliRunner().invoke(cli, add).exit_code == 0
    with site.cluster():
        assert site.check()["roles"] == ["publisher"]


@pytest.mark.parametrize(("name", "action"), [("site", "revoke"), ("mine", "revoke"), ("mine", "rotate")])
def test_the_reader_of_an_ended_key_does_not_become_the_site(site, name, action):
    site.file.parent.mkdir()
    with Cluster(site.data_dir, pin=False) as cluster, cluster.client() as client:
        site.file.write_text(json.dumps(client.account_add(name, roles=["publisher"], tenant="shop")))
        getattr(client, f"account_{action}")(name)
    stored = Accounts(site.data_dir)  # as in 0.8.0, which kept no record of a revocation
    write_accounts(site.data_dir, stored.by_name, stored.quotas, stored.server_key, False)
    before = site.state()
    with site.cluster():
        assert site.state() == before


def test_a_start_on_the_wrong_directory_loses_no_key(site, tmp_path):
    with site.cluster():
        credentials = site.file.read_text()
    for _ in range(2):
        with pytest.raises(StartError, match="not in this data directory"):
            site.cluster(tmp_path / "empty").start()
    with Cluster(tmp_path / "other", pin=False) as cluster, cluster.client() as client:
        client.account_add("shop", roles=["publisher"])
    with site.cluster(), pytest.raises(StartError, match="in use"):
        site.cluster(tmp_path / "other").start()
    assert site.file.read_text() == credentials
    with site.cluster(tmp_path / "other"):
        assert site.check()["account"] == "site"
    assert site.file.with_name("site.json.replaced-1").read_text() == credentials


def test_overrides_keep_the_other_limits(tmp_path):
    (tmp_path / "a.toml").write_text("[limits]\nevents_per_batch_max = 7\nsubscriptions_max = 8")
    (tmp_path / "b.toml").write_text("[limits]\nsubscriptions_max = 9")
    limits = command_config(tmp_path / "a.toml", {"data_dir": tmp_path}, tmp_path / "b.toml").limits
    assert (limits.events_per_batch_max, limits.subscriptions_max) == (7, 9)


@pytest.mark.parametrize("place", ["config", "options", "overrides"])
def test_a_path_may_begin_with_the_home_directory(tmp_path, monkeypatch, place):
    monkeypatch.setenv("HOME", str(home := tmp_path / "home"))
    home.mkdir()
    (home / "schema").write_text('{"attributes": [{"name": "price", "domain": "float"}]}')
    given = {name: f"~/{name}" for name in PATH_KEYS}
    (file := tmp_path / "c.toml").write_text("\n".join(f'{name} = "{one}"' for name, one in given.items()))
    options = {"data_dir": tmp_path, "http": "8080", **(given if place == "options" else {})}
    config = command_config(
        file if place == "config" else None, options, file if place == "overrides" else None
    )
    assert all(str(getattr(config, name)) == str(home / name) for name in given.keys() - {"schema"})
    assert "price" in str(config.schema.to_json())


def test_overrides_replace_the_size_as_a_whole(tmp_path):
    (tmp_path / "cluster.toml").write_text("shards = 2")
    config = command_config(None, {"data_dir": tmp_path, "workers": 1}, tmp_path / "cluster.toml")
    assert (config.shards, config.replicas) == (2, 1)


def test_a_file_of_overrides_wins_over_the_options_if_it_exists(tmp_path):
    options = {
        "data_dir": tmp_path,
        "workers": 1,
        "http": "127.0.0.1:8080",
        "site_credentials": "/keys/site.json",
    }
    assert command_config(None, options, tmp_path / "cluster.toml").http == "127.0.0.1:8080"
    (tmp_path / "cluster.toml").write_text('http = "127.0.0.1:9090"\nsite_credentials = "own.json"')
    config = command_config(None, options, tmp_path / "cluster.toml")
    assert (config.http, config.site_credentials) == ("127.0.0.1:9090", str(tmp_path / "own.json"))
    (tmp_path / "link.toml").symlink_to("missing")
    with pytest.raises(StartError, match="cannot be read"):
        command_config(None, options, tmp_path / "link.toml")
