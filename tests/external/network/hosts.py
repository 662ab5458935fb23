"""Separate hosts on one machine, joined by a bridge that can drop, delay and slow down their packets.

A proxy on loopback acknowledges every byte at once, so only real links show what the kernel retransmits.
There is no route out. The namespaces have no names: each is held by a process that ends when its standard
input closes, and takes the host's processes and shared memory with it, even if pytest is killed.
"""

import contextlib
import itertools
import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

from tests.support.clusters import wait_until

ROOT = Path(__file__).parents[3]
SUBNET = "10.77.0"
COMMAND_S_MAX = 120
# Headers and acknowledgements add about a tenth to a test's bytes, and a resend at least a third.
OVERHEAD_MAX = 1.3
PACKAGES = {
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "ip": "iproute2",
    "ss": "iproute2",
    "tc": "iproute2",
    "nft": "nftables",
    "vde_switch": "vde-switch",
    "wirefilter": "vde-wirefilter",
}
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
KERNEL_CHECK = """
ip link add br0 type bridge; ip link add near type veth peer name far; ip tuntap add tap0 mode tap
tc qdisc add dev near root tbf rate 1mbit burst 16kb latency 100ms; nft add table bridge faults
"""


def what_is_missing():
    """Return why this machine cannot make hosts, or None."""
    if packages := sorted({package for name, package in PACKAGES.items() if not shutil.which(name)}):
        return f"needs the packages {', '.join(packages)}"
    check = subprocess.run(
        [*UNSHARE, "sh", "-ec", KERNEL_CHECK], capture_output=True, text=True, timeout=COMMAND_S_MAX
    )
    return f"needs root and network namespaces: {check.stderr.strip()}" if check.returncode else None


