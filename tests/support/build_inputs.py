"""Subscriptions for a layout build, and the changes that it writes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.storage.layout_folder import LayoutGeneration, map_changes

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


def expression(number: int) -> str:
    return f"a = {number % 7} AND b > {number % 11}"


def subscriptions(spark: SparkSession, numbers: list[int], bad: int = 0) -> DataFrame:
    rows: list[tuple[Any, ...]] = [(f"s{n:03d}", expression(n), "me" if n % 2 else None) for n in numbers]
    rows += [(f"s{n:03d}", "a = ", "me") for n in range(900, 900 + bad)]
    return spark.createDataFrame(rows, "id string, expr string, owner string")


def changes_in(made: LayoutGeneration) -> list[Change]:
    mapped = [map_changes(made.folder / one.file) for one in made.changes]
    return [change for one in mapped for _, group in one.groups for change in group]
