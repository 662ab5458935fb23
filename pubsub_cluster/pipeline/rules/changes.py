"""Reads what a stream needs of a source that may have changed: a cluster's changes, or else all rules."""

import contextlib
import hashlib
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.client.client import Client
from pubsub_cluster.client.following import changed_ids
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.reading import sources
from pubsub_cluster.pipeline.reading.files import RuleFiles
from pubsub_cluster.pipeline.reading.rows import ROW_SCHEMA, Row, Rules, with_ids
from pubsub_cluster.pipeline.reading.sources import Followed
from pubsub_cluster.pipeline.reading.tables import standard_rows
from pubsub_cluster.pipeline.rules.compiled import CompiledRules
from pubsub_cluster.pipeline.running_cluster import RunningCluster

DRIVER_ROWS_MAX = 2_000
"""The driver compiles this many rules in the time that the jobs to compare or build them would take."""
EMPTY_FOR_S = 1.0
"""A source must stay empty for so long. A program that replaces all rules may first remove them."""


class Form(NamedTuple):
    """What all layers of a generation have in common."""

    has_handles: bool
    schema: Schema = EMPTY_SCHEMA
    limits: Limits = DEFAULT_LIMITS

    @property
    def digest(self) -> str:
        """Equal for equal forms."""
        return hashlib.sha256(
            repr((self.has_handles, self.schema.to_json(), self.limits)).encode()
        ).hexdigest()


class Reading(NamedTuple):
    """A source at a version. Its rows have `COLUMNS` and ids; unless `is_whole`, only the changed ones.

    `compiled` tries to open the same rules as a cluster has compiled them.
    """

    version: str
    form: Form
    rows: Iterable[Row] | DataFrame
    is_whole: bool = True
    notes: tuple[str, ...] = ()
    compiled: Callable[[], CompiledRules] | None = None


@contextlib.contextmanager
def reading(source: Followed, spark: SparkSession, known: str) -> Iterator[Reading | None]:
    """Yield a reading, or None if the source still has the version `known`."""
    with contextlib.ExitStack() as stack:
        if isinstance(source, RunningCluster):
            yield _of_cluster(source, stack.enter_context(source.client()), known)
            return
        if (version := sources.version_of(source, spark)) == known:
            yield None
            return
        if isinstance(source, Rules) or (table := sources.table_of(source, spark)) is None:
            found = _of_rules(sources.read_rules(source, spark), version)
        else:
            found = _of_table(table, version, stack)
        if not isinstance(source, Rules):
            if is_empty := isinstance(found.rows, list) and not found.rows:
                time.sleep(EMPTY_FOR_S)
            if (is_empty or isinstance(source, RuleFiles)) and sources.version_of(source, spark) != version:
                raise StoreError("the rules changed while they were read", seen=sources.name_of(source))
            if is_empty:
                sources.check_empty(source, spark)
        yield found


def _of_cluster(cluster: RunningCluster, client: Client, known: str) -> Reading | None:
    form = Form(True, client.schema_show(), sources.limits_of(client))
    digest, _, cursor = known.partition(" ")
    ids, cursor = changed_ids(client, cursor if digest == form.digest else None)
    version = f"{form.digest} {cursor}"
    if ids is None:
        rows = sources.listed_rows(client)
        return Reading(version, form, rows, compiled=partial(CompiledRules, cluster, client))
    return (
        None if version == known else Reading(version, form, sources.described_rows(client, iter(ids)), False)
    )


def _of_rules(rules: Rules, version: str) -> Reading:
    for bad in rules.bad:
        # Nobody can tell which rules are missing, and their removal would also end their alerts.
        if not bad.line or bad.error.condition.startswith("the line is not JSON"):
            raise StoreError(
                f"the rule file {bad.place} cannot be read: {str(bad.error).rstrip('.')}",
                remedy="Repair or remove it.",
            )
    form = Form(rules.has_handles, rules.schema, rules.limits)
    # A record that is no rule has its number in place of an expression.
    rows = [row if row.get("id") is not None else row | {"id": row["expr"]} for row in rules.rows]
    return Reading(version, form, rows, notes=rules.notes)


def _of_table(table: DataFrame, version: str, stack: contextlib.ExitStack) -> Reading:
    frame, form = standard_rows(table), Form("handle" in table.columns)
    head = frame.limit(DRIVER_ROWS_MAX + 1).toArrow()
    if len(head) <= DRIVER_ROWS_MAX:
        return Reading(version, form, with_ids(head.to_pylist()))
    # Spark's cache knows a table by its path, and would give another stream outdated rows.
    frame = frame.where(F.lit(uuid.uuid4().hex) != "")
    stack.callback(frame.persist().unpersist)  # all steps must see one state of the table
    [(count, id_count)] = frame.agg(F.count(F.lit(1)), F.count("id")).collect()
    if not count:
        return Reading(version, form, [])
    return Reading(version, form, frame if id_count == count else frame.mapInArrow(_with_ids, frame.schema))


def _with_ids(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    return (pa.RecordBatch.from_pylist(with_ids(one.to_pylist()), ROW_SCHEMA) for one in batches)
