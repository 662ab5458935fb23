"""Completes a build's decisions by comparing its tables with those before.

Only the dynamic algorithm decides table by table. The comparison also finds what the greedy algorithm has
changed, even if the tuner has restarted and knows no earlier tables.
"""

from typing import Any, TypeAlias

from pubsub_cluster.tuner.messages import CREATED, REMOVED

Record: TypeAlias = dict[str, Any]
DECISIONS_MAX = 4_096  # in the history, which each `tune show` sends whole
_UNPLANNED = {REMOVED: "no subscription fits it", CREATED: "subscriptions fit it"}


def all_decisions(before: Record, after: Record) -> list[Record]:
    """Return the decisions of the layout summary `after`, with one for each table that has come or gone."""
    decided: list[Record] = after.get("decisions", [])
    known = {(one["kind"], frozenset(one["attributes"])) for one in decided}
    old, new = _tables(before), _tables(after)
    # A threshold may remove a table of the greedy choice before any index has it.
    existing = known | {(CREATED, frozenset(table["attributes"])) for table in old.values()}
    decided = [
        one
        for one in decided
        if one["kind"] != REMOVED or (CREATED, frozenset(one["attributes"])) in existing
    ]
    anew, changes = after.get("tables_chosen_anew"), []
    for kind, own, other in (REMOVED, old, new), (CREATED, new, old):
        reason = f"all tables were chosen anew: {anew}" if anew else _UNPLANNED[kind]
        changes += [
            {"kind": kind, "attributes": table["attributes"], "slices": table["slices"]}
            | {"moved": table["clauses"], "reason": reason}
            for key, table in own.items()
            if key not in other and (kind, frozenset(table["attributes"])) not in known
        ]
    return changes + decided


def trimmed_history(history: list[Record]) -> list[Record]:
    """Leave out the oldest builds while there are more than `DECISIONS_MAX` decisions; the newest stays."""
    while len(history) > 1 and sum(len(one.get("decisions", ())) for one in history) > DECISIONS_MAX:
        history = history[1:]
    return history


def _tables(summary: Record) -> dict[frozenset[tuple[str, bool]], Record]:
    """Key the tables by their attributes, and whether each is indexed by range."""
    return {
        frozenset(zip(table["attributes"], map(bool, table["slices"]), strict=True)): table
        for table in summary.get("tables", [])
    }
