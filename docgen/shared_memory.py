"""Write `docs/internals/shared-memory.md` from the table of columns, or check that it is up to date."""

from __future__ import annotations

import sys
from pathlib import Path

from docgen.page import write_or_check
from pubsub_cluster.shm.segments.column_plan import length_symbols
from pubsub_cluster.shm.segments.columns import FAMILIES, FRAMES, Column

PAGE_PATH = Path(__file__).resolve().parents[1] / "docs" / "internals" / "shared-memory.md"

_HEAD = """# Shared memory

Generated from `shm/segments/columns.py` by `python -m docgen.shared_memory`; do not edit.
[That file](../../shm/segments/columns.py) gives each column's type, length, unit and meaning.

A segment is named `pubsub-<cluster>-<pid>-<start>-<kind>-<generation>`. Its 64-byte header
(`shm/segments/header.py`) has a magic number, the format version (a checksum of the columns), byte
order, generation, the owner's pid and start time, kind and payload size. The lengths listed below follow, as
int64, and determine all offsets (`shm/segments/column_plan.py`). Values are in native byte order.

*Ordered by* names the message after which a column may be read; see the
[memory contract](architecture.md#memory-contract). Words that change in place are 8 aligned bytes.

## Readers outside the cluster

A `SharedIndex` (`embedded/shared/`) runs the workers' engine but gets no messages. It follows
the [`index_state`](#index_state) record, which `coordinator/index_announcer.py` rewrites before a change is
acknowledged and before a segment that the record names is unlinked. The cluster keeps no list of readers: a
map outlives its name, and a reader that finds a name gone reads the record again.

The record has two checksummed copies, written in turn. Both sides probe the coordinator's lease
(`shm/segments/lease.py`) between the record and the data that it names. The probes take the same kernel lock,
which orders the processes as a message would, and they tell a reader that the coordinator has died. While
the record is unchanged, a reader probes at most once a millisecond; a new coordinator waits that long before
it serves, so no answer misses a change.

Readers send sampled events and their matching times as datagrams to `reports.sock`, and drop them when it is
full. The coordinator reads it on a timer (`coordinator/tuning/reader_reports.py`). Once a second a reader
also counts the layout's work for its sample, as workers do, so a drift in its events gets a build.
"""


def render() -> str:
    """Return the page's text."""
    parts = [_HEAD]
    for family, columns in FAMILIES.items():
        frame = FRAMES[family]
        symbols = ", ".join(f"`{symbol}`" for symbol in length_symbols(family))
        cells = f"one cell of these columns for each of `{frame.cell_symbol}`, " if frame.cell_symbol else ""
        parts.append(
            f"\n## {family}\n\n{frame.doc} Lengths: {symbols}; "
            f"{cells}columns aligned to {frame.align_bytes} bytes.\n\n"
        )
        for access in dict.fromkeys(map(_access, columns)):
            names = ", ".join(f"`{one.name}`" for one in columns if _access(one) == access)
            parts.append(f"- {access} Columns: {names}.\n")
    return "".join(parts)


def main(arguments: list[str]) -> int:
    """Write the page; with ``--check`` only compare. Return the exit status."""
    return write_or_check(PAGE_PATH, render(), "docgen.shared_memory", arguments)


def _access(column: Column) -> str:
    return f"Writer: {column.writer}. Readers: {column.readers}. Ordered by: {column.ordered_by}."


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
