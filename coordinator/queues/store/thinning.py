"""Takes replaced notifications out of the chunks that a keyed digest still needs for others.

Otherwise one quiet key would keep the old events of all busy keys beside it until its digest is due.
A row that is taken out leaves a *blank* of a few bytes, so the others keep their places.
"""

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass

from pubsub_cluster.coordinator.queues.backlog.chunks import BLANK, chunk_of, decode_chunk
from pubsub_cluster.coordinator.queues.backlog.stored import Thinned
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.protocol.blocks import Block

STEP_SIZE_BYTES = 512 << 10  # of one transaction
STEP_PROGRESS_ROWS = 64


@dataclass(slots=True)
class DropOldErrors:
    """Go through some rows of ``progress``. `following` is the next `after`, or None at the end."""

    after: int
    following: int | None = None


def thin(connection: sqlite3.Connection, chunks: Sequence[Thinned]) -> dict[tuple[int, int], bytes | None]:
    """Rewrite the chunks that are intact, and return them by record and index."""
    by_record: dict[int, dict[int, bytes]] = {}
    for record, chunk, rows in chunks:
        if (stored := outbox_format.read_chunk(connection, record, chunk)) is not None:
            block = decode_chunk(stored).whole()
            if (thinned := _with_only(block, rows)).rows != block.rows:  # it may have been thinned before
                by_record.setdefault(record, {})[chunk] = outbox_format.encode(chunk_of(thinned))
    return {
        (record, chunk): body
        for record, bodies in by_record.items()
        if outbox_format.replace_chunks(connection, record, bodies)
        for chunk, body in bodies.items()
    }


def drop_old_errors(connection: sqlite3.Connection, job: DropOldErrors) -> None:
    """Delete the errors of dead letters that their queue has passed, whose progress is no longer written."""
    query = "SELECT max(rowid) FROM (SELECT rowid FROM progress WHERE rowid > ? ORDER BY rowid LIMIT ?)"
    (job.following,) = connection.execute(query, (job.after, STEP_PROGRESS_ROWS)).fetchone()
    found = outbox_format.scan_progress(connection, job.after, job.following or job.after)
    for one in [one for one in found if one and one.errors]:
        queue = outbox_format.read_queue(connection, one.queue)
        kept = {at: text for at, text in (one.errors or {}).items() if queue and at >= queue.head}
        if kept != one.errors:
            outbox_format.put_progress(connection, [one._replace(errors=kept)])


def _with_only(block: Block, rows: Sequence[int]) -> Block:
    kept = {at: block.rows[at] for at in rows if block.rows[at].ids}
    thinned = block.with_rows(list(kept.values()), ("metadata", "expr"))
    thinned.rows, thinned.version = [kept.get(at, BLANK) for at in range(len(block.rows))], block.version
    return thinned
