"""A machine that boots for each test, with the checkout in /srv, and installed as the manual says."""

import fcntl
import shutil
import subprocess

import pytest

from tests.external.deploy.machine import BUILD_S_MAX, Machine, make_disk, what_is_missing
from tests.external.deploy.manual import recipe
from tests.support.operator_shell import ROOT

# Kernels take minutes, so the base image has those of the last run. `precompile` adds any that have changed.
BASE_IMAGE = """
docker image inspect python-stand-in >/dev/null || docker import --change "ENV PATH=$PATH" \
    /root/python-image.tar python-stand-in
mkdir -p /root/cache
printf 'FROM python-stand-in\\nCOPY . /opt/pubsub-cache' | docker build -t python:3.14-slim -f - /root/cache
"""
# The unit uses the image's kernels too, so it needs the same target processor.
SHARE_KERNELS = """
docker run --rm pubsub-cluster tar -C /opt/pubsub-cache -cf - kernels | tar -C /root/cache -xf -
docker run --rm pubsub-cluster env | grep ^NUMBA_ >/etc/numba
echo 'Defaults env_file=/etc/numba' >/etc/sudoers.d/numba
mkdir -p /etc/systemd/system/service.d
printf '[Service]\\nEnvironmentFile=/etc/numba\\n' >/etc/systemd/system/service.d/numba.conf
"""
LOGS = """
journalctl --boot --lines 40 --unit 'pubsub-cluster*' --unit job-board
docker ps --all --quiet | xargs -rn1 docker logs --tail 40
"""
CLEAN = """
set +e
systemctl disable --now pubsub-cluster pubsub-cluster-backup.timer
systemctl disable --now job-board
systemctl stop pubsub-cluster pubsub-cluster-backup
docker ps --all --quiet | xargs -r docker rm --force --volumes
docker volume prune --all --force
docker network prune --force
umount /var/lib/alerts-backups
rm -rf /etc/fstab /etc/systemd/system/{pubsub-cluster,job-board}* /etc/pubsub-cluster /root/site.json \
    /var/lib/{alerts*,job-board} /var/cache/alerts /var/backups/* /var/log/job-board
userdel --force alerts
systemctl daemon-reload
systemctl reset-failed
"""


def copy_checkout(target):
    shutil.rmtree(target, ignore_errors=True)
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")[:-1]:
        if (ROOT / name).exists():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name, follow_symlinks=False)


@pytest.fixture(scope="package")
def disk():
    if reason := what_is_missing():
        pytest.skip(reason)
    disk = make_disk()
    with open(disk.with_name("in-use"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # a second run waits
        copy_checkout(disk / "srv")
        yield disk


@pytest.fixture(scope="package")
def prepared(disk):
    machine = Machine(disk)
    try:
        machine.start()
        machine.run(CLEAN, status=None)  # after a run that was killed
        machine.run(BASE_IMAGE)
        machine.run(recipe("docker build").splitlines()[0], timeout_s=BUILD_S_MAX)
        machine.run(SHARE_KERNELS)
        machine.run(f"docker image prune --force; rm -rf /opt/alerts\n{recipe('python3.14 -m venv')}")
        machine.run("/opt/alerts/bin/pip install -c constraints.txt django pytest-django aiosmtpd")
    finally:
        machine.stop()
    return machine


@pytest.fixture
def machine(prepared):
    try:
        prepared.start()
        yield prepared
        print(prepared.run(LOGS, status=None))  # pytest shows this if the test has failed
        prepared.run(CLEAN, status=None)
    finally:
        prepared.stop()
