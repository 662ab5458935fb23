"""Third-party baselines: DuckDB, rule-engine and mokaccino.

- DuckDB: the events joined with the disjoint intervals of the distinct predicates, those with the postings,
  and ``GROUP BY event, subscription HAVING count(*) = size``: what the papers call matching in a DBMS.
- rule-engine: a popular Python rule library, given one rule per subscription. It has no
  index and tries every rule.
- mokaccino: a little-used percolator in Rust, and the only Python package that indexes queries.

All are optional; a missing package raises `UnsupportedWorkload`.
"""

import importlib
from typing import Any

import numpy as np

from pubsub_cluster.papers.bench.engines.predicates import UnsupportedWorkload
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.workloads.rules import MISSING, Events, Rules


def optional(module: str) -> Any:
    """Import a module, or raise `UnsupportedWorkload`."""
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise UnsupportedWorkload(f"{module} is not installed") from error


def disjoint_intervals(rules: Rules) -> tuple[Any, Any, Any]:
    """Return (predicate, lo, hi) of disjoint intervals that make up each predicate."""
    plain = np.flatnonzero(np.diff(rules.member_start) == 0)
    predicate, lo, hi = [plain], [rules.lo[plain]], [rules.hi[plain]]
    for number in np.flatnonzero(np.diff(rules.member_start)).tolist():
        member = rules.member[rules.member_start[number] : rules.member_start[number + 1]]
        los, his = member, member
        if rules.except_[number]:
            los = np.concatenate(([rules.lo[number]], member + 1))
            his = np.concatenate((member - 1, [rules.hi[number]]))
        keep = los <= his
        predicate.append(np.full(int(keep.sum()), number))
        lo.append(los[keep])
        hi.append(his[keep])
    return np.concatenate(predicate), np.concatenate(lo), np.concatenate(hi)


class DuckDb:
    """Matches `rules` with a single-threaded SQL join."""

    name = "duckdb"

    def __init__(self, rules: Rules) -> None:
        duckdb = optional("duckdb")
        arrow = optional("pyarrow")
        self._arrow = arrow
        self._connection = duckdb.connect(config={"threads": 1})
        predicate, lo, hi = disjoint_intervals(rules)
        interval = arrow.table({"p": predicate, "a": rules.attribute[predicate], "lo": lo, "hi": hi})
        sizes = np.diff(rules.start)
        posting = arrow.table(
            {"p": rules.literal, "s": np.repeat(np.arange(rules.size, dtype=np.int32), sizes)}
        )
        size = arrow.table({"s": np.arange(rules.size, dtype=np.int32), "n": sizes})
        for name, table in (("interval", interval), ("posting", posting), ("size", size)):
            self._connection.register(f"{name}_arrow", table)
            order = " ORDER BY p" if name == "posting" else ""
            self._connection.execute(f'CREATE TABLE "{name}" AS SELECT * FROM {name}_arrow{order}')
        self._connection.execute("CREATE INDEX posting_p ON posting (p)")

    def match(self, events: Events) -> Any:
        """Return the checksum of each event."""
        event, attribute = np.nonzero(events.value != MISSING)
        table = self._arrow.table({"e": event, "a": attribute, "v": events.value[event, attribute]})
        self._connection.register("event", table)
        found = self._connection.execute(
            """
            WITH holding AS (
                SELECT e, p FROM event JOIN "interval" i ON event.a = i.a AND v BETWEEN lo AND hi
            ), hits AS (
                SELECT e, s, count(*) AS hit FROM holding JOIN posting USING (p) GROUP BY e, s
            )
            SELECT e, s FROM hits JOIN size USING (s) WHERE hit = n
            """
        ).fetchnumpy()
        return checksums.of_pairs(found["e"], found["s"], events.size)


class RuleEngine:
    """Evaluates `rules` one by one with rule-engine."""

    name = "rule-engine"

    def __init__(self, rules: Rules) -> None:
        library = optional("rule_engine")
        context = library.Context(default_value=None)
        text = [_rule_text(rules, predicate) for predicate in range(len(rules.attribute))]
        self._rules = [
            library.Rule(" and ".join(text[number] for number in literals), context=context)
            for literals in _literals(rules)
        ]

    def match(self, events: Events) -> Any:
        """Return the checksum of each event."""
        return checksums.of_lists(  # no index: every rule, every event
            [row for row, rule in enumerate(self._rules) if rule.matches(event)]
            for event in events.dictionaries()
        )


def _literals(rules: Rules) -> list[list[int]]:
    numbers, start = rules.literal.tolist(), rules.start.tolist()
    return [numbers[start[row] : start[row + 1]] for row in range(rules.size)]


def _rule_text(rules: Rules, predicate: int) -> str:
    domain = rules.domains[int(rules.attribute[predicate])]
    member = rules.member[rules.member_start[predicate] : rules.member_start[predicate + 1]].tolist()

    def constant(value: int) -> str:
        found = domain.value(value)
        return f'"{found}"' if isinstance(found, str) else repr(found)

    lo, hi = int(rules.lo[predicate]), int(rules.hi[predicate])
    if member:
        if rules.except_[predicate]:
            apart = " and ".join(f"{domain.name} != {constant(value)}" for value in member)
            return f"({domain.name} != null and {apart})"
        return "(" + " or ".join(f"{domain.name} == {constant(value)}" for value in member) + ")"
    if lo == hi:
        return f"{domain.name} == {constant(lo)}"
    return f"({domain.name} != null and {domain.name} >= {constant(lo)} and {domain.name} <= {constant(hi)})"


class Mokaccino:
    """A mokaccino percolator. Events need every attribute, because its NOT matches missing ones."""

    name = "mokaccino"

    def __init__(self, rules: Rules) -> None:
        library = optional("mokaccino")
        if any(domain.scale for domain in rules.domains):
            raise UnsupportedWorkload("mokaccino compares integers and texts, not floats")
        self._library = library
        query = [self._query(rules, predicate) for predicate in range(len(rules.attribute))]
        self._percolator = library.Percolator()
        for literals in _literals(rules):
            self._percolator.add_query(library.Query.from_and([query[number] for number in literals]))

    def _query(self, rules: Rules, predicate: int) -> Any:
        query = self._library.Query
        domain = rules.domains[int(rules.attribute[predicate])]
        member = rules.member[rules.member_start[predicate] : rules.member_start[predicate + 1]].tolist()
        lo, hi = int(rules.lo[predicate]), int(rules.hi[predicate])
        if member:
            points = [query.from_kv(domain.name, str(domain.value(value))) for value in member]
            either = points[0] if len(points) == 1 else query.from_or(points)
            return query.from_not(either) if rules.except_[predicate] else either
        if lo == hi:
            return query.from_kv(domain.name, str(domain.value(lo)))
        return query.from_and([query.from_kge(domain.name, lo), query.from_kle(domain.name, hi)])

    def match(self, events: Events) -> Any:
        """Return the checksum of each event."""
        if (events.value == MISSING).any():
            raise UnsupportedWorkload("mokaccino's NOT holds for a missing attribute")
        offsets = [0]
        rows: list[int] = []
        for event in events.dictionaries():
            document = self._library.Document()
            for name, value in event.items():
                document = document.with_value(name, str(value))
            rows += self._percolator.percolate_list(document)  # queries are numbered from 0
            offsets.append(len(rows))
        return checksums.of_rows(offsets, np.array(rows))
