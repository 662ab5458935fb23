"""`deploy/pubsub-cluster-archive`, and the containers' recoveries from its archives."""

import re
import shutil

import pytest

from pubsub_cluster import Cluster
from tests.support.operator_shell import ARCHIVE_SCRIPT, ROOT, shell, write_program

pytestmark = pytest.mark.cluster
RUN = f"'{ARCHIVE_SCRIPT}' 'my archives' full"


def archives(folder):
    return sorted(one for one in (folder / "my archives").rglob("*") if one.is_file())


@pytest.fixture(scope="module")
def first_run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("archived")
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.queue_put("mail")
        client.subscribe("price < 100", owner="ann")
        client.publish({"price": 80})
        assert "Warning" not in shell(RUN, folder, cluster.data_dir)
    return folder


@pytest.fixture
def folder(first_run, tmp_path):
    """Has the backup `full`, and an old archive of it."""
    shutil.copytree(first_run, tmp_path, dirs_exist_ok=True)
    [archive] = archives(tmp_path)
    archive.rename(archive.with_name("20200101T000000Z.tar.gz"))
    return tmp_path


def run_remotely(folder, tar='"$@"', backup="true", **options):
    """Archive the existing backup through a stand-in for ``kubectl exec``."""
    write_program(folder / "remote", f'if [ "$1" = tar ]; then {tar}; else {backup}; fi')
    return shell(f"{RUN} remote", folder, folder / "unused", **options)


@pytest.mark.parametrize("year", [2021, 2999], ids=["as usual", "after the clock went back"])
def test_the_new_archive_and_the_latest_others_are_kept(folder, year):
    [old] = archives(folder)
    others = [shutil.copy(old, old.with_name(f"{year}010{day}T000000Z.tar.gz")) for day in (1, 2, 3)]
    own = shutil.copy(old, old.with_name("0-before-upgrade.tar.gz"))
    new = folder / re.search("Archived as (.+)", run_remotely(folder, KEEP="3"))[1]
    assert set(archives(folder)) == {new, own, *others[1:]}
    assert new.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"tar": '"$@" | head -c 1000'}, "cut short"),
        ({"tar": '"$@" | head -c -1'}, "cut short"),
        ({"tar": "true"}, "cut short"),
        ({"tar": '"$@"; false'}, ""),
        ({"backup": "false"}, ""),
        ({"tar": "sleep 600", "TIMEOUT_S": "1", "status": 124}, "timeout"),
        ({"KEEP": "0"}, "above 0"),
    ],
)
def test_a_failed_run_changes_no_archive(folder, fault, message):
    before = archives(folder)
    assert message in run_remotely(folder, **{"KEEP": "1", "status": 1, **fault})
    assert archives(folder) == before


def test_an_empty_cluster_displaces_no_archive_of_the_lost_one(folder):
    [good] = archives(folder)
    with Cluster(pin=False) as empty:
        for _ in range(2):
            assert "another cluster's archives" in shell(RUN, folder, empty.data_dir, KEEP="1")
    assert good.exists() and len(archives(folder)) == 2


@pytest.mark.parametrize(("program", "name"), [("docker", "data"), ("kubectl", "recovered")])
def test_after_a_containers_recovery_the_service_starts_suspended(folder, tmp_data_dir, program, name):
    manual = (ROOT / "docs/operations/deploy.md").read_text()
    commands = re.search(f"{program} .*(sh -ec '[^']+'.*)", manual)[1].replace(
        "/etc/pubsub-cluster", str(folder)
    )
    (folder / "cluster.toml").touch()
    tmp_data_dir.mkdir(exist_ok=True)
    data_dir = tmp_data_dir / name
    try:
        assert "from a backup of" in shell(commands, tmp_data_dir, data_dir, ARCHIVE=str(archives(folder)[0]))
    finally:
        shell("pubsub-cluster stop", folder, data_dir, status=None)
    with Cluster(data_dir, pin=False) as cluster, cluster.client() as client:
        assert not client.queue_receive("mail", wait_s=0)
        client.queue_resume_all()
        assert [one.owner for one in client.queue_receive("mail", wait_s=30)] == ["ann"]
