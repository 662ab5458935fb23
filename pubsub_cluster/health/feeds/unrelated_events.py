"""Finds tenants whose events have none of the attributes that their rules name, as inside a wrapper.

A tenant may well have some unrelated events, or only those for a while. So a single related one clears it for
`KEPT_S`. A rule that needs no attribute, such as ``NOT EXISTS signature``, makes every event related.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.health.feeds.rules import DECODED_ROWS_MAX, KEPT_S, STEPS_MAX, Rules
from pubsub_cluster.language.expression import objects_around
from pubsub_cluster.language.reference.normal_form import form_holds
from pubsub_cluster.shm.catalogue.codec import event_attributes
from pubsub_cluster.shm.catalogue.rows import check_pseudo_predicates

EVENTS_MIN = 128  # sampled in a row
NAMES_MAX = TENANTS_MAX = 4_096  # events that use ids as keys have very many names
ANY_ATTRIBUTE = -1


@dataclass(slots=True)
class _Feed:
    """One tenant's sampled events since its last related one."""

    names: set[str] = field(default_factory=set)
    event_count: int = 0
    seen_at_s: float = 0.0
    related_at_us: float = -np.inf  # by the cluster's clock
    finding: tuple[str, str] | None = None


class UnrelatedEvents:
    """Follows the names in sampled events, and compares them with those in the rules."""

    def __init__(self) -> None:
        self._feeds: dict[int, _Feed] = {}  # by tenant key, the latest last
        self.forget_rows()

    @property
    def has_doubts(self) -> bool:
        """Whether a tenant has enough events to be judged."""
        return any(feed.event_count >= EVENTS_MIN for feed in self._feeds.values())

    def observe(self, events: Iterable[tuple[int, Mapping[str, tuple[Any, ...]]]], now_s: float) -> None:
        """Note the names of events, each given with its tenant key. Empty events only move a clock."""
        for tenant, event in events:
            if names := [name for name, values in event.items() if values and name != TENANT_ATTRIBUTE]:
                feed = self._feeds[tenant] = self._feeds.pop(tenant, _Feed())
                feed.names.update(names)
                feed.event_count, feed.seen_at_s = feed.event_count + 1, now_s
        while len(self._feeds) > TENANTS_MAX:
            del self._feeds[next(iter(self._feeds))]

    def forget_rows(self) -> None:
        """Begin the search of the rules again."""
        self._named: dict[int, dict[int, int]] = {}  # by tenant key and attribute, a row that names it
        self._searched_rows = 0

    def find(self, rules: Rules, now_s: float) -> tuple[list[tuple[str, str]], bool]:
        """Return each such tenant with an attribute of its events, and whether the search is complete."""
        due = {tenant: feed for tenant, feed in self._feeds.items() if feed.event_count >= EVENTS_MIN}
        if not due:
            return [], True
        is_complete = self._search(rules, due)
        for tenant, feed in due.items():
            named = self._named.get(tenant, {})
            have = {rules.attributes.get(one) for name in feed.names for one in (name, *objects_around(name))}
            if ANY_ATTRIBUTE in named or not have.isdisjoint(named):
                self._feeds[tenant] = _Feed(seen_at_s=feed.seen_at_s, related_at_us=rules.now_us)
            elif now_s - feed.seen_at_s >= KEPT_S or (is_complete and not named):
                self._feeds[tenant] = _Feed(seen_at_s=feed.seen_at_s)
            elif is_complete and feed.names and rules.now_us - feed.related_at_us >= KEPT_S * 1e6:
                wanted = tuple(f".{name}" for name, number in rules.attributes.items() if number in named)
                example = min(feed.names, key=lambda name: (not name.endswith(wanted), name))
                feed.finding = rules.tenant_name(next(iter(named.values()))), example
            if len(feed.names) > NAMES_MAX:
                feed.names.clear()
        return [feed.finding for feed in self._feeds.values() if feed.finding], is_complete

    def _search(self, rules: Rules, tenants: Iterable[int]) -> bool:
        """Collect the attributes that each tenant's rules name; return whether all rows have been read."""
        if self._searched_rows == rules.counts.rows:
            rows = np.array([row for one in tenants for row in self._named.get(one, {}).values()], np.int32)
            if len(rules.active(rows)) < len(rows):  # it may have been the last rule with its attribute
                self.forget_rows()
        for _ in range(STEPS_MAX):
            if self._searched_rows == rules.counts.rows:
                break
            rows, self._searched_rows = rules.step(self._searched_rows)
            needless = _matching_empty_events(rules, rows)
            keys, first = np.unique(rules.tenants.of(needless), return_index=True)
            for tenant, row in zip(keys.tolist(), needless[first].tolist(), strict=True):
                self._named.setdefault(tenant, {})[ANY_ATTRIBUTE] = row
            rows, predicates = rules.predicates_of(rows)
            attributes = event_attributes(rules.catalogue.columns, predicates)
            is_named = attributes != rules.attributes.get(TENANT_ATTRIBUTE, rules.counts.attributes)
            rows, attributes = rows[is_named], attributes[is_named]
            keys, tenant_idx = np.unique(rules.tenants.of(rows), return_inverse=True)
            first = np.unique(attributes.astype(np.int64) * len(keys) + tenant_idx, return_index=True)[1]
            pairs = zip(keys[tenant_idx[first]].tolist(), attributes[first].tolist(), strict=True)
            for (tenant, attribute), row in zip(pairs, rows[first].tolist(), strict=True):
                self._named.setdefault(tenant, {})[max(attribute, ANY_ATTRIBUTE)] = row
        return self._searched_rows == rules.counts.rows


def _matching_empty_events(rules: Rules, rows: I4) -> I4:
    """Return the rows that match an event without any of their attributes."""
    columns, clauses = rules.catalogue.columns, rules.clauses_of(rows)
    is_negated = clauses.literal & 1 == 1
    tenant_attribute = rules.attributes.get(TENANT_ATTRIBUTE, rules.counts.attributes)
    is_needed = ~is_negated & (columns.predicate_attribute[clauses.literal >> 1] != tenant_attribute)
    may_hold = np.ones(len(clauses.row), np.bool_)
    may_hold[clauses.clause_idx[is_needed]] = False
    may_hold[clauses.clause_idx[is_negated & clauses.is_program[clauses.clause_idx]]] = True
    rows, is_program = clauses.row[may_hold], clauses.is_program[may_hold]
    # Constants do not matter here, so one row stands for all whose checks have its shape, or that have none.
    ways = np.where(is_program, rules.counts.predicates + rows, check_pseudo_predicates(columns, rows)[0])
    _, first, way_idx = np.unique(ways, return_index=True, return_inverse=True)
    holds = np.zeros(len(first), np.bool_)
    examples = rows[first[:DECODED_ROWS_MAX]]
    for at, (row, tenant) in enumerate(
        zip(examples.tolist(), rules.tenants.of(examples).tolist(), strict=True)
    ):
        holds[at] = form_holds(
            rules.catalogue.normal_form(row), {TENANT_ATTRIBUTE: (tenant,)} if tenant else {}
        )
    matching: I4 = rows[holds[way_idx]]
    return matching
