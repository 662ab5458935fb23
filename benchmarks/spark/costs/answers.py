"""Times several ways to match, and checks that all give one answer."""

import shutil
from collections.abc import Callable
from pathlib import Path

import duckdb

from benchmarks.spark.costs.cpu import cpu_s
from pubsub_cluster.papers.common.measuring.runner import note


class SameAnswers:
    """Each method writes Parquet to `output`, with ``event_id`` and a rule's number in `rule_column`."""

    def __init__(self, output: Path, rule_column: str, rule_count: int) -> None:
        self._output, self._rule_column, self._rule_count = output, rule_column, rule_count
        self._answers: dict[tuple[int, int], str] = {}

    @property
    def row_count(self) -> int:
        """The number of matches."""
        return next(iter(self._answers))[0]

    def cpu_s(self, name: str, method: Callable[[str], object]) -> float:
        """Return the CPU time of one run; raises `AssertionError` if an earlier one had another answer."""
        seconds = cpu_s(lambda: method(str(self._output)))
        self._answers.setdefault(self._digest(), name)
        shutil.rmtree(self._output)
        if len(self._answers) > 1:
            raise AssertionError(f"the answers differ, as (rows, checksum): {self._answers}")
        note(f"{self._rule_count:,} rules, {name}: {seconds:.1f} CPU s")
        return seconds

    def _digest(self) -> tuple[int, int]:
        """Return the number of matches, and a checksum that does not depend on their order."""
        checksum = f"sum(hash(event_id::BIGINT, {self._rule_column}::BIGINT))"
        with duckdb.connect() as database:
            ((rows, total),) = database.sql(
                f"SELECT count(*), {checksum} FROM '{self._output}/**/*.parquet'"
            ).fetchall()
        return rows, total
