"""Summarises a layout as JSON-compatible data for ``pubsub-cluster tune show``."""

from collections.abc import Callable
from typing import Any

import numpy as np

from pubsub_cluster.language.readings import shown_name
from pubsub_cluster.shm.index.blob import NO_POSITION, TABLE_DIRECT, TABLE_INEXACT
from pubsub_cluster.shm.index.layout import COMPUTED, LayoutView, computed_name
from pubsub_cluster.tuner.model.configuration import BY_CELL, BY_LABEL
from pubsub_cluster.tuner.planner.selection import TABLES_MAX

TABLES_SHOWN_MAX = TABLES_MAX
"""Must cover all tables, because `coordinator.tuning.settings` freezes those in this report."""


def summarise(layout: LayoutView, attribute_name: Callable[[int], str]) -> dict[str, Any]:
    """Return the figures of a layout; expected costs are nanoseconds per event.

    Parameters
    ----------
    layout : LayoutView
    attribute_name : callable
        From a catalogue attribute to its name.
    """
    total = float(layout.partition_cost.sum())
    return {
        "subscriptions": len(layout.row_catalogue),
        "predicates": len(layout.predicate_test) // 4,
        "attributes": len(layout.attribute_catalogue),
        "clusters": len(layout.cluster_partition)
        + int(np.count_nonzero(layout.table_direct != NO_POSITION))
        + int(np.count_nonzero(layout.table_hash[1::2] != NO_POSITION)),
        "largest_cluster": layout.cluster_entries_max,
        "programs": len(layout.program_row),
        "text_predicates": len(layout.bit_catalogue),
        "expected_cost_per_event": round(total, 2),
        "expected_cost_of_slots": round(total - float(layout.table_cost.sum()), 2),
        "size_bytes": layout.size_bytes,
        "table_count": len(layout.table_mode),
        "tables": describe_tables(layout, attribute_name),
    }


def describe_tables(layout: LayoutView, attribute_name: Callable[[int], str]) -> list[dict[str, Any]]:
    """Describe the `TABLES_SHOWN_MAX` most expensive tables."""
    order = np.argsort(-layout.table_cost, kind="stable")[:TABLES_SHOWN_MAX]
    return [_describe(layout, table, attribute_name) for table in order.tolist()]


def _name_of(layout: LayoutView, attribute: int, attribute_name: Callable[[int], str]) -> str:
    own = int(layout.attribute_catalogue[attribute])
    if own != COMPUTED:
        return shown_name(attribute_name(own))
    return computed_name(int(np.count_nonzero(layout.attribute_catalogue[:attribute] == COMPUTED)))


def _describe(layout: LayoutView, table: int, attribute_name: Callable[[int], str]) -> dict[str, Any]:
    first, stop = layout.table_part[table : table + 2].tolist()
    codes = layout.part_code[first:stop].tolist()
    mode = int(layout.table_mode[table])
    area, places = int(layout.table_area[table]), int(layout.table_places[table])
    position = (
        layout.table_direct[area : area + places]
        if mode & TABLE_DIRECT
        else layout.table_hash[2 * area + 1 : 2 * (area + places) : 2]
    )
    slice_count = np.diff(layout.slice_start)
    return {
        "table": table,
        "attributes": [_name_of(layout, code >> 1, attribute_name) for code in codes],
        "slices": [int(slice_count[code >> 1]) if code & 1 == BY_CELL else BY_LABEL for code in codes],
        "form": "direct" if mode & TABLE_DIRECT else "mixed hash" if mode & TABLE_INEXACT else "hash",
        "clauses": int(layout.table_entries[table]),
        "clusters": int(np.count_nonzero(position != NO_POSITION)),
        "expected_cost": round(float(layout.table_cost[table]), 2),
    }
