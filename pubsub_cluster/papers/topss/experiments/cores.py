"""The matcher cores of the TOPSS subscription experiments, by name."""

import importlib.util
from collections.abc import Callable
from functools import partial

from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.papers.topss.algorithms.association import Association
from pubsub_cluster.papers.topss.algorithms.bit_matrix import BitMatrix
from pubsub_cluster.papers.topss.algorithms.byte_matrix import ByteMatrix
from pubsub_cluster.papers.topss.algorithms.counting import Counting
from pubsub_cluster.papers.topss.algorithms.growable_lists import GrowableLists
from pubsub_cluster.papers.topss.algorithms.ordered_lists import OrderedLists
from pubsub_cluster.papers.topss.algorithms.predicate_table import PredicateTable
from pubsub_cluster.papers.topss.algorithms.sql import Grouping, Sequential, Sql
from pubsub_cluster.papers.topss.algorithms.sql_databases import DuckDb, Sqlite
from pubsub_cluster.papers.topss.workloads import T4

HAS_DUCKDB = importlib.util.find_spec("duckdb") is not None
WITHOUT_KDB = "The claim describes Kdb, which we lack."
WITHOUT_DUCKDB = f"DuckDB is not installed. {install_advice('sql')}"
STEP = 16
"""The growth step of table 2's lists, in ids: a cache line. The paper says "a constant amount"."""

ASSOCIATIONS: dict[str, Callable[[], Association]] = {
    "byte-matrix": ByteMatrix,
    "bit-matrix": BitMatrix,
    "list": GrowableLists,
}
DATABASES: dict[str, Callable[[], Sql]] = {
    "sql-sequential-sqlite": partial(Sequential, Sqlite),
    "sql-grouping-sqlite": partial(Grouping, Sqlite),
}
COLUMN_STORE: dict[str, Callable[[], Sql]] = {
    "sql-sequential-duckdb": partial(Sequential, DuckDb),
    "sql-grouping-duckdb": partial(Grouping, DuckDb),
}
if HAS_DUCKDB:
    DATABASES |= COLUMN_STORE


def counting(association: Callable[[], Association]) -> Counting:
    """Return a core with tables for T4's domains."""
    return Counting(PredicateTable(T4.bounds), association())


def counting_by_lists(association: Callable[[], Association]) -> Counting:
    """Return a core with ordered lists of predicates."""
    return Counting(OrderedLists(), association())
