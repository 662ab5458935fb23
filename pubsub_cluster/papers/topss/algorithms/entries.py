"""Matchers of TOPSS, by name."""

from collections.abc import Callable
from functools import partial

from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher
from pubsub_cluster.papers.common.matching.interface import Entry
from pubsub_cluster.papers.topss.algorithms.association import Association
from pubsub_cluster.papers.topss.algorithms.bit_matrix import BitMatrix
from pubsub_cluster.papers.topss.algorithms.byte_matrix import ByteMatrix
from pubsub_cluster.papers.topss.algorithms.counting import check_size, counting_matcher
from pubsub_cluster.papers.topss.algorithms.growable_lists import GrowableLists
from pubsub_cluster.papers.topss.algorithms.ordered_lists import OrderedLists
from pubsub_cluster.papers.topss.algorithms.predicate_book import Predicates
from pubsub_cluster.papers.topss.algorithms.predicate_table import PredicateTable
from pubsub_cluster.papers.topss.algorithms.sql import Grouping, Sequential
from pubsub_cluster.papers.topss.algorithms.sql_databases import Database, DuckDb, Sqlite

ASSOCIATIONS: dict[str, type[Association]] = {
    "byte-matrix": ByteMatrix,
    "bit-matrix": BitMatrix,
    "list": GrowableLists,
}
PREDICATES: dict[str, tuple[type[Predicates], str]] = {
    "": (PredicateTable, "tables"),
    "-ordered": (OrderedLists, "ordered lists"),
}

QUERIES = {"sequential": (Sequential, "sequential search"), "grouping": (Grouping, "predicate grouping")}
DATABASES: dict[str, tuple[Callable[[], Database], str]] = {
    "sqlite": (Sqlite, "SQLite"),
    "duckdb": (DuckDb, "DuckDB"),
}

ENTRIES: dict[str, Entry] = {
    **{
        f"{name}{suffix}": Entry(
            partial(counting_matcher, f"{name}{suffix}", predicates, association),
            "TOPSS",
            f"{about} of predicates, counting over a {name}",
            check_size=None if suffix and name == "list" else partial(check_size, predicates, association),
        )
        for suffix, (predicates, about) in PREDICATES.items()
        for name, association in ASSOCIATIONS.items()
    },
    **{
        f"sql-{query}-{name}": Entry(
            partial(ConjunctionMatcher, f"sql-{query}-{name}", partial(core, database)),
            "TOPSS",
            f"{about} in SQL, on {title}",
        )
        for query, (core, about) in QUERIES.items()
        for name, (database, title) in DATABASES.items()
    },
}
