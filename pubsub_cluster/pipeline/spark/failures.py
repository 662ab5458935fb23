"""Reduces Spark's combined Python and Java tracebacks to their cause."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from pubsub_cluster.base.errors import ClusterError

CAUSE_SHOWN_MAX = 1_000
EXIT_WAIT_S = 10.0
_ENDINGS = {52: "it ran out of heap memory", -9: "it was killed, as the system does when memory runs out"}
_RAISED = re.compile(r"^(?:Caused by: |: )?((?:\w+\.)*)(\w*(?:Error|Exception): .+)$", re.MULTILINE)


def root_cause(error: BaseException) -> str:
    """Return this package's error within a Spark error, or else the innermost exception line."""
    text = str(error).strip()
    raised: list[tuple[str, str]] = _RAISED.findall(text)
    own = [line.partition(": ")[2] for package, line in raised if package.startswith("pubsub_cluster.")]
    causes = own or [line for _, line in raised] or [text.partition("\n")[0] or type(error).__name__]
    return causes[-1][:CAUSE_SHOWN_MAX]


@contextmanager
def jvm_errors() -> Iterator[None]:
    """Convert the loss of the connection to a JVM that this process has started, if that has ended."""
    try:
        yield
    except Exception as error:
        is_lost = isinstance(error, ConnectionError) or type(error).__name__ in (
            "Py4JError",
            "Py4JNetworkError",
        )
        if not is_lost or (code := _jvm_exit_code()) is None:
            raise
        raise ClusterError(
            f"Spark's JVM has ended: {_ENDINGS.get(code, 'see its log')}",
            seen=f"exit code {code}",
            remedy="Check spark.driver.memory, and start again. A stream continues from its checkpoint.",
        ) from error


def _jvm_exit_code() -> int | None:
    with suppress(KeyError, AttributeError, subprocess.TimeoutExpired):  # spark-submit starts the JVM itself
        return int(sys.modules["pyspark"].SparkContext._gateway.proc.wait(EXIT_WAIT_S))
    return None


@contextmanager
def job_errors() -> Iterator[None]:
    """Convert a Spark failure to a `ClusterError` with its cause and no stack trace."""
    try:
        with jvm_errors():
            yield
    except Exception as error:
        if not type(error).__module__.startswith(("pyspark.", "py4j.")):  # Spark may not be installed
            raise
        raise ClusterError("a job on Spark failed", seen=root_cause(error)) from error
