"""A Debian machine with systemd and a Docker engine, in namespaces and cgroups of its own.

It shares the host's kernel, has no route out, and keeps its disk between runs.

It needs root, debootstrap and 5 GB in ``~/.cache/pubsub-cluster-tests``. A change of the dependencies makes a
new machine there; delete the old folder yourself.
"""

import hashlib
import os
import shutil
import signal
import subprocess
import tomllib
from pathlib import Path

import psutil

from tests.external.downloads import cached
from tests.support.clusters import wait_until
from tests.support.operator_shell import ROOT

HERE = Path(__file__).parent
CGROUPS = Path("/sys/fs/cgroup")
PACKAGES = {"debootstrap": "debootstrap", "git": "git", "nsenter": "util-linux", "setpriv": "util-linux"}
NAMESPACES = ["--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup"]
SPARE_THE_HOST = ["setpriv", "--bounding-set", "-sys_module,-sys_time,-sys_rawio,-syslog"]
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
WAIT_S_MAX = 300
BUILD_S_MAX = 1800


def what_is_missing():
    """Return why this host cannot run the machine, or None."""
    needs = [f"the package {package}" for name, package in PACKAGES.items() if not shutil.which(name)]
    probe = ["unshare", *NAMESPACES, "--fork", "true"]
    if os.geteuid():
        needs.append("root")
    elif not needs and subprocess.run(probe, capture_output=True, timeout=WAIT_S_MAX).returncode:
        needs.append("the right to make namespaces, which a container has only if it is privileged")
    elif not all(os.access(group, os.W_OK) for group in _own_cgroups()):
        needs.append(f"the right to write to {CGROUPS}")
    return f"the deployment tests need {' and '.join(dict.fromkeys(needs))}" if needs else None


def _own_cgroups():
    """The folder of this process's group in each hierarchy."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        name = controllers.removeprefix("name=") or ("" if (CGROUPS / "cgroup.procs").exists() else "unified")
        if (CGROUPS / name).exists():
            yield CGROUPS / name / path.lstrip("/")


def make_disk():
    """Return the machine's root folder. It is made again when the recipe or the dependencies change."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    project = settings["project"]
    needs = [
        *settings["build-system"]["requires"],
        *project["dependencies"],
        "django",
        "pytest-django",
        "aiosmtpd",
    ]
    files = {
        "needs.txt": "\n".join(needs + project["optional-dependencies"]["http"]),
        "constraints.txt": (ROOT / "constraints.txt").read_text(),
        "make.sh": (HERE / "make.sh").read_text(),
    }

    def install(folder):
        folder.chmod(0o700)  # it has setuid programs that nobody updates
        for name, text in files.items():
            (folder / name).write_text(text)
        command = ["unshare", "--mount", "--pid", "--kill-child", "bash", "make.sh"]
        subprocess.run(command, cwd=folder, umask=0o022, check=True, timeout=BUILD_S_MAX)

    return cached(f"machine-{hashlib.sha256(repr(files).encode()).hexdigest()[:12]}", install) / "disk"


def _joining(groups):
    """The words that run a command in these cgroups."""
    return ["sh", "-ec", "".join(f"echo 0 >'{one}/cgroup.procs'; " for one in groups) + 'exec "$@"', "-"]


class Machine:
    def __init__(self, disk):
        self.disk = disk
        self._groups = [own / f"pubsub-cluster-tests-{os.getpid()}" for own in _own_cgroups()]
        self._unshare = self._systemd = None

    def start(self):
        for group in self._groups:
            _make_cgroup(group)
        boot = ["unshare", *NAMESPACES, "--kill-child", *SPARE_THE_HOST, "bash", HERE / "boot.sh", self.disk]
        self._unshare = psutil.Popen(
            [*_joining(self._groups), "setpriv", "--pdeathsig", "KILL", *boot],
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        wait_until(self._has_booted, "systemd runs", WAIT_S_MAX)
        for group in self._groups:
            _for_commands(group).mkdir(exist_ok=True)
        self.run("systemctl is-system-running --wait", status=None)

    def _has_booted(self):
        assert self._unshare.poll() is None, "the machine did not boot"
        [self._systemd] = self._unshare.children() or [None]
        return (
            self._systemd
            and self._systemd.name() == "systemd"
            and Path(f"/proc/{self._systemd.pid}/root/run/systemd/private").exists()
        )

    def stop(self):
        """Shut down in order, and kill what is left at the limit."""
        try:
            if self._systemd and self._systemd.is_running():
                self._systemd.send_signal(signal.SIGRTMIN + 4)  # systemd's signal to power off
                self._unshare.wait(WAIT_S_MAX)
        finally:
            if self._unshare and self._unshare.poll() is None:
                self._unshare.kill()
                self._unshare.wait(WAIT_S_MAX)
            wait_until(lambda: all(map(_remove_cgroup, self._groups)), "the cgroups are empty", WAIT_S_MAX)

    def reboot(self):
        self.stop()
        self.start()

    def run(self, commands, *, status=0, timeout_s=WAIT_S_MAX):
        """Run `commands` as root, check the exit status unless `status` is None, and return all output."""
        done = self._run(commands, timeout_s)
        assert status in (None, done.returncode), f"{commands}\nexited with {done.returncode}:\n{done.stdout}"
        return done.stdout.strip()

    def wait_for(self, commands):
        """Repeat `commands` until they succeed."""
        wait_until(
            lambda: self._run(f"sleep 1; {commands}", WAIT_S_MAX).returncode == 0, commands, WAIT_S_MAX
        )

    def _run(self, commands, timeout_s):
        enter = ["nsenter", "--target", str(self._systemd.pid), *NAMESPACES, *SPARE_THE_HOST]
        shell = ["env", "-i", "-C", "/srv", "HOME=/root", "LANG=C.UTF-8", f"PATH={PATH}", "bash", "-ec"]
        return subprocess.run(
            [*_joining(map(_for_commands, self._groups)), *enter, *shell, commands],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            umask=0o022,
            timeout=timeout_s,
        )


def _for_commands(group):
    """Cgroup v2 allows processes only in the leaves. In v1, systemd removes empty leaves while it boots."""
    return group / "commands" if (group / "cgroup.subtree_control").exists() else group


def _make_cgroup(group):
    group.mkdir(exist_ok=True)
    for name in "cpuset.cpus", "cpuset.mems":  # in cgroup v1, a new group has none
        if group.is_relative_to(CGROUPS / "cpuset"):
            (group / name).write_text((group.parent / name).read_text())


def _remove_cgroup(group):
    for folder, _, _ in os.walk(group, topdown=False):
        try:
            os.rmdir(folder)
        except OSError:
            return False
    return True
