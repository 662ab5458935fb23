"""Columns whose stored form is not their value are refused by name."""

import io
from pathlib import Path

import duckdb
import pandas as pd
import pyarrow as pa
import pytest
from pyarrow import feather

from tests.readers.reading import Read


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        ("{'city': 'Oslo'}::VARIANT", "VARIANT"),
        ("INTERVAL 90 SECOND", "INTERVAL"),
        ("[INTERVAL 1 DAY]", "INTERVAL"),
        ("'POINT(1 2)'::GEOMETRY", "GEOMETRY"),
        ("{'metadata': 'a', 'value': 'b'}", None),
    ],
)
def test_parquet_types(tmp_path: Path, value: str, kind: str | None) -> None:
    path = tmp_path / "events.parquet"
    duckdb.execute(f"COPY (SELECT 1 AS n, {value} AS given) TO '{path}' (GEOPARQUET_VERSION 'NONE')")
    read = Read(path)
    assert len(read.events) == (kind is None)
    assert kind is None or f"column 'given' has the type {kind}" in read.errors


def test_periods_and_arrow_intervals() -> None:
    read = Read(pd.DataFrame({"month": pd.period_range("2026-01", periods=1, freq="M")}).to_parquet())
    assert not read.events and "column 'month' has the type pandas.period" in read.errors
    table = pa.table({"age": pa.array([[(1, 2, 3)]], pa.list_(pa.month_day_nano_interval()))})
    feather.write_feather(table, file := io.BytesIO())
    assert "column 'age' has the type INTERVAL" in Read(file.getvalue()).errors
