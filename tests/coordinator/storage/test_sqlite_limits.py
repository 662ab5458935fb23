"""Statements fit SQLite before 3.32, which allows 999 variables."""

import sqlite3
from contextlib import closing

import pytest

from pubsub_cluster.coordinator.storage.sqlite_checks import insert_rows

VARIABLES_MAX = 999


@pytest.mark.parametrize("column_count", [2, 4, 9])  # the alarms have four
def test_many_rows_are_inserted(column_count):
    rows = [(number,) * column_count for number in range(777)]
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.setlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER, VARIABLES_MAX)
        connection.execute(f"CREATE TABLE numbers ({', '.join(f'c{at}' for at in range(column_count))})")
        insert_rows(connection, "numbers", rows)
        assert connection.execute("SELECT * FROM numbers").fetchall() == rows
