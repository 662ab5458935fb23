"""Cells of a table that would drop or change a rule if they were taken for empty."""

import itertools
from pathlib import Path

import pytest

from pubsub_cluster.cli.data.apply import RuleFiles
from pubsub_cluster.readers import ReadOptions, source
from tests.readers.reading import Read
from tests.support.workbooks import saved

HEADER = ["id", "expr", "Owner", "enabled", "Valid from", "valid_until", "team"]
ROW = ["b", "b > 1", "ann", "false", "2020-01-01", "2100-01-01", "sales"]


def files_of(path: Path, data: bytes) -> RuleFiles:
    path.write_bytes(data)
    return RuleFiles((str(path),), "s", ReadOptions(), None)


@pytest.mark.parametrize("error", ["#N/A", "#REF!"])
def test_an_error_cell_stops_apply_unless_it_is_metadata(tmp_path: Path, error: str) -> None:
    path, first = tmp_path / "r.xlsx", ["a", *ROW[1:]]
    for i, name in enumerate(HEADER):
        files = files_of(path, saved(Rules=[HEADER, first, [*ROW[:i], error, *ROW[i + 1 :]]]))
        assert any(f"{error} in cell {'ABCDEFG'[i]}3" in str(bad.error) for bad in files.bad) == (
            name != "team"
        )
    assert files_of(path, saved(Rules=[HEADER, first, [error] * len(HEADER)])).bad
    assert files_of(path, saved(Rules=[[*HEADER[:3], error, *HEADER[4:]], first, ROW])).bad
    assert error in Read(saved(Data=[["a", "b"], [1, error]])).notes


def test_a_date_that_lost_its_format_is_refused(tmp_path: Path) -> None:
    for name, data in (
        ("r.csv", b"expr,valid_until\na > 1,51166\n"),
        ("r.csv", b"expr,valid_until\na > 1,2958465\n"),
        ("r.xlsx", saved(Rules=[["expr", "Valid from"], ["a > 1", 51166.5]])),
    ):
        files = files_of(tmp_path / name, data)
        assert not files.rules and ["day number" in str(bad.error) for bad in files.bad] == [True]


def table(cells: list[str]) -> bytes:
    return "".join(["id,expr,enabled\n", *(f"r{i},a > 1,{cell}\n" for i, cell in enumerate(cells))]).encode()


def test_enabled_takes_floats_and_missing_values(tmp_path: Path) -> None:
    files = files_of(tmp_path / "r.csv", table(["1.0", "0.0", '"0,0"', "", "NULL", "N/A", "nan"]))
    assert [rule.get("enabled") for rule in files.rules] == [True, False, False, None, None, None, None]
    assert not files.bad and not any("metadata" in rule for rule in files.rules)


@pytest.mark.parametrize(
    "cells", [["false", "true", "ture"], ["ture", "true", "0"], ["no", "#N/A"], ["2026-01-01", "", "yes"]]
)
def test_a_cell_that_is_no_truth_value_stops_apply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cells: list[str]
) -> None:
    monkeypatch.setattr(source, "CHUNK_SIZE_BYTES", 1)  # a block for each row
    files = files_of(tmp_path / "r.csv", table(cells))
    assert len(files.rules) == len(cells) - 1
    assert ["not a truth value" in str(bad.error) for bad in files.bad] == [True]


def test_a_rule_marked_false_is_never_active(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "CHUNK_SIZE_BYTES", 1)
    for cells in itertools.product(["yes", "no", "tbd", ""], repeat=3):
        rules = files_of(tmp_path / "r.csv", table(list(cells))).rules
        states = {rule["id"]: rule.get("enabled", True) for rule in rules}
        assert states == {f"r{i}": cell != "no" for i, cell in enumerate(cells) if cell != "tbd"}
