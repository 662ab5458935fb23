"""Checks that each experiment exercised the mechanism that it measures.

A comparison in which maintenance never ran, or an index was never searched, still yields times. So each
experiment names counters in its CSV that must not be zero, and gives no verdicts if one is.
"""

from typing import Any

from pubsub_cluster.papers.common.experiments.outcome import Lines


class MechanismIdle(AssertionError):
    """An experiment did not exercise what it claims to measure."""


class Positive:
    """Requires a positive `column` in at least one line that has the values in `where`."""

    def __init__(self, column: str, **where: Any) -> None:
        self.column, self.where = column, where

    def is_met(self, lines: Lines) -> bool:
        """Return whether there is such a line."""
        return any((line[self.column] or 0) > 0 for line in lines if self.where.items() <= line.items())


def _each(column: str, key: str, *values: Any) -> list[Positive]:
    return [Positive(column, **{key: value}) for value in values]


_TABLES = _each("tables", "matcher", "dynamic", "static")
_CLUSTERS = [
    Positive("tables", matcher="dynamic"),
    Positive("checked per event", matcher="propagation-prefetch"),
]
_MAINTENANCE = [Positive("tables created", strategy="dynamic"), Positive("moves", strategy="dynamic")]
_RANGE_MATCHES = _each("matches per event", "matcher", "Tama", "H-Tree")
_BUCKETS = [*_RANGE_MATCHES, Positive("buckets looked at", matcher="H-Tree")]
_INDEXED = _each("index entries per subscription", "matcher", "Tama", "H-Tree")
_EQUALITIES = [
    *_each("additions per event", "matcher", "fair-predicate", "equality-preferred"),
    *_each("look-ups per event", "matcher", "equality-preferred", "quarantining"),
    Positive("checks per event", matcher="quarantining"),
]

MECHANISMS: dict[str, list[Positive]] = {
    "rr4089-3a": [*_TABLES, *_each("checked per event", "matcher", "counting", "propagation")],
    "rr4089-3b": _CLUSTERS,
    "rr4089-3c": _TABLES,
    "rr4089-3d": _TABLES,
    "rr4089-6.2.2": _CLUSTERS,
    "rr4089-4a": [*_MAINTENANCE, Positive("tables removed", strategy="dynamic")],
    "rr4089-4b": _MAINTENANCE,
    "rr4089-3.1": _each("subscriptions", "table", "AB", "BC"),
    "rr4089-kernels": _each("operations", "what", "special loop", "rows", "tables", "accesses of a table"),
    "rr4089-analysis": [Positive("moves")],
    "rr4089-54": _each("bytes", "matcher", "gough", "aguilera", "counting"),
    "topss-2": _each("satisfied per event", "structure", "table", "list"),
    "topss-3": _each("looked at per event", "association", "byte-matrix", "bit-matrix", "list"),
    "topss-4": _each("bytes", "structure", "bit-matrix", "list, ids only"),
    "topss-table-1": _each("rows", "matcher", "sql-sequential-sqlite", "sql-grouping-sqlite"),
    "topss-table-2": _each("ids moved", "matcher", "list", "list, doubling"),
    "riabov-4": [Positive("y", panel="price / mean")],
    "riabov-6": _each("improvement %", "clustering", "forgy", "pairwise", "spanning-tree"),
    "riabov-trees": _each("nodes visited per event", "matcher", "s-tree", "hilbert-r-tree"),
    "htree-index": [Positive("subscriptions compared")],
    "htree-5": _each("subscriptions compared", "converted", False, True),
    **{f"htree-{figure}": _BUCKETS for figure in (4, 6, 7, 8, 9, 11)},
    "htree-10": _RANGE_MATCHES,
    "htree-12": _INDEXED,
    "htree-13": [*_INDEXED, Positive("repeats skipped per event", matcher="H-Tree")],
    "htree-14": _each("compared per deletion", "matcher", "Tama", "H-Tree"),
    "htree-15": _each("bytes of our arrays", "matcher", "Tama", "H-Tree"),
    "htree-t3": _each("bytes of our arrays per subscription", "matcher", "Tama", "H-Tree"),
    "lesub-time": _EQUALITIES,
    "lesub-ratio": _EQUALITIES,
    "lesub-insertion": _each(
        "bytes added", "matcher", "fair-predicate", "equality-preferred", "quarantining"
    ),
    "lesub-workers": [
        Positive("work", dealt=part, workers=2) for part in ("predicates", "equality clusters")
    ],
    "lesub-schema": [Positive("applied"), Positive("refused")],
    "lesub-trees": [
        Positive("levels per event", matcher="gough"),
        Positive("paths per event", matcher="aguilera"),
    ],
    "lesub-hanson": [Positive("candidates per event"), Positive("marks per interval")],
    "lesub-neon": [Positive("of them attribute against attribute"), Positive("operations read per event")],
    "lesub-costs": _each("evaluations per event", "matcher", "naive", "fair predicate", "gough"),
}


def check_mechanisms(experiment: str, lines: Lines) -> None:
    """Raise `MechanismIdle` unless the results show that the experiment's mechanisms ran."""
    for counter in MECHANISMS[experiment]:
        if not counter.is_met(lines):
            raise MechanismIdle(
                f"{experiment}: {counter.column!r} is never positive for {counter.where or 'any line'}"
            )
