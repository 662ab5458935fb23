"""Parses syslog lines (traditional, ISO time or RFC 5424), including Sysmon for Linux and auditd."""

import re
from typing import Any

from pubsub_cluster.readers.logs import auditd
from pubsub_cluster.readers.logs.windows import EVENT_START, from_xml

_TRADITIONAL = re.compile(
    r"(?:<\d{1,3}>)?"
    r"(?P<timestamp>[A-Z][a-z]{2} [ \d]?\d \d\d:\d\d:\d\d(?:\.\d+)?|\d{4}-\d\d-\d\dT[\d:.+Z-]+) "
    r"(?P<hostname>[\w.:-]+) +(?:(?P<program>[^\s:\[]+)(?:\[(?P<pid>\d+)\])?: ?)?(?P<message>.*)",
    re.DOTALL,
)
_RFC_5424 = re.compile(
    r"<\d{1,3}>1 (?P<timestamp>\S+) (?P<hostname>\S+) (?P<program>\S+) (?P<pid>\S+) \S+ "
    r"(?:- )?(?P<message>.*)",
    re.DOTALL,
)


def header(line: str) -> re.Match[str] | None:
    """Split a line into its parts; None if it is not syslog."""
    return _TRADITIONAL.match(line) or _RFC_5424.match(line)


def parse(line: str) -> dict[str, Any] | None:
    """Return a line's fields; None if it is not syslog. Raises `EventError` for malformed Sysmon XML."""
    found = header(line)
    if found is None:
        return None
    message = found["message"]
    if EVENT_START.match(message):
        return from_xml(message)
    return (
        {"program": ""}
        | {name: value for name, value in found.groupdict().items() if value is not None}
        | (auditd.parse(message) or {})
    )
