"""Parses web server logs: the common and combined formats of Apache and nginx, and W3C (IIS, CloudFront)."""

import re
from typing import Any
from urllib.parse import unquote

from pubsub_cluster.readers.columns import check_columns

_QUOTED = r'"((?:[^"\\]|\\.)*+)"'
_ACCESS = re.compile(
    r"(?:([\w.:-]+) )??([\w.:%-]+) (-|[A-Za-z_]\w*) (.{1,256}?) \[(\d\d/\w{3}/\d{4}:[\d:]{8} [+-]\d{4})\] "
    rf"{_QUOTED} (\d{{3}}|-) (\d+|-)(?: {_QUOTED} {_QUOTED})?(.*)"
)
_ACCESS_FIELDS = (
    "cs-host", "c-ip", "ident", "cs-username", "timestamp", "request", "sc-status", "sc-bytes", "cs-referer",
    "cs-user-agent", "extra",
)  # fmt: skip
_REQUEST = re.compile(r"(\S+) (.*?)(?: (HTTP/[\d.]+))?", re.DOTALL)
_ESCAPE = re.compile(rb'\\(?:x([0-9a-fA-F]{2})|(["\\]))')
_W3C_VALUE = re.compile(r'"((?:[^"]|"")*+)"(?!\S)|(\S+)')
_NUMBERS = ("sc-status", "sc-bytes", "cs-bytes", "s-port", "time-taken", "time-to-first-byte")
_NUMBER = re.compile(r"[0-9]{1,18}(\.[0-9]{1,18})?")


def parse_access(line: str) -> dict[str, Any] | None:
    """Return the fields of a line in the common or combined format; None for another line."""
    found = _ACCESS.match(line)
    if found is None:
        return None
    fields = dict(zip(_ACCESS_FIELDS, map(_unescaped, found.groups("")), strict=True))
    if request := _REQUEST.fullmatch(fields["request"]):
        method, target, version = request.groups("")
        stem, _, query = target.partition("?")
        fields |= {"cs-method": method, "cs-uri-stem": stem, "cs-uri-query": query, "cs-version": version}
    return _event(fields)


class W3cParser:
    """Parses the lines of one file, whose ``#Fields`` directive may change along the way."""

    def __init__(self) -> None:
        self._names: list[str] = []

    def __call__(self, line: str) -> dict[str, Any] | None:
        """Return a line's fields: none for a directive, and None if they do not fit ``#Fields``."""
        if line.startswith("#"):
            if line.startswith("#Fields:"):
                self._names = []  # the earlier names must not apply if these are refused
                names = line.lower().replace("(", "-").replace(")", "").split()[1:]
                check_columns(names)
                self._names = names
            return {}
        values = line.split()
        if len(values) != len(self._names):  # IIS does not quote, but proxies do
            values = [bare or quoted.replace('""', '"') for quoted, bare in _W3C_VALUE.findall(line)]
        if len(values) != len(self._names):
            return None
        event = _event(dict(zip(self._names, values, strict=True)))
        if "date" in event and "time" in event:
            event["timestamp"] = f"{event['date']}T{event['time']}Z"
        agent = event.get("cs-user-agent", "")
        # CloudFront percent-encodes it, and IIS writes a space as +.
        if agent != (decoded := unquote(agent) if "x-edge-location" in event else agent.replace("+", " ")):
            event["cs-user-agent"] = [agent, decoded]
        return event


def _event(fields: dict[str, str]) -> dict[str, Any]:
    event: dict[str, Any] = {name: value for name, value in fields.items() if value not in ("", "-")}
    for name in _NUMBERS:
        if found := _NUMBER.fullmatch(event.get(name, "")):
            event[name] = float(found[0]) if found[1] else int(found[0])
    if stem := event.get("cs-uri-stem"):
        query = event.get("cs-uri-query")
        target = f"{stem}?{query}" if query else stem
        event.setdefault("cs-uri", target)
        # Published rules look for paths in this field too.
        event["cs-uri-query"] = [query, target] if query else target
    return event


def _unescaped(text: str) -> str:
    if "\\" not in text:
        return text
    data = _ESCAPE.sub(lambda found: found[2] or bytes([int(found[1], 16)]), text.encode(errors="replace"))
    return data.decode(errors="replace")
