"""Checkpoints an outbox and reads or changes its file."""

import sqlite3
from contextlib import closing
from pathlib import Path

from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE


def query(folder, statement):
    with closing(sqlite3.connect(folder / OUTBOX_FILE)) as connection, connection:
        return next(connection.execute(statement), [None])[0]


def checkpoint(driver):
    driver.service.after_checkpoint((errors := []).append)
    driver.until(lambda: errors)


def execute(data_dir: Path, script: str) -> None:
    with closing(sqlite3.connect(data_dir / OUTBOX_FILE)) as connection:
        connection.executescript(script)
