"""Collects the computed attributes of one build, and the predicates on them. `computed` chooses them.

Each term is one attribute. All shared parts are one more, whose values are the parts that hold for an event.
Their predicates are numbered after those of the catalogue, and so is the default tenant's equality.
"""

from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.expression import Operator, Term
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.protocol.batch.raw_batch import RawBatch
from pubsub_cluster.shm.index.code_space import (
    FIRST_NUMBER_LABEL,
    HAS_HI,
    HAS_LO,
    HI_OPEN,
    LO_OPEN,
    CodeSpaces,
    PredicateColumns,
)
from pubsub_cluster.shm.index.layout import COMPUTED, IS_TERM, OF_ONE_TENANT, computed_name
from pubsub_cluster.tuner.statistics.selectivity import EventStatistics, LabelStatistics, label_statistics
from pubsub_cluster.tuner.statistics.terms import term_entries

SHARED_PROBABILITY = 0.1
"""That a shared part holds. The sample has no arrays and objects to evaluate it on."""

_TENANT = -1  # in place of a computed attribute
_FLAGS = {
    Operator.EQ: HAS_LO | HAS_HI,
    Operator.GT: HAS_LO | LO_OPEN,
    Operator.GE: HAS_LO,
    Operator.LT: HAS_HI | HI_OPEN,
    Operator.LE: HAS_HI,
}


class Item(NamedTuple):
    """Something to compute: a part of the check of a catalogue row, or the part's term."""

    row: int
    part: int
    term: Term | None
    is_of_one_tenant: bool = False


class ComputedAttributes:
    """The computed attributes of a catalogue with `predicate_first` predicates; `choose` sets them.

    Attributes
    ----------
    names : list of str
    """

    def __init__(self, predicate_first: int) -> None:
        self.predicate_first = predicate_first
        self.names: list[str] = []
        self._items: list[Item] = []
        self._attribute: list[int] = []  # by item, counted from the first computed one
        self._number: dict[Hashable, int] = {}
        self._predicates: dict[tuple[int, int, int, float], int] = {}  # by attribute, flags and number key

    @property
    def predicate_stop(self) -> int:
        """All predicates, of the catalogue and of these attributes, are below this."""
        return self.predicate_first + len(self._predicates)

    def choose(self, items: dict[Hashable, Item]) -> None:
        """Set the items, by a key that is equal wherever the same is computed."""
        ordered = sorted(items, key=lambda key: items[key].term is None)
        term_count = sum(item.term is not None for item in items.values())
        self._items = [items[key] for key in ordered]
        self._attribute = [min(number, term_count) for number in range(len(ordered))]
        self._number = {key: number for number, key in enumerate(ordered)}
        self.names = list(map(computed_name, range(len(set(self._attribute)))))

    def shared_literal(self, key: Hashable) -> int:
        """Return the literal that a shared part holds."""
        number = self._number[key]
        return self._literal((self._attribute[number], _FLAGS[Operator.EQ], number, 0.0))

    def threshold_literals(self, key: Hashable, operator: Operator, whole: I8, part: F8) -> list[int]:
        """Return the literals that compare a term with each of some number keys."""
        attribute, flags = self._attribute[self._number[key]], _FLAGS[operator]
        return [
            self._literal((attribute, flags, *bound))
            for bound in zip(whole.tolist(), part.tolist(), strict=True)
        ]

    def default_tenant_literal(self) -> int:
        """Return the literal that an event is of the default tenant. Some row must have a named one."""
        return self._literal((_TENANT, _FLAGS[Operator.EQ], 0, 0.0))

    def _literal(self, predicate: tuple[int, int, int, float]) -> int:
        return 2 * self._predicates.setdefault(predicate, self.predicate_stop)

    def column(self, attribute_first: int) -> I4:
        """Return the layout's column ``computed``."""
        items = zip(self._attribute, self._items, strict=True)
        rows = [
            (attribute_first + attribute, row, part, IS_TERM * (term is not None) | OF_ONE_TENANT * is_own)
            for attribute, (row, part, term, is_own) in items
        ]
        return np.array(rows, np.int32).reshape(-1)

    def added_to(self, gathered: PredicateColumns, names: Sequence[str], used: I4) -> PredicateColumns:
        """Append the attributes after `names`, and those of the predicates that are in `used`."""
        if not (self.names or self._predicates):
            return gathered
        known = list(self._predicates)
        mine = [known[at] for at in (used[used >= self.predicate_first] - self.predicate_first).tolist()]
        attribute, flags, whole, part = ([each[field] for each in mine] for field in range(4))
        added = {
            "predicate_id": -1,
            "kind": PredicateKind.RANGE,
            "attribute": [
                names.index(TENANT_ATTRIBUTE) if one == _TENANT else len(names) + one for one in attribute
            ],
            "value_kind": ValueKind.NUMBER,
            "flags": flags,
            **{"lo_whole": whole, "lo_part": part, "hi_whole": whole, "hi_part": part},
            **{"constant_start": 0, "constant_count": 0},
        }
        columns: dict[str, Any] = {
            "attribute_id": np.append(gathered.attribute_id, np.full(len(self.names), COMPUTED, np.int32))
        }
        for name, values in added.items():
            old = getattr(gathered, name)
            columns[name] = np.append(old, np.full(len(mine), values, old.dtype))
        return gathered._replace(**columns)

    def statistics(
        self, spaces: CodeSpaces, names: Sequence[str], events: EventStatistics
    ) -> LabelStatistics:
        """Return the statistics of all attributes of `spaces`; `names` has those of the catalogue."""
        found = events.statistics(spaces, [*names, *self.names])
        if not self.names:
            return found
        sampled, first = events.events(), len(names)
        terms = [item.term for item in self._items if item.term is not None]
        values = {name: term_entries(term, sampled) for name, term in zip(self.names, terms, strict=False)}
        own = label_statistics(spaces, [""] * first + self.names, RawBatch(sampled.event_count, values, {}))
        label_first = spaces.label_start[first]
        found.label[label_first:], found.present[first:] = own.label[label_first:], own.present[first:]
        found.events[:, first:] = own.events[:, first:]
        if len(terms) < len(self._items):
            # Every event counts as having some part that holds, or tables would seem to be rarely probed.
            found.label[spaces.label_start[-2] + FIRST_NUMBER_LABEL + 1 : -2 : 2] = SHARED_PROBABILITY
            found.present[-1], found.events[:, -1] = 1.0, FIRST_NUMBER_LABEL
        return found
