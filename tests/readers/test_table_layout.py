"""Quotes, separators, headers and totals of tables."""

from __future__ import annotations

import pytest

from pubsub_cluster.readers import source, streams
from pubsub_cluster.readers.formats import csv_rows
from tests.readers.reading import Read


def test_quoted_line_breaks_may_span_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "SAMPLE_SIZE_BYTES", 8)
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0)
    for size in range(1, 30):
        monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", size)
        read = Read('a,b\n1,x\n2,"y\n\n3,""z"""\n4,5" disk\n')
        assert [each["b"] for each in read.events] == ["x", 'y\n\n3,"z"', '5" disk']
        assert read.numbers == [2, 3, 6]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('a,b\n1,"x\n2,y\n', "line 2 is never closed"),
        ('a,b\n1,"x\n2,"y"\n', "up to line 3 is not valid CSV"),
        ("a,b\n1,2,3\n", "more fields"),
    ],
)
def test_malformed_csv_is_reported(text: str, message: str) -> None:
    read = Read(text, "e.csv")
    assert message in read.errors and not read.events
