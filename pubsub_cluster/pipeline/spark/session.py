"""The Spark session for the command line: from ``spark-submit`` or Spark Connect, otherwise local.

The other pipeline modules never create a session.
"""

import atexit
import os
import shutil
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeAlias

from pyspark.sql import SparkSession

from pubsub_cluster.pipeline.spark.java import find_java_home
from pubsub_cluster.pipeline.spark.small_jobs import QUICK_START, has_own_java_options, is_small
from pubsub_cluster.system.log_setup import variables_set

JAVA_SETTING = "spark.driver.extraJavaOptions"
Options: TypeAlias = dict[str, bool | float | int | str | None]
LOCAL_OPTIONS: Options = {
    "spark.ui.enabled": "false",
    "spark.ui.showConsoleProgress": "false",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.bindAddress": "127.0.0.1",
    "spark.log.level": "FATAL",  # job failures are raised and reported by the caller
    # Recording the Python call site of every column expression costs several calls to the JVM.
    "spark.python.sql.dataFrameDebugging.enabled": "false",
    # Stopping a query with a Python source overflows the default stack in Spark's own expression parser.
    JAVA_SETTING: "-Xss8m",
}
CONNECT_OPTIONS: Options = {"spark.connect.grpc.binding.address": "127.0.0.1"}
TASK_FAILURES_MAX = 4
"""As on a cluster: a task whose Python worker was killed is tried again."""

SUBMITTED_VARIABLES = ("SPARK_REMOTE", "PYSPARK_GATEWAY_PORT", "SPARK_ENV_LOADED")
LOCAL_REMOTE = "local"
"""Prefix of ``SPARK_REMOTE`` when pyspark starts its own Spark Connect server."""


def get_session(
    cores: int | None = None, settings: Mapping[str, str] | None = None, inputs: Sequence[str | Path] = ()
) -> SparkSession:
    """Return the active or submitted session, or start a local one.

    Parameters
    ----------
    cores : int, optional
        Cores for a local session; all by default.
    settings : mapping of str to str, optional
        Spark settings for a session that is created here.
    inputs : sequence of paths, optional
        All that the session will read. If that is little, a local JVM is set up to start quickly.

    Raises
    ------
    StartError
        A local session is needed and there is no Java that this Spark supports.
    """
    active = SparkSession.getActiveSession()
    if active is not None:
        return active
    given: Options = {**(settings or {})}
    builder = SparkSession.builder.appName("pubsub-cluster")
    if os.environ.get("SPARK_REMOTE", "").startswith(LOCAL_REMOTE):
        with variables_set(_jvm_variables()):
            return builder.config(map=_local_options(cores) | CONNECT_OPTIONS | given).getOrCreate()
    if any(name in os.environ for name in SUBMITTED_VARIABLES) or not str(
        given.get("spark.master", "local")
    ).startswith("local"):
        return builder.config(map=given).getOrCreate()
    options = dict(settings or {})
    if inputs and is_small(inputs) and not has_own_java_options(options):
        options[JAVA_SETTING] = f"{LOCAL_OPTIONS[JAVA_SETTING]} {QUICK_START}"
    return local_session(cores, **options)


def local_session(cores: int | None = None, **options: str) -> SparkSession:
    """Start Spark in a JVM of this process; nothing but this process may use it.

    It runs `cores` tasks at a time, by default one for each of the machine's. `options` are further settings
    of Spark, with ``__`` for a dot. Raises `StartError` if there is no Java that this Spark supports.
    """
    builder = SparkSession.builder.master(f"local[{cores or '*'},{TASK_FAILURES_MAX}]").appName(
        "pubsub-cluster"
    )
    given: Options = {name.replace("__", "."): value for name, value in options.items()}
    with variables_set(_jvm_variables()):
        return builder.config(map=_local_options(cores) | given).getOrCreate()


def _local_options(cores: int | None) -> Options:
    shuffles: Options = {"spark.sql.shuffle.partitions": str(cores or os.cpu_count() or 1)}
    return shuffles | LOCAL_OPTIONS


def _jvm_variables() -> dict[str, str]:
    """Return the variables that a child JVM needs. PySpark takes them only from our own environment."""
    # Otherwise Spark runs `python3` from the PATH, which lacks our packages.
    defaults = {"PYSPARK_PYTHON": sys.executable, "SPARK_LOCAL_IP": "127.0.0.1"}
    variables = {name: value for name, value in defaults.items() if name not in os.environ}
    folder = Path(tempfile.mkdtemp(prefix="pubsub-cluster-java-"))
    home = find_java_home(folder)
    if home is None:
        folder.rmdir()
        return variables
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return variables | {"JAVA_HOME": str(home)}
