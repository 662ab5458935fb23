"""The flight alerts as tables, and the SQL that joins events to them: matching as it is written by hand.

A rule becomes clauses, of which an event satisfies at most one, so the query needs no DISTINCT. Clauses that
test the same columns for equality share a table. It is joined on those columns, and its other columns hold
the constants of the remaining conditions, or null where a clause has no such condition.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

NOT_KEYS = ("plane_manufacturer", "day")
"""Joining on these too would add tables, each of which costs a pass over the events."""
_TEMPLATES = {
    "exists": "{event} IS NOT NULL",
    "not exists": "{event} IS NULL",
    "prefix": "substr({event}, 1, length({rule})) = {rule}",
    "contains": "contains(lower({event}), {rule})",
    **{sign: f"{{event}} {sign} {{rule}}" for sign in ("=", "<", "<=", ">", ">=")},
}


class Condition(NamedTuple):
    """A test of an event's column, without its constant."""

    attribute: str
    operator: str
    is_negated: bool = False

    def is_key(self) -> bool:
        """Return whether tables are joined on it."""
        return self.operator == "=" and not self.is_negated and self.attribute not in NOT_KEYS

    def sql(self, column: str) -> str:
        """Return the test against the constant in a column of the rule table."""
        test = _TEMPLATES[self.operator].format(event=f"e.{self.attribute}", rule=f"r.{column}")
        if self.is_key():
            return test
        return f"(r.{column} IS NULL OR {f'NOT coalesce({test}, false)' if self.is_negated else test})"


Clause = dict[Condition, Any]


class Join(NamedTuple):
    """A table of clauses, and the condition that joins events to it."""

    file: Path
    condition: str


def clauses_of(expr: Mapping[str, Any]) -> list[Clause]:
    """Expand an alert. This covers only what the demo draws; the benchmark compares the answers."""
    if "and" in expr:
        found: list[Clause] = [{}]
        for part in expr["and"]:
            found = [left | right for left in found for right in clauses_of(part)]
        return found
    if "or" in expr:
        first, second = expr["or"]
        # "Late or cancelled": a cancelled flight must not satisfy both clauses.
        guard = {Condition(second["attr"], "exists"): 1} if second.get("op") == "not exists" else {}
        return [clause | guard for clause in clauses_of(first)] + clauses_of(second)
    if "not" in expr:
        (clause,) = clauses_of(expr["not"])
        return [{condition._replace(is_negated=True): value} for condition, value in clause.items()]
    attribute, operator = expr["attr"], expr["op"]
    if operator == "between":
        return [{Condition(attribute, ">="): expr["lo"], Condition(attribute, "<="): expr["hi"]}]
    if operator == "in":
        return [{Condition(attribute, "="): value} for value in dict.fromkeys(expr["value"])]
    return [{Condition(attribute, operator): expr.get("value", 1)}]


def write_tables(expressions: Sequence[Mapping[str, Any]], folder: Path) -> list[Join]:
    """Write the rule tables. Handles count the expressions from 1."""
    tables: dict[frozenset[Condition], list[tuple[int, Clause]]] = defaultdict(list)
    for handle, expr in enumerate(expressions, 1):
        for clause in clauses_of(expr):
            tables[frozenset(filter(Condition.is_key, clause))].append((handle, clause))
    joins = []
    for number, rows in enumerate(tables.values()):
        conditions = sorted({condition for _, clause in rows for condition in clause})
        names = {f"constant{place}": condition for place, condition in enumerate(conditions)}
        columns = {name: [clause.get(condition) for _, clause in rows] for name, condition in names.items()}
        file = folder / f"clauses{number}.parquet"
        pq.write_table(pa.table({"handle": [handle for handle, _ in rows], **columns}), file)
        keys = [condition.sql(name) for name, condition in names.items() if condition.is_key()]
        others = [condition.sql(name) for name, condition in names.items() if not condition.is_key()]
        joins.append(Join(file, " AND ".join([*keys, f"coalesce({' AND '.join(others) or 'true'}, false)"])))
    return joins


def query(joins: Sequence[Join], events: Path, table: str) -> str:
    """Return the query. `table` is how the dialect names Parquet files, with ``{}`` for their path."""
    return " UNION ALL ".join(
        f"SELECT /*+ BROADCAST(r) */ e.event_id, r.handle FROM {table.format(events / '*.parquet')} e "
        f"JOIN {table.format(join.file)} r ON {join.condition}"
        for join in joins
    )
