"""Reads each kind of rule source into the driver: files, tables, lists, engines and running clusters.

A stream must often ask whether its rules have changed. So a source that can be read again also has a version
(`version_of`), which is cheaper to get than building the rules again.
"""

import dataclasses
import hashlib
import itertools
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeAlias

import msgspec
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError, ForbiddenError, PubSubError, StoreError, UnknownIdError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.client import Client
from pubsub_cluster.embedded.engine import PRIVATE_ROWS_MAX, Engine
from pubsub_cluster.language.record import standard_item
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob
from pubsub_cluster.pipeline.reading.files import RuleFiles, read_as_applied, saved_rules
from pubsub_cluster.pipeline.reading.frames import read_table
from pubsub_cluster.pipeline.reading.kinds import Kind, kind_of
from pubsub_cluster.pipeline.reading.rows import REMOVED_CODE, Row, Rules, row_of_line, with_ids
from pubsub_cluster.pipeline.reading.tables import (
    read_columns,
    standard_rows,
    with_dialect,
    with_owners,
    with_standard_names,
)
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.failures import job_errors
from pubsub_cluster.pipeline.spark.features import described, is_connect
from pubsub_cluster.pipeline.storage.files import locate, names_in
from pubsub_cluster.storage.layout_folder import CURRENT_FILE, LayoutGeneration, generation_numbers


@dataclasses.dataclass(frozen=True)
class RuleTable:
    """A table or view of rules in Spark's catalog, with the columns that `build` takes."""

    name: str


Followed: TypeAlias = RuleFiles | RuleTable | RunningCluster | Rules
"""A source that can be pickled and read again. `Rules` stands for one that was read once."""
RuleSource: TypeAlias = (
    str
    | Path
    | LayoutGeneration
    | DataFrame
    | Engine
    | RuleFiles
    | RuleTable
    | RunningCluster
    | Sequence[Any]
    | Mapping[str, Any]
)


def is_layout(rules: object, spark: SparkSession | None) -> bool:
    """Return whether `rules` is a layout. A missing path counts, and fails when it is opened."""
    if not isinstance(rules, str | Path):
        return isinstance(rules, LayoutGeneration)
    place = locate(rules, spark)
    names = names_in(place)
    if not names:  # an object store cannot tell an empty folder from a missing one
        return not (place.exists() if isinstance(place, Path) else place.is_file())
    return bool(generation_numbers(names)) or names == [CURRENT_FILE]


def source_of(rules: RuleSource) -> Followed:
    """Return the source of anything but a layout; one that is in memory or a DataFrame is read now."""
    if isinstance(rules, str | Path):
        rules = RuleFiles(rules)
    if isinstance(rules, RuleFiles):
        return dataclasses.replace(rules, path=absolute(rules.path))
    if isinstance(rules, RuleTable | RunningCluster):
        return rules
    if isinstance(rules, DataFrame):
        return _frame_rules(rules)
    if isinstance(rules, Mapping):
        if "expr" in rules:
            raise CallerError(
                "the rules are a single rule, not a mapping of names to conditions",
                remedy='Put it in a list: [{"id": ..., "expr": ...}].',
            )
        rules = [{"id": name, "expr": condition} for name, condition in rules.items()]
    if isinstance(rules, list | tuple):
        return _list_rules(rules)
    if not isinstance(rules, Engine):
        raise CallerError(
            "this is not a source of rules",
            seen=type(rules).__name__,
            limit="a path, a Spark DataFrame, a list, a mapping, an Engine, a RuleTable or a RunningCluster",
        )
    return _engine_rules(rules)


def read_rules(source: Followed, spark: SparkSession | None) -> Rules:
    """Read all rules of a source; an invalid one is a row with its error."""
    if isinstance(source, Rules):
        return source
    if isinstance(source, RunningCluster):
        return _cluster_rules(source)
    with job_errors():
        table = table_of(source, spark)
    if table is not None:
        rules = _frame_rules(table)
    else:
        assert isinstance(source, RuleFiles)
        rules = read_as_applied(source, spark).rules()
    if not rules.rows:
        check_empty(source, spark)
        return rules._replace(notes=rules.notes or (f"no rules were found in {name_of(source)}",))
    return rules


def name_of(source: RuleFiles | RuleTable) -> str:
    """Return the path or the table's name."""
    return source.name if isinstance(source, RuleTable) else str(source.path)


def check_empty(source: RuleFiles | RuleTable, spark: SparkSession | None) -> None:
    """Raise `StoreError` if Spark reads a table as empty because its files are gone or being replaced."""
    # `table_of` has looked at a path, and a Connect client may not see the server's folders.
    if isinstance(source, RuleFiles) or is_connect(_required(spark)):
        return
    location, provider = (
        ["", *described(_required(spark), source.name, one)][-1] for one in ("Location", "Provider")
    )
    if "/" in location and provider.lower() != "jdbc":
        if isinstance(place := locate(location, spark), Path) and not place.exists():
            raise StoreError("the folder of the rules' table is missing", seen=location)
        _check_written(names_in(place), location)


def _check_written(names: list[str], path: str) -> None:
    # The magic committer never removes a killed job's folder, but each job begins by removing _SUCCESS.
    is_staging = any(name.startswith("__magic") for name in names) and "_SUCCESS" not in names
    if is_staging or "_temporary" in names:
        raise StoreError("a job is writing the rules", seen=path, remedy="Try again when it has finished.")