class Namespace:
    """A network, mounts and process ids of its own."""

    def __init__(self, folder):
        folder.mkdir()
        self.folder, self._processes = folder, []
        # As process 1, the shell also collects orphans.
        hold = ["bash", "-c", "echo; while read -r; do :; done"]
        self._holder = subprocess.Popen([*UNSHARE, *hold], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline(), "a namespace could not be made"
        self.pid = self._holder.pid

    def start(self, *command, **options):
        """Start a command in the namespace's folder. By default its output goes to `log`."""
        enter = ["nsenter", f"-t{self.pid}", "-n", "-m", f"--pid=/proc/{self.pid}/ns/pid_for_children"]
        # A proxy of the machine cannot be reached from here.
        env = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        env["PYTHONPATH"] = str(ROOT)
        with (self.folder / "log").open("a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "text": True} | options
            command = [*enter, "env", "-C", self.folder, *command]
            process = subprocess.Popen(list(map(str, command)), env=env, **options)
        self._processes.append(process)
        return process

    def run(self, *command):
        """Return a command's output, once it has succeeded."""
        process = self.start(*command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = process.communicate(timeout=COMMAND_S_MAX)
        assert process.returncode == 0, f"{command}: {errors}"
        return output

    def shell(self, script):
        return self.run("sh", "-ec", script)

    @property
    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def close(self):
        self._holder.communicate(timeout=COMMAND_S_MAX)
        for process in self._processes:
            with contextlib.suppress(BrokenPipeError), process:  # closes its pipes
                process.wait(COMMAND_S_MAX)


class Network(Namespace):
    """The bridge. All faults happen here, so no host is told of them."""

    def __init__(self, folder):
        super().__init__(folder)
        self._numbers = itertools.count(1)
        self.shell("ip link add br0 up type bridge")

    @contextlib.contextmanager
    def host(self, mbit=None, round_trip_ms=None):
        with contextlib.closing(Host(self, next(self._numbers))) as host:
            host.plug_in()
            if mbit:
                host.limit(mbit)
            if round_trip_ms:
                host.delay(round_trip_ms)
            yield host


class Host(Namespace):
    def __init__(self, network, number):
        super().__init__(network.folder / f"host{number}")
        self._network, self._port = network, f"port{number}"
        self.address = f"{SUBNET}.{number}"

    def plug_in(self):
        self._network.shell(f"ip link add {self._port} up master br0 type veth peer name to{self._port}")
        # Outside the bridge's own process ids, which do not include this host's.
        move = ["ip", "link", "set", f"to{self._port}", "netns", str(self.pid), "name", "eth0"]
        subprocess.run(["nsenter", f"-t{self._network.pid}", "-n", *move], check=True, timeout=COMMAND_S_MAX)
        self.use_name_servers("127.0.0.1")
        # Single packets, as on a wire, and Linux's usual congestion control, whatever this machine's is.
        self.shell(
            f"""ip link set lo up; ip link set eth0 gso_max_segs 1 up
            ip address add {self.address}/24 dev eth0 noprefixroute
            ip route add {SUBNET}.0/24 dev eth0 congctl cubic
            mount -t tmpfs shm /dev/shm; mount --bind resolv.conf /etc/resolv.conf"""
        )

    def use_name_servers(self, *addresses):
        (self.folder / "resolv.conf").write_text("".join(f"nameserver {one}\n" for one in addresses))

    def limit(self, mbit):
        limit = f"root tbf rate {int(mbit * 1000)}kbit burst 16kb latency 100ms"
        self._network.shell(f"tc qdisc add dev {self._port} {limit}")
        self.shell(f"tc qdisc add dev eth0 {limit}")

    def delay(self, round_trip_ms):
        """Pass the host's packets through `wirefilter`, because some kernels lack `netem`."""
        port, network = self._port, self._network
        network.shell(
            f"""ip tuntap add a{port} mode tap; ip tuntap add b{port} mode tap
            ip link add br{port} up type bridge; ip link set {port} master br{port}
            ip link set a{port} up master br{port}; ip link set b{port} up master br0
            vde_switch --daemon --hub --tap a{port} --sock "$PWD/{port}" >/dev/null 2>&1"""
        )
        wire = f'"$PWD/{port}:tap://b{port}"'
        network.start("sh", "-c", f"sleep infinity | wirefilter -v {wire} -d {round_trip_ms / 2}")
        wait_until(self._is_wired, "the delayed link")

    def _is_wired(self):
        links = self._network.run("bridge", "link").splitlines()
        return all("state forwarding" in line for line in links if f"{self._port}:" in line)

    def drop(self, inward="", outward=""):
        """Drop the IP packets that meet a condition of nftables: "" is all, and None is none."""
        ways = {"oifname": inward, "iifname": outward}
        port, table = self._port, f"table bridge {self._port}"
        rules = [f"{way} {port} ether type ip {test} drop;" for way, test in ways.items() if test is not None]
        chain = f"chain faults {{ type filter hook forward priority 0; {' '.join(rules)} }}"
        script = f"add {table}\ndelete {table}\n{table} {{\n{chain}\n}}"
        self._network.shell(f"echo {shlex.quote(script)} | nft -f -")

    @contextlib.contextmanager
    def outage(self, at_least_s=0, **conditions):
        """Drop packets during the block, and until `at_least_s` have passed."""
        self.drop(**conditions)
        end_s = time.monotonic() + at_least_s
        yield
        time.sleep(max(0, end_s - time.monotonic()))
        self.drop(None, None)

    def forget_connections(self):
        """Act like a firewall that has lost its table: open connections are dead, and new ones work."""
        rows = [line.split() for line in self.run("ss", "-Htn", "state", "established").splitlines()]
        assert rows, "there is no connection to forget"
        ports = ", ".join(f"{row[2].rpartition(':')[2]} . {row[3].rpartition(':')[2]}" for row in rows)
        self.drop(f"tcp dport . tcp sport {{ {ports} }}", f"tcp sport . tcp dport {{ {ports} }}")

    def holds_old_bytes(self):
        """Return whether the kernel still tries to send something on a connection that has been closed."""
        return bool(self.run("ss", "-Htn", "state", "fin-wait-1"))

    @contextlib.contextmanager
    def crossing_once(self, size_bytes):
        """Check that about this much crosses the link during the block, so that nothing was resent."""
        before = self._crossed_bytes()
        yield
        ratio = (self._crossed_bytes() - before) / size_bytes
        assert 0.9 < ratio < OVERHEAD_MAX, f"{ratio:.2f} times the messages' size crossed the link"

    def _crossed_bytes(self):
        lines = Path(f"/proc/{self.pid}/net/dev").read_text().splitlines()
        [counts] = [line.partition(":")[2].split() for line in lines if "eth0:" in line]
        return int(counts[0]) + int(counts[8])
