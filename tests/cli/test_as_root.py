"""Root leaves nothing in the folders of another user's cluster, and other users are told the way in."""

import contextlib
import json
import os
import pwd
import shlex
import shutil
import subprocess
import sys
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import pytest

from pubsub_cluster import AuthenticationError, CallerError, Client
from pubsub_cluster.gateway.login_links import new_login_link, redeem
from pubsub_cluster.system.users import as_owner_of
from pubsub_cluster.workers.kernels import _cache, _compiler
from tests.support.command_steps import RULES, STEPS, TYPED, output_of
from tests.support.commands import run
from tests.support.operator_shell import ROOT

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as other users")

NOBODY = pwd.getpwnam("nobody")
AS_NOBODY = {"user": NOBODY.pw_uid, "group": NOBODY.pw_gid, "extra_groups": []}
START = "start --detach --workers 1 --no-pin --http 127.0.0.1:0 --durability normal"
LEFT_OUT = ("listen", "bench", "reproduce", "stop")  # they wait for events, use no cluster, or come last


@dataclass
class Service:
    home: Path
    python: str

    def run(self, line, as_root=False):
        """Run a command in a new process. Root gets a cache of the service that is still empty."""
        variables = {"PUBSUB_CLUSTER_CACHE": str(self.home / "empty-cache")}
        if not as_root:
            variables = {"PUBSUB_CLUSTER_CACHE": str(self.home / "cache"), **import_variables()}
        command = [sys.executable if as_root else self.python, "-m", "pubsub_cluster.cli", *shlex.split(line)]
        options = {"capture_output": True, "text": True, "timeout": 300, **({} if as_root else AS_NOBODY)}
        return subprocess.run(command, env=os.environ | variables, **options)

    def files_of_root(self):
        return [path for path in self.home.rglob("*") if 0 in (path.lstat().st_uid, path.lstat().st_gid)]


def import_variables():
    folders = [str(ROOT), *(one for one in sys.path if one.endswith("site-packages"))]
    return {"PYTHONPATH": os.pathsep.join(folders)}


def python_for_nobody():
    """This interpreter may lie in root's home. The system's will do, if it has the same version."""
    for python in sys.executable, "/usr/bin/python{}.{}".format(*sys.version_info):
        with contextlib.suppress(OSError, subprocess.CalledProcessError):
            command = [python, "-c", "import pubsub_cluster.client"]
            subprocess.run(command, env=import_variables(), cwd="/", check=True, **AS_NOBODY)
            return python
    pytest.skip("the user nobody cannot read this Python or this checkout")


def give_away(folder):
    for path in folder, *folder.rglob("*"):
        os.chown(path, NOBODY.pw_uid, NOBODY.pw_gid)
    return folder


@pytest.fixture
def service(tmp_data_dir, monkeypatch):
    """A running cluster of the user nobody. Commands go to it, and the current folder is that user's."""
    found = Service(tmp_data_dir, python_for_nobody())
    (tmp_data_dir / "empty-cache").mkdir()
    (kernels := tmp_data_dir / "cache" / "kernels").mkdir(parents=True)
    for name in (name for kernel in _compiler.KERNELS for name in kernel.cache_files()):
        shutil.copy(next(one / name for one in _cache.STORE.folders if (one / name).exists()), kernels)
    (tmp_data_dir / "rules.ndjson").write_text(json.dumps(RULES))
    monkeypatch.chdir(give_away(tmp_data_dir))
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_data_dir / "data"))
    started = found.run(START)
    assert started.returncode == 0, started.stderr
    yield found
    run("stop", "--timeout", 120)


def run_everything_as_root(service):
    """Return the lines that succeed. The others lack the history that they were written for."""
    lines = [line for line, _, _ in STEPS if not line.startswith(LEFT_OUT) and TYPED not in line]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PUBSUB_CLUSTER_CACHE", str(service.home / "empty-cache"))
        lines = ["backup --rules-only backup.packed", "login --token", *lines]
        worked = {line for line in lines if output_of(shlex.split(line), "")[0] == 0}
    assert service.run(f"{START} --site-credentials site.json", as_root=True).returncode == 1
    return worked


