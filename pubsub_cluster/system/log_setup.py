"""The logging set-up of every cluster process: one line per record on standard error, as text or JSON.

Level and format are environment variables, so child processes inherit them.
"""

import contextlib
import json
import logging
import os
import sys
from collections.abc import Iterator
from datetime import UTC, datetime

from pubsub_cluster.system.service_manager import with_priority

LEVEL_VARIABLE = "PUBSUB_CLUSTER_LOG_LEVEL"
FORMAT_VARIABLE = "PUBSUB_CLUSTER_LOG_FORMAT"
LEVELS = ("debug", "info", "warning", "error")
FORMATS = ("text", "json")
log = logging.getLogger("pubsub_cluster")


def event(name: str, **fields: object) -> dict[str, object]:
    """Return the `extra` argument that adds an event name and fields to a record's JSON form."""
    return {"fields": {"event": name, **fields}}


class LineFormatter(logging.Formatter):
    """Formats a record as one line; in text form a traceback follows on further lines."""

    def __init__(self, process: str, as_json: bool) -> None:
        super().__init__()
        self._process = process
        self._as_json = as_json

    def format(self, record: logging.LogRecord) -> str:
        """Return the line, with control characters escaped: messages quote clients' text."""
        return with_priority(self.plain(record), record.levelno)

    def plain(self, record: logging.LogRecord) -> str:
        """Return the line without a priority for the journal."""
        time = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
        time = time.replace("+00:00", "Z")
        message = record.getMessage()
        trace = self.formatException(record.exc_info) if record.exc_info else ""
        if not self._as_json:
            line = f"{time} {record.levelname:<7} {self._process}[{record.process}] {message}"
            return "\n  ".join(map(printable, [line, *trace.splitlines()]))
        body = {
            "time": time,
            "level": record.levelname.lower(),
            "process": self._process,
            "pid": record.process,
            "message": message,
            **getattr(record, "fields", {}),
        }
        if trace:
            body["exception"] = trace
        return json.dumps(body, default=str)


def json_record(process: str, message: str, **fields: object) -> str:
    """Return a line like those of the JSON log, to be printed whatever the level."""
    record = logging.makeLogRecord({"msg": message, "levelname": "INFO", "fields": fields})
    return LineFormatter(process, as_json=True).plain(record)


def configure_logging(process: str) -> None:
    """Log this process's records, warnings and uncaught exceptions under the name `process`."""
    handler = logging.StreamHandler()
    handler.setFormatter(LineFormatter(process, logs_json()))
    logging.basicConfig(handlers=[handler])
    logging.captureWarnings(True)
    sys.excepthook = lambda kind, error, trace: log.critical("crashed", exc_info=(kind, error, trace))
    level = os.environ.get(LEVEL_VARIABLE, "").lower()
    log.setLevel(level.upper() if level in LEVELS else logging.WARNING)  # not the root's: Numba is verbose
    for variable, allowed in ((LEVEL_VARIABLE, LEVELS), (FORMAT_VARIABLE, FORMATS)):
        if (value := os.environ.get(variable)) and value.lower() not in allowed:
            log.warning("%s=%s is ignored; use one of: %s", variable, value, ", ".join(allowed))


def logs_json() -> bool:
    """Return whether standard error is reserved for JSON records."""
    return os.environ.get(FORMAT_VARIABLE, "").lower() == "json"


def log_settings(level: str, log_format: str) -> contextlib.AbstractContextManager[None]:
    """Set the level and format for processes that are configured or started within the block."""
    return variables_set({LEVEL_VARIABLE: level, FORMAT_VARIABLE: log_format})


@contextlib.contextmanager
def variables_set(settings: dict[str, str]) -> Iterator[None]:
    """Set environment variables within a block, for a child that cannot be given an environment."""
    previous = {name: os.environ[name] for name in settings if name in os.environ}
    os.environ.update(settings)
    try:
        yield
    finally:
        for name in settings:
            del os.environ[name]
        os.environ.update(previous)


def printable(line: str) -> str:
    """Return a line in which what would move the cursor or change the terminal is escaped."""
    if line.isprintable():
        return line
    return "".join(one if one.isprintable() else ascii(one)[1:-1] for one in line)
