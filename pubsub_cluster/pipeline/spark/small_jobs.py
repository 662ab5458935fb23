"""JVM options for a local command on little data, which ends before optimised code would pay for itself."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

SMALL_BYTES_MAX = 4 << 20
SMALL_FILES_MAX = 1_000
QUICK_START = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:ReservedCodeCacheSize=240m -XX:MetaspaceSize=256m"
"""Only the JVM's fast compiler, and a collector without threads of its own.

That compiler's default code cache is too small for Spark, and loading Spark's classes into the default
metaspace causes several full collections.
"""
_JAVA_VARIABLES = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "SPARK_SUBMIT_OPTS")
_JAVA_SETTING = re.compile(r"^\s*spark\.driver\.(extra|default)JavaOptions", re.MULTILINE)


def is_small(inputs: Iterable[str | Path]) -> bool:
    """Return whether all inputs are local files or folders, and small together. A table or URI is not."""
    size_bytes = 0
    try:
        for count, file in enumerate(file for one in inputs for file in _files(one)):
            size_bytes += os.stat(file).st_size
            if size_bytes > SMALL_BYTES_MAX or count >= SMALL_FILES_MAX:
                return False
    except OSError, ValueError:  # no local file has this name, as with a URI
        return False
    return True


def has_own_java_options(settings: Mapping[str, str]) -> bool:
    """Return whether the user configures the JVM. It would not even start with two collectors."""
    if any(map(_JAVA_SETTING.match, settings)) or any(
        "-XX:" in os.environ.get(name, "") for name in _JAVA_VARIABLES
    ):
        return True
    home = os.environ.get("SPARK_HOME")
    folder = os.environ.get("SPARK_CONF_DIR") or (home and f"{home}/conf")
    if not folder:
        return False
    try:
        return bool(_JAVA_SETTING.search(Path(folder, "spark-defaults.conf").read_text(errors="replace")))
    except OSError:
        return False


def _files(path: str | Path) -> Iterator[str | Path]:
    if not os.path.isdir(path):
        yield path
        return
    for folder, _, names in os.walk(path, followlinks=True):
        yield from (os.path.join(folder, name) for name in names)
