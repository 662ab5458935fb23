"""Finds when and where an event happened."""

from collections.abc import Iterable, Mapping
from typing import Any

_TIMES = (
    "TimeCreated", "@timestamp", "UtcTime", "EventTime", "eventTime", "published", "timestamp",
    "TimeGenerated", "eventTimestamp", "CreationTime", "requestReceivedTimestamp", "time", "_time", "ts",
)  # fmt: skip
_HOSTS = (
    "Computer", "Hostname", "host.name", "MachineName", "node", "_HOSTNAME", "hostname", "s-computername",
    "s-ip", "cs-host", "host",
)  # fmt: skip


def time_and_host(event: Mapping[str, Any]) -> tuple[str | None, str | None]:
    """Return an event's time, as the log writes it, and its host; None for what it lacks."""
    # In an audit record, `hostname` is the remote end of a login.
    return _first(event, _TIMES), _first(event, ("node", "host") if "audit_serial" in event else _HOSTS)


def has_origin(names: Iterable[str]) -> bool:
    """Return whether an event with these fields has a time or a host."""
    return not {*_TIMES, *_HOSTS}.isdisjoint(names)


def _first(event: Mapping[str, Any], names: tuple[str, ...]) -> str | None:
    for name in names:
        value = event.get(name)
        if isinstance(value, dict):
            value = value.get("name")
        if value:
            return str(value[0] if isinstance(value, list) else value)
    return None