def version_of(source: RuleFiles | RuleTable | Rules, spark: SparkSession | None) -> str:
    """Return a text that changes whenever the source's rules do."""
    state: Any
    if isinstance(source, Rules):
        state = source.rows, source.schema.to_json(), source.limits
    elif isinstance(source, RuleFiles) and isinstance(place := locate(source.path, spark), Path):
        state = source, _listing(place)
    else:
        with job_errors():
            if (table := table_of(source, spark)) is None:
                assert spark is not None and isinstance(source, RuleFiles)
                files = spark.read.load(escape_glob(source.path), "binaryFile", recursiveFileLookup=True)
                table = files.drop("content")
            else:
                table = read_columns(table)
            # Catalogs have no common notion of a version, so Spark sums a hash of the rows.
            hashes = F.xxhash64(F.to_json(F.struct("*"))).cast("decimal(38, 0)")
            state = source, table.select(hashes.alias("hash")).agg(F.sum("hash")).collect()[0][0]
    return hashlib.sha256(repr(state).encode()).hexdigest()


def _listing(path: Path) -> list[tuple[str, int, int, int]]:
    path.stat()  # a missing path is an error, and not an empty folder
    files = [path] if path.is_file() else []
    for folder, folders, names in os.walk(path, followlinks=True):
        folders[:] = [name for name in folders if not name.startswith(".")]
        files += (Path(folder, name) for name in names if not name.startswith("."))
    found = []
    for file in sorted(files):
        with suppress(FileNotFoundError):  # a dangling link, which the reader judges
            stat = file.stat()
            found.append((str(file), stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns))
    return found


def table_of(source: RuleFiles | RuleTable, spark: SparkSession | None) -> DataFrame | None:
    """Return the present rows of a source that is a table."""
    if isinstance(source, RuleTable):
        spark = _required(spark)
        spark.catalog.refreshTable(source.name)
        return with_standard_names(spark.table(source.name))
    path = str(source.path)
    _check_written(names_in(locate(source.path, spark)), path)
    if (kind := kind_of(path, spark, as_applied=True)) is Kind.APPLIED:
        return None
    table = with_owners(read_table(_required(spark), path, kind), None, source.owner_from_id)
    return table if source.dialect is None else with_dialect(table, source.dialect)


def _required(spark: SparkSession | None) -> SparkSession:
    if spark is None:
        raise CallerError("a table of rules needs a Spark session", remedy="Start a session first.")
    return spark


def _frame_rules(table: DataFrame) -> Rules:
    if table.isStreaming:
        raise CallerError(
            "the rules are a streaming DataFrame", remedy="Give `match_stream` a path or a RuleTable."
        )
    columns = with_standard_names(table).columns
    with job_errors():
        rows = with_ids((collected := standard_rows(table).toArrow()).to_pylist())
    for row in () if "handle" in columns else rows:
        del row["handle"]
    null_count = collected["id"].null_count * ("id" in columns)
    note = f"{null_count:,} rule(s) have a null `id`, so their ids in the result are digests of their rows."
    return Rules(rows, notes=(note,) * bool(null_count))


def _engine_rules(engine: Engine) -> Rules:
    state = Engine.__getstate__(engine)
    return saved_rules(state["facts"], state["groups"])


def _list_rules(items: Sequence[Any]) -> Rules:
    """Subscribe a list, so that ids, handles and errors are those of an engine."""
    engine = Engine(rows_max=max(PRIVATE_ROWS_MAX, len(items)), sampling=False)
    whole = [item if isinstance(item, Mapping) else {"expr": item} for item in items]
    results = zip(whole, engine.subscribe_many(whole, strict=False), strict=True)
    refused = [_refused_item(item, error) for item, error in results if isinstance(error, PubSubError)]
    rules = _engine_rules(engine)
    return rules._replace(rows=rules.rows + refused)


def _refused_item(item: Mapping[str, Any], error: PubSubError) -> Row:
    """Return the row of an invalid item. One without an id is known by its expression."""
    row: Row = {}
    with suppress(CallerError, KeyError, TypeError):  # the events' columns may yet make such a rule valid
        row = row_of_line(msgspec.json.encode(standard_item(item)))
    name = item.get("expr") if item.get("id") is None else item["id"]
    owner = None if item.get("owner") is None else str(item["owner"])
    return row | {"id": str(name), "owner": owner, "error": str(error), "code": error.code}


def _cluster_rules(cluster: RunningCluster) -> Rules:
    with cluster.client() as client:
        return Rules(list(listed_rows(client)), client.schema_show(), limits_of(client))


def limits_of(client: Client) -> Limits:
    """Return the limits under which a cluster has accepted its rules."""
    return Limits(**client.hello()["limits"])


def listed_rows(client: Client) -> Iterator[Row]:
    """Yield a cluster's rules. It may never stop changing, but each that exists throughout is among them."""
    seen = set[str]()  # one that is removed and added meanwhile is listed twice, and is a change for a stream
    for row in described_rows(client, (one.id for one in client.subscriptions())):
        if row.get("code") != REMOVED_CODE and row["id"] not in seen:
            seen.add(row["id"])
            yield row


def described_rows(client: Client, ids: Iterator[str]) -> Iterator[Row]:
    """Yield the present row of each id, which may say that it is removed."""
    while page := list(itertools.islice(ids, 1_000)):
        for name, found in zip(page, client.describe_many(page, expressions=True), strict=True):
            if isinstance(found, UnknownIdError | ForbiddenError):  # another owner may have taken the id
                yield {"id": name, "code": REMOVED_CODE}
            elif isinstance(found, PubSubError):
                raise found
            else:
                yield row_of_line(msgspec.json.encode(found)) | {"id": name, "handle": found["handle"]}
