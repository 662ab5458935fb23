"""Looks for signs that a file has, or had, more rules than can be read, such as a pointer to a next page.

`apply` removes the rules that it does not find, so reading only a part of a file would delete subscriptions.
Each sign therefore gives an `Incomplete` note, which stops it.
"""

import re
from collections.abc import Sequence

from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.protocol.subscription_lines import COMMENT_STARTS

_NEXT_PAGE = re.compile(r"(@odata\.)?next_?(page_?)?(token|marker|cursor|link)?", re.IGNORECASE)
# Text after a carriage return, another of Unicode's line ends, or a zero byte, in UTF-8.
_RUNS_ON = re.compile(rb"(?:\r|\v|\f|\xc2\x85|\xe2\x80[\xa8\xa9])[ \t]*+\S|\0").search
_has_suspect_byte = re.compile(rb"[\r\v\f\x85\xa8\xa9\0]").search  # several times as fast


def comment_gap(line: bytes, number: int) -> Incomplete | None:
    """Return a note if a comment seems to run on into further lines."""
    if _has_suspect_byte(line) and _RUNS_ON(line) and line.lstrip().startswith(COMMENT_STARTS):
        return Incomplete(
            f"the comment on line {number} has zero bytes or another kind of line end, and rules after them "
            "were not read. Save the file with one kind of line end."
        )
    return None


def header_gap(lines: Sequence[str]) -> Incomplete | None:
    """Return a note if the lines up to a table's header seem to run on into its rows."""
    if any(_RUNS_ON(line.encode()) for line in lines):
        return Incomplete(
            "the header has zero bytes or another kind of line end, and rules after them were not read. "
            "Save the file with one kind of line end."
        )
    return None


def page_gap(name: str, value: object) -> Incomplete | None:
    """Return a note if a member beside a list of rules points to a further page."""
    if _NEXT_PAGE.fullmatch(name) and value not in (None, "") and value is not False:
        return Incomplete(
            f"the list has a {name} member, so more rules exist. Export it without a page limit, or give the "
            "other pages too and delete that member."
        )
    return None


def last_row_gap(cell_count: int, width: int) -> Incomplete:
    """Return the note for a table that ends in the middle of a row."""
    return Incomplete(
        f"the last row has {cell_count} of {width} fields and no line end, so the file seems to be cut off. "
        "If it is whole, add a line end."
    )
