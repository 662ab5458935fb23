"""Reduces Spark's combined Python and Java tracebacks to their cause."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from pubsub_cluster.base.errors import ClusterError

CAUSE_SHOWN_MAX = 1_000
_RAISED = re.compile(r"^(?:Caused by: |: )?((?:\w+\.)*)(\w*(?:Error|Exception): .+)$", re.MULTILINE)


def root_cause(error: BaseException) -> str:
    """Return this package's error within a Spark error, or else the innermost exception line."""
    text = str(error).strip()
    raised: list[tuple[str, str]] = _RAISED.findall(text)
    own = [line.partition(": ")[2] for package, line in raised if package.startswith("pubsub_cluster.")]
    causes = own or [line for _, line in raised] or [text.partition("\n")[0] or type(error).__name__]
    return causes[-1][:CAUSE_SHOWN_MAX]


@contextmanager
def job_errors() -> Iterator[None]:
    """Convert a Spark failure to a `ClusterError` with its cause and no stack trace."""
    try:
        yield
    except Exception as error:
        if not type(error).__module__.startswith(("pyspark.", "py4j.")):  # Spark may not be installed
            raise
        raise ClusterError("a job on Spark failed", seen=root_cause(error)) from error
