"""A standalone Spark cluster on loopback whose two workers behave like other hosts.

Each worker has its own mount namespace. It sees Spark, Python and the folder `lake`, but not this checkout,
its environment or the driver's files, and its home is empty and read-only.
"""

import contextlib
import os
import shlex
import subprocess
import sys
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path

import psutil

from tests.external.servers import HOST, START_S_MAX, free_ports
from tests.external.spark_driver import JAVA_OPTIONS, ROOT

WORKERS = 2
COMMAND_S_MAX = 600
UNSHARE = ["unshare", "--user", "--map-root-user", "--mount"]
SETTINGS = {
    "spark.ui.enabled": "false",
    "spark.driver.host": HOST,
    "spark.driver.bindAddress": HOST,
    "spark.driver.extraJavaOptions": JAVA_OPTIONS,
    "spark.executor.extraJavaOptions": JAVA_OPTIONS,
    "spark.cores.max": WORKERS,
    "spark.shuffle.readHostLocalDisk": "false",  # the hosts have one address, but separate disks
    "spark.scheduler.minRegisteredResourcesRatio": 1,
    "spark.scheduler.maxRegisteredResourcesWaitingTime": "300s",
}


def wait_for(condition, explain, seconds=START_S_MAX):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, explain()
        time.sleep(0.02)


class Job:
    """A command of the driver's host, with its output in a file."""

    def __init__(self, process, log):
        self.process, self.log = process, log

    def output(self):
        return self.log.read_text(errors="replace")

    def wait_for(self, condition):
        wait_for(lambda: condition() or self.process.poll() is not None, self.output, COMMAND_S_MAX)
        assert condition(), self.output()[-6000:]

    def finish(self, exit_code=0):
        assert self.process.wait(COMMAND_S_MAX) == exit_code, self.output()[-6000:]
        return self.output()

    def stop(self):
        """Kill the command and all that it has started."""
        if self.process.poll() is not None:
            return
        processes = [self.process, *self.process.children(recursive=True)]
        for process in processes:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        psutil.wait_procs(processes, 10)


class Standalone:
    """`lake` is shared by all hosts, `private` is the driver's, and `hosts` has each worker's own disk."""

    def __init__(self, folder):
        self.folder, self.lake, self.private = folder, folder / "lake", folder / "private"
        self.hosts = [folder / f"host{n}" for n in range(WORKERS)]
        self.spark_home = Path(find_spec("pyspark").origin).parent
        self.jobs, self.workers = [], []
        for one in (self.lake, self.private, folder / "conf", *self.hosts):
            one.mkdir()
        (folder / "conf/spark-defaults.conf").write_text("".join(f"{k} {v}\n" for k, v in SETTINGS.items()))
        (self.port,) = free_ports(1)
        self.master = f"spark://{HOST}:{self.port}"
        self.host_env = {name: os.environ[name] for name in ("JAVA_HOME",) if name in os.environ} | {
            "PATH": os.defpath,
            "HOME": str(Path.home()),
            "SPARK_HOME": str(self.spark_home),
            "SPARK_SCALA_VERSION": "2.13",
            "SPARK_LOCAL_IP": HOST,
            "SPARK_DAEMON_JAVA_OPTS": f"{JAVA_OPTIONS} -Dspark.master.rest.enabled=false",
        }

    def start(self):
        def daemon(name, *options):
            run = self.spark_home / "bin/spark-class"
            return [run, f"org.apache.spark.deploy.{name}", "--host", HOST, "--webui-port", "0", *options]

        self._spawn(daemon("master.Master", "--port", str(self.port)), self.folder, self.host_env)
        for host in self.hosts:
            worker = daemon("worker.Worker", "-c", "1", "-m", "1g", "--work-dir", "/tmp/work", self.master)
            self.workers.append(self.on_host(host, worker))
        for worker in self.workers:
            worker.wait_for(lambda worker=worker: "Successfully registered" in worker.output())

    def on_host(self, host, command):
        """Start a command that sees the files of one worker."""
        script = "\n".join(["set -e", *map(shlex.join, self._mounts(host)), "cd /tmp", 'exec "$@"'])
        return self._spawn([*UNSHARE, "sh", "-c", script, "sh", *command], self.folder, self.host_env)

    def shell(self, script, folder=None):
        """Start shell commands on the driver's host, by default in the lake."""
        env = os.environ | self.host_env | {"SPARK_CONF_DIR": str(self.folder / "conf")}
        env["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        return self._spawn(["bash", "-ec", script], folder or self.lake, env)

    def kill_executors(self):
        """Kill the JVMs that the workers have started. The workers replace them."""
        executors = [child for worker in self.workers for child in worker.process.children()]
        assert executors
        for executor in executors:
            with contextlib.suppress(psutil.NoSuchProcess):
                executor.kill()

    def stop(self):
        for job in reversed(self.jobs):
            job.stop()

    def _mounts(self, host):
        """Yield commands that cover the private folders with the host's own, except for what is shared."""
        private = {
            Path("/tmp"),
            Path(tempfile.gettempdir()),
            Path("/dev/shm"),
            Path.home(),
            ROOT,
            self.folder,
        }
        private |= {Path(sys.prefix)} - {Path(sys.base_prefix)}
        outermost = [one for one in private if not private & set(one.parents)]
        # The folder that holds the hosts' disks is covered last.
        for hidden in sorted(outermost, key=self.folder.is_relative_to):
            own = host / "_".join(hidden.parts[1:])
            yield ["mkdir", "-p", str(own)]
            for shared in (self.lake, self.spark_home, Path(sys.base_prefix)):
                if shared.is_relative_to(hidden):
                    yield ["mkdir", "-p", str(own / shared.relative_to(hidden))]
                    yield ["mount", "--bind", str(shared), str(own / shared.relative_to(hidden))]
            yield ["mount", "--rbind", str(own), str(hidden)]
        yield ["mount", "-o", "remount,bind,ro", str(Path.home())]

    def _spawn(self, command, folder, env):
        log = self.folder / f"{len(self.jobs)}.log"
        with log.open("w") as file:
            process = psutil.Popen(
                command, cwd=folder, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )
        self.jobs.append(Job(process, log))
        return self.jobs[-1]


@contextlib.contextmanager
def standalone(folder):
    cluster = Standalone(folder)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()
