"""Describes the invalid rules of a job, so that all jobs report them in the same way.

An invalid rule matches nothing, which must not pass unnoticed. It becomes a reject row of the result, a
warning if the job was told to skip such rules, or an error if the output has no place for it.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

import pyarrow.parquet as pq
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.record import DEFAULT_OWNER
from pubsub_cluster.pipeline.building.job import REFUSED_DIR
from pubsub_cluster.pipeline.matching.result_rows import REJECT_COLUMN
from pubsub_cluster.pipeline.storage.files import local_copy, locate
from pubsub_cluster.storage.layout_folder import LayoutGeneration

SHOWN_MAX = 10
SKIP_REMEDY = (
    "Correct them, or leave them out with `skip_invalid_rules` (--skip-invalid-rules). "
    "`check_rules` returns all of them as rows."
)


class InvalidRule(NamedTuple):
    """A rule that matches nothing, with its error. A record that could not be read may have no id."""

    id: str | None
    owner: str
    code: str
    message: str
    file: str | None = None

    @classmethod
    def of(cls, row: dict[str, Any]) -> InvalidRule:
        """Take one of the `refused_rows`."""
        name = row["expr"] if row["id"] is None else row["id"]
        return cls(name, row["owner"] or DEFAULT_OWNER, row["code"], row["error"], row["file"])

    def as_reject(self) -> dict[str, Any]:
        """Return the record of `results.REJECT_TYPE`."""
        nothing = {"rows": 0, "first": None, "seen": None}
        return {"file": self.file, **nothing, "reason": self.message, "id": self.id, "owner": self.owner}

    def __str__(self) -> str:
        place, reason = f" in {self.file}" if self.file else "", self.message.partition("\n")[0]
        return f"{self.id!r:.200}{place}: {reason.rstrip('.')}"


def refused_rows(layout: LayoutGeneration, spark: SparkSession | None) -> list[dict[str, Any]]:
    """Return the rows that a layout's build has refused, with the keys of `reading.rows.COLUMNS`."""
    if not layout.facts.get("refused"):
        return []
    local = layout.folder / REFUSED_DIR  # a copy of a remote generation has only the parts
    with local_copy(local if local.exists() else locate(layout.location, spark) / REFUSED_DIR) as folder:
        return list(pq.read_table(folder, partitioning=None).to_pylist())


def listing(invalid: Sequence[InvalidRule]) -> str:
    """Name the first few rules, each with its error."""
    more = f" | and {len(invalid) - SHOWN_MAX:,} more" if len(invalid) > SHOWN_MAX else ""
    return " | ".join(map(str, invalid[:SHOWN_MAX])) + more


def left_out_note(invalid: Sequence[InvalidRule]) -> str:
    """Return the warning of a job that goes on without some rules."""
    return f"{len(invalid):,} invalid rule(s) or file(s) are left out: {listing(invalid)}"


def invalid_rules_error(invalid: Sequence[InvalidRule]) -> CallerError:
    """Return the error of a job whose output has no place for invalid rules."""
    return CallerError(f"{len(invalid):,} rule(s) are invalid: {listing(invalid)}", remedy=SKIP_REMEDY)


def reject_rows(
    invalid: Sequence[InvalidRule], result_type: T.StructType, kept: Collection[str], spark: SparkSession
) -> DataFrame:
    """Return a row of a matching result for each rule. A `kept` column named ``id`` is not the rule's."""
    own = {"id", "owner"} & set(result_type.names) - set(kept)
    rows = [
        {REJECT_COLUMN: json.dumps(one.as_reject())} | {name: getattr(one, name) for name in own}
        for one in invalid
    ]
    nullable = T.StructType(
        [T.StructField(one.name, one.dataType, True, one.metadata) for one in result_type]
    )
    return spark.createDataFrame(rows, nullable).coalesce(1)
