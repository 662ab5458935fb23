"""Describes the invalid rules of a job, so that all jobs report them in the same way.

An invalid rule matches nothing, which must not pass unnoticed. It becomes a reject row of the result, a
warning if the job was told to skip such rules, or an error if the output has no place for it.
"""

import json
import posixpath
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow.parquet as pq
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.record import DEFAULT_OWNER
from pubsub_cluster.pipeline.building.job import REFUSED_DIR
from pubsub_cluster.pipeline.directory import name_of
from pubsub_cluster.pipeline.matching.result_rows import REJECT_COLUMN
from pubsub_cluster.pipeline.storage.files import Location, load_json, local_copy, locate, store_json
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR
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


def newly_invalid(invalid: Sequence[InvalidRule], checkpoint: Location, batch_id: int) -> list[InvalidRule]:
    """Return the rules whose problem the micro-batch before did not have. A replay gets the same.

    ``invalid.json`` in the checkpoint maps a hash of each problem to the micro-batch that reported it.
    """
    path, known = checkpoint / RECORDS_DIR / "invalid.json", dict[str, int]()
    with suppress(FileNotFoundError):
        known = load_json(path)
    names = list(map(_name, invalid))
    # A stream that went back after damage has later numbers.
    first = {name: min(known.get(name, batch_id), batch_id) for name in names}
    if first != known:
        store_json(path, first)
    return [rule for rule, name in zip(invalid, names, strict=True) if first[name] == batch_id]


def _name(rule: InvalidRule) -> str:
    """The folder may be a temporary copy of a remote one."""
    return f"{name_of(repr((rule.id, rule.owner, rule.message, posixpath.basename(rule.file or '')))):x}"
