"""The recipes for systemd, with a real one as process 1."""

import pytest

from tests.external.deploy.machine import BUILD_S_MAX
from tests.external.deploy.manual import expect_mail, recipe, save_search

pytestmark = [pytest.mark.external, pytest.mark.timeout(2 * BUILD_S_MAX)]
AS_SERVICE = "sudo -u alerts env PUBSUB_CLUSTER_DATA=/var/lib/alerts PATH=/opt/alerts/bin pubsub-cluster"
BACKUPS = "/var/lib/alerts-backups"
KEY = "/var/lib/alerts-keys/site.json"
MAILS = "cat /var/log/job-board"
READY = "curl -sf 127.0.0.1:8080/readyz"
JOB_BOARD = """
[Service]
User=www-data
StateDirectory=job-board
Environment=JOB_BOARD_DATA=/var/lib/job-board
ExecStart=/opt/alerts/bin/python /srv/examples/job_board/manage.py demo
StandardOutput=append:/var/log/job-board
Restart=always

[Install]
WantedBy=multi-user.target
"""


@pytest.fixture
def service(machine):
    """The recipe has run, with the image's kernels in the cache. Tests start the backups themselves."""
    fill_cache = "cp -r /root/cache/kernels /var/cache/alerts; chown -R alerts: /var/cache/alerts/kernels"
    assert "#login=" in machine.run(recipe("useradd").replace("\nsudo", f"\n{fill_cache}\nsudo", 1))
    machine.run("systemctl disable --now pubsub-cluster-backup.timer")
    return machine


def archives(machine):
    return machine.run(f"find {BACKUPS} -name '*.tar.gz'").split()


def test_the_job_board_mails_as_another_user_through_a_reboot_and_a_recovery(service):
    unit = service.disk / "etc/systemd/system/job-board.service"
    unit.write_text(JOB_BOARD + recipe("SupplementaryGroups"))
    service.run("systemctl enable --now job-board")
    save_search(service)
    expect_mail(service, MAILS, "Python-first")

    as_site = "setpriv --reuid www-data --regid www-data --groups alerts"
    assert service.run(f"! {as_site} ls /var/lib/alerts {BACKUPS}").count("Permission denied") == 2
    assert "Permission denied" in service.run(f"! sudo -u www-data cat {KEY}")
    refusal = service.run(f"! {as_site} /opt/alerts/bin/pubsub-cluster list --endpoint tcp://127.0.0.1:7700")
    assert "the cluster requires a key" in refusal

    key = service.run(f"cat {KEY}")
    service.reboot()
    expect_mail(service, MAILS, "Python-rebooted")
    assert service.run(f"cat {KEY}") == key

    service.run("systemctl start pubsub-cluster-backup")
    [archive] = archives(service)
    service.run("systemctl disable --now pubsub-cluster; rm -r /var/lib/alerts /var/lib/alerts-keys")
    assert "from a backup of" in service.run(f"ARCHIVE={archive}\n{recipe('mkdir -m 700 /var/lib/alerts')}")
    service.run(f"{AS_SERVICE} queue resume --all; systemctl restart job-board")
    expect_mail(service, MAILS, "Python-recovered")
    assert service.run(f"cat {KEY}") != key


def test_a_failed_start_is_reported_and_repeated_until_the_settings_are_right(service):
    service.run("mkdir /etc/pubsub-cluster; echo 'no_such = 1' >/etc/pubsub-cluster/cluster.toml")
    service.run("! systemctl restart pubsub-cluster")
    service.wait_for("[ $(systemctl show --value -p NRestarts pubsub-cluster) -gt 6 ]")
    assert "no_such" in service.run("journalctl -u pubsub-cluster -p err --since -5min")
    service.run("""echo 'http = "127.0.0.1:8081"' >/etc/pubsub-cluster/cluster.toml""")
    service.wait_for("curl -sf 127.0.0.1:8081/readyz")


def test_only_backups_depend_on_their_volume(service):
    def set_volume(options):
        service.run(f"echo 'tmpfs {BACKUPS} tmpfs nofail,{options}' >/etc/fstab; systemctl daemon-reload")

    def check_that_only_the_backup_fails():
        service.run("! systemctl start pubsub-cluster-backup")
        assert service.run("systemctl is-failed pubsub-cluster-backup") == "failed"
        assert service.run(f"{READY} >/dev/null; ls -A {BACKUPS}") == ""

    set_volume("size=invalid")
    service.reboot()
    check_that_only_the_backup_fails()

    set_volume("size=100M")  # the cluster is already running, in a mount namespace of its own
    service.run(f"systemctl start {BACKUPS}; systemctl start pubsub-cluster-backup")
    assert len(archives(service)) == 1
    service.run(f"systemctl stop {BACKUPS}")
    check_that_only_the_backup_fails()


def test_a_backup_of_a_stopped_cluster_fails_visibly(service):
    service.run("systemctl stop pubsub-cluster; ! systemctl start pubsub-cluster-backup")
    assert service.run("systemctl is-failed pubsub-cluster-backup") == "failed"


def test_root_leaves_nothing_that_the_service_cannot_use(service):
    service.run(f"""
        export PATH=/opt/alerts/bin:$PATH PUBSUB_CLUSTER_DATA=/var/lib/alerts
        pubsub-cluster login
        pubsub-cluster-archive {BACKUPS}/archives {BACKUPS}/full
    """)
    assert service.run("find /var/lib/alerts* ! -user alerts") == ""
    service.run("systemctl start pubsub-cluster-backup")
    assert len(archives(service)) == 2


def test_the_backup_before_an_upgrade_has_a_place(service):
    command = recipe("backup --full", "operations/upgrade.md").strip().removeprefix("pubsub-cluster")
    service.run(f"{AS_SERVICE} {command}; test -s {BACKUPS}/before-upgrade/backup.json")