def sign_in(link):
    url, _, code = link.strip().partition("/#login=")
    body, headers = json.dumps({"code": code}).encode(), {"content-type": "application/json"}
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(urllib.request.Request(f"{url}/v1/login", body, headers), timeout=60) as reply:
        return reply.status


@pytest.mark.cluster
def test_no_command_of_root_leaves_a_file_of_root(service):
    worked = run_everything_as_root(service)
    assert {"login", "verify", "scrub", "backup full", "account rotate bob", "tune now"} <= worked
    assert service.files_of_root() == []
    assert sign_in(run("login").stdout) == sign_in(service.run("login").stdout) == 200

    assert run("stop", "--timeout", 120).exit_code == 0
    run_everything_as_root(service)
    assert service.files_of_root() == []
    for line in "account add site --role publisher", "doctor", "start":
        refused = run(*line.split())
        assert refused.exit_code == 1 and "sudo -u nobody pubsub-cluster" in refused.stdout + refused.stderr


@pytest.mark.cluster
def test_root_fills_the_services_cache_as_the_service(service):
    def precompile():
        command = [service.python, "-m", "pubsub_cluster.cli", "precompile", "--json"]
        variables = {"PUBSUB_CLUSTER_CACHE": str(kernels.parent), **import_variables()}
        return json.loads(subprocess.check_output(command, env=os.environ | variables, timeout=500))

    kernels = service.home / "cache" / "kernels"
    min((kernels / name for name in precompile()["files"]), key=os.path.getsize).unlink()
    assert precompile()["compiled"] == 1 and service.files_of_root() == []


def test_a_login_does_not_follow_the_owners_link_with_the_rights_of_root(tmp_data_dir, tmp_path):
    (old := tmp_path / "old").touch()
    os.utime(old, (0, 0))
    (tmp_data_dir / "logins").symlink_to(tmp_path)
    os.lchown(tmp_data_dir / "logins", NOBODY.pw_uid, NOBODY.pw_gid)
    os.chown(tmp_data_dir, NOBODY.pw_uid, NOBODY.pw_gid)
    before = os.geteuid(), os.getegid(), os.getgroups()
    with pytest.raises(OSError, match="logins"):
        new_login_link(tmp_data_dir, "")
    assert list(tmp_path.iterdir()) == [old]
    assert (os.geteuid(), os.getegid(), os.getgroups()) == before


def test_the_groups_are_left_alone_on_macos(tmp_path, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.system.users.IS_MACOS", True)
    monkeypatch.delattr(os, "setgroups")
    with as_owner_of(give_away(tmp_path)):
        assert os.geteuid() != 0


def test_a_logins_folder_of_root_gives_a_remedy_that_works(tmp_data_dir):
    (folder := give_away(tmp_data_dir) / "logins").mkdir(0o700)
    with as_owner_of(tmp_data_dir), pytest.raises(AuthenticationError, match="pubsub-cluster login"):
        redeem(tmp_data_dir, "code")
    with pytest.raises(CallerError, match=f"sudo rm -r {folder}"):
        new_login_link(tmp_data_dir, "")
    folder.rmdir()
    code = new_login_link(tmp_data_dir, "").partition("=")[2]
    with as_owner_of(tmp_data_dir):
        redeem(tmp_data_dir, code)


def test_another_user_is_pointed_to_accounts_and_to_the_group(tmp_data_dir, tmp_path, monkeypatch):
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_data_dir))
    assert "no cluster is running" in run("status").stderr  # and imports what nobody may be unable to read
    with Client(timeout_s=0.2) as client, as_owner_of(give_away(tmp_path)):
        with pytest.raises(AuthenticationError, match=r"account.*PUBSUB_CLUSTER_ENDPOINT"):
            client.status()
        assert "PUBSUB_CLUSTER_CREDENTIALS" in run("status").stderr
        with pytest.raises(CallerError, match="Add this user to the group"):
            Client(credentials=tmp_data_dir / "site.json")
