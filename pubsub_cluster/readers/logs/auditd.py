"""Parses the records of the Linux audit log: raw, enriched, or as `ausearch -i` prints them."""

import re
from datetime import UTC, datetime
from typing import Any

_RECORD = re.compile(r"(?:node=(\S+) )?type=(\S+) msg=audit\(([^()]{1,40}):(\d+)\) ?:(.*)", re.DOTALL)
_NAME = re.compile(r"""(?<![^\s'])([A-Za-z][\w\[\]-]*)=("[^"]*")?""")
_EPOCH = re.compile(r"[0-9]{1,11}\.[0-9]+")
_ARGUMENT = re.compile(r"(a\d+)(\[\d+\])?")
_HEX = re.compile(r"(?:[0-9A-F]{2})+")
_ENCODED = frozenset(
    {"acct", "cmd", "comm", "cwd", "data", "dir", "exe", "file", "key", "name", "ocomm", "path", "proctitle"}
)
"""Fields that are either quoted or, if they contain a space or a special character, hexadecimal."""


def parse(line: str) -> dict[str, Any] | None:
    """Return a record's fields, unquoted and decoded; None if the line is not an audit record."""
    record = _RECORD.match(line)
    if record is None:
        return None
    node, kind, time, serial, body = record.groups()
    is_raw = _EPOCH.fullmatch(time) is not None
    fields: dict[str, Any] = {}
    names = list(_NAME.finditer(body))
    for found, end in zip(names, [*(each.start() for each in names[1:]), len(body)], strict=False):
        name, quoted = found.groups()
        value = quoted[1:-1] if quoted else body[found.end() : end].strip().removesuffix("'")
        argument = _ARGUMENT.fullmatch(name) if kind == "EXECVE" else None
        if is_raw and not quoted and (argument or name in _ENCODED) and _HEX.fullmatch(value):
            value = bytes.fromhex(value).decode(errors="replace").replace("\0", " ")
        if argument and argument[2]:  # a long argument comes in pieces
            fields[argument[1]] = fields.get(argument[1], "") + value
        elif name == "key" and "\x01" in value:
            fields[name] = value.split("\x01")
        elif value or name != "msg":  # msg='...' only encloses more fields
            fields.setdefault(name, value)
    if is_raw:
        time = datetime.fromtimestamp(float(time), UTC).isoformat(timespec="milliseconds")
    elif "syscall" in fields:
        fields.setdefault("SYSCALL", fields["syscall"])
    return (
        fields | {"type": kind, "timestamp": time, "audit_serial": serial} | ({"node": node} if node else {})
    )
