"""Resolves paths so that they mean the same in every process of a job.

The driver, the JVM and the Python workers each have their own working directory. With Spark Connect they do
not even share a parent process.
"""

import re
from pathlib import Path

_WITH_SCHEME = re.compile(r"[A-Za-z][\w+.-]*:/")


def absolute(path: str | Path) -> str:
    """Make a local path absolute; return a URI such as ``s3a://bucket/key`` unchanged."""
    text = str(path)
    return text if _WITH_SCHEME.match(text) else str(Path(text).absolute())


def has_scheme(path: str | Path) -> bool:
    """Return whether a path is a URI."""
    return bool(_WITH_SCHEME.match(str(path)))


def local_path(path: str | Path) -> Path | None:
    """Return a plain path or a ``file:`` URI as an absolute path; None for any other URI."""
    text = re.sub(r"(?i)^file:(//[^/]*)?(?=/)", "", str(path))
    return None if has_scheme(text) else Path(text).absolute()


def escape_glob(path: object) -> str:
    """Return a path in a form that Spark's readers do not expand."""
    return re.sub(r"[\\*?\[\]{}]", r"\\\g<0>", str(path))


def escape_existing(path: str) -> str:
    """Return a path or pattern for Spark's readers. What exists locally under this name is no pattern."""
    return escape_glob(path) if (local := local_path(path)) is not None and local.exists() else path
