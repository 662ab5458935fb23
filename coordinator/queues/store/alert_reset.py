"""Replaces malformed tables of the alert state by empty ones, in two steps that each survive a crash.

Dropping them would follow their pointers, perhaps into other tables. So they are only taken out of the
schema, and ``VACUUM`` then copies the rest.
"""

import sqlite3

from msgspec.structs import replace

from pubsub_cluster.coordinator.queues.store.outbox_format import OutboxState
from pubsub_cluster.coordinator.queues.store.state import schema
from pubsub_cluster.coordinator.storage.sqlite_checks import transaction, truncate_wal, write_state


def abandon_tables(connection: sqlite3.Connection, before: OutboxState) -> OutboxState:
    """Forget the tables, which needs no room; return the new state."""
    totals = replace(before.alerts, row_count=0, pair_count=0, counts_checksum=0, has_tables=False)
    totals.reset_count += 1
    connection.execute("PRAGMA writable_schema = ON")
    try:
        with transaction(connection):
            write_state(connection, state := replace(before, alerts=totals))
            connection.executemany("DELETE FROM sqlite_master WHERE tbl_name = ?", zip(schema.TABLES))
            (version,) = connection.execute("PRAGMA schema_version").fetchone()
            connection.execute(f"PRAGMA schema_version = {version + 1}")  # connections read the schema again
    finally:
        connection.execute("PRAGMA writable_schema = OFF")
    return state


def create_tables(connection: sqlite3.Connection, before: OutboxState) -> OutboxState:
    """Rebuild the file with empty tables, which needs room for a copy of the others; return the new state."""
    try:
        connection.execute("VACUUM")
    finally:
        truncate_wal(connection)
    with transaction(connection):
        schema.create(connection)
        write_state(connection, state := replace(before, alerts=replace(before.alerts, has_tables=True)))
    return state
