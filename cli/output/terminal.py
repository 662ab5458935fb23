"""Everything that a command prints passes through here, so that users' text stays text in a terminal.

Ids, rules, events and file names can contain characters that a terminal obeys, that reverse the direction of
writing, or that begin a line which looks like one of ours.
"""

import re

import click

from pubsub_cluster.system.log_setup import printable

# The controls but for tab and line feed, the line separators, and the marks of the direction of writing.
_OBEYED = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def echo(line: str, err: bool = False) -> None:
    """Print one line; a line break in it is escaped too."""
    click.echo(printable(line), err=err)


def echo_lines(text: str, err: bool = False, nl: bool = True) -> None:
    """Print JSON, or lines such as a table's, in which users' line breaks are escaped already."""
    click.echo(_escaped(text), err=err, nl=nl)


def inert_json(lines: bytes) -> bytes:
    """Return the same JSON without characters that a terminal obeys."""
    if lines.isascii() and b"\x7f" not in lines:  # JSON itself escapes the other ASCII controls
        return lines
    return _escaped(lines.decode(errors="surrogateescape")).encode(errors="surrogateescape")


def echo_json(lines: bytes) -> None:
    """Print whole lines of JSON as UTF-8."""
    click.echo(inert_json(lines), nl=False)


def erase_line() -> None:
    """Erase the unfinished line on standard error, such as a progress bar."""
    click.echo("\r\x1b[K", err=True, nl=False)


def _escaped(text: str) -> str:
    return _OBEYED.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
