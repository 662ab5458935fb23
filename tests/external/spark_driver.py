"""A Spark driver in its own process, so that tests can choose its jars and executors.

The process reads Python source, a JSON string per line, and answers with the value of the variable `answer`.
"""

import contextlib
import json
import os
import shlex
import signal
import subprocess
import sys
import traceback
from importlib.util import find_spec
from pathlib import Path

ROOT = Path(__file__).parents[2]
JAVA_OPTIONS = "-Xss8m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
SEPARATE_EXECUTORS = {
    "spark.master": "local-cluster[2,1,1024]",
    "spark.master.rest.enabled": "false",
    "spark.executor.extraJavaOptions": JAVA_OPTIONS,
    "spark.scheduler.minRegisteredResourcesRatio": "1",
    "spark.scheduler.maxRegisteredResourcesWaitingTime": "300s",
    "spark.cores.max": "2",
}
# Each driver and executor has its own cache, in its working folder. Only compiled kernels are shared.
PYTHON = """#!/bin/sh
mkdir -p cache && ln -sfn {kernels} cache/kernels
PUBSUB_CLUSTER_CACHE="$PWD/cache" exec {python} "$@"
"""


class Driver:
    def __init__(self, process, folder):
        self.process, self.folder = process, folder

    def python(self, source):
        """Run code that may use `spark`; return what it assigns to `answer`."""
        print(json.dumps(source), file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, (self.folder / "driver.log").read_text()[-4000:]
        answer, error = json.loads(line)
        assert error is None, error
        return answer

    def pipeline(self, command, exit_code=0):
        """Run ``pubsub-cluster pipeline COMMAND``; return its output and error message."""
        code, output = self.python(f"answer = run_command({command!r})")
        assert code == exit_code, output
        return output

    def rows(self, query):
        return sorted(map(tuple, self.python(f"answer = spark.sql({query!r}).collect()")))


@contextlib.contextmanager
def spark_driver(folder, settings, jars=()):
    """Yield a `Driver` that works in `folder`."""
    from pubsub_cluster.workers.compilation.store import KernelStore, cache_roots

    pyspark = Path(find_spec("pyspark").origin).parent
    home, python = folder / "spark", folder / "python"  # executors work below SPARK_HOME
    (home / "jars").mkdir(parents=True)
    for name in ("python", "bin"):
        (home / name).symlink_to(pyspark / name)
    for name, jar in {jar.name: jar for jar in (*jars, *pyspark.glob("jars/*.jar"))}.items():
        (home / "jars" / name).symlink_to(jar)
    kernels = KernelStore(cache_roots()).writable
    python.write_text(PYTHON.format(kernels=shlex.quote(str(kernels)), python=shlex.quote(sys.executable)))
    python.chmod(0o755)
    env = os.environ | {
        "SPARK_HOME": str(home),
        "SPARK_SCALA_VERSION": "2.13",
        "PYSPARK_PYTHON": str(python),
        "PYTHONPATH": str(ROOT),
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    settings = {
        "spark.driver.extraJavaOptions": JAVA_OPTIONS,
        "spark.local.dir": str(folder / "local"),
        **settings,
    }
    with (
        (folder / "driver.log").open("w") as log,
        subprocess.Popen(
            [python, "-m", __name__, json.dumps(settings)], cwd=folder, env=env, text=True,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True,
        ) as process,
    ):  # fmt: skip
        try:
            yield Driver(process, folder)
        finally:
            os.killpg(process.pid, signal.SIGKILL)  # with its JVMs; Python workers end when those do


def run_command(command):
    from click.testing import CliRunner

    from pubsub_cluster.base.errors import PubSubError
    from pubsub_cluster.cli.pipeline.command import pipeline

    try:
        done = CliRunner().invoke(pipeline, command, catch_exceptions=False)
    except PubSubError as error:
        return 1, str(error)
    return done.exit_code, done.output


def main():
    from pubsub_cluster.pipeline.spark.session import get_session

    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    names = {"spark": get_session(2, json.loads(sys.argv[1])), "run_command": run_command}
    for line in sys.stdin:
        error = None
        try:
            exec(json.loads(line), names)
        except Exception:
            error = traceback.format_exc()
        print(json.dumps([names.pop("answer", None), error]), file=answers, flush=True)


if __name__ == "__main__":
    main()
