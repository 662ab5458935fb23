"""Carries the choice of tables from one generation to the next.

The greedy algorithm chooses the first tables. After that `tuner.planner.dynamic` tracks changes to clauses
and statistics. Its atoms are catalogue predicates, so it is independent of any layout's numbering. The greedy
algorithm runs again when most clauses are new, the event sample has grown substantially, or events have
become much more expensive.

Tracking is off if tables use cells (which every layout redefines) or would need too much memory. The greedy
choice then stays until enough clauses are new, the estimates drift or the operator asks.
Tracking is also off while tables are frozen (`tuner.planner.frozen`). Choices are stored by attribute name
so that they survive a new epoch.
"""

from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.language.readings import shown_name
from pubsub_cluster.shm.index.layout import COMPUTED
from pubsub_cluster.tuner.messages import CREATED, REDISTRIBUTED, REMOVED, FrozenTable, Thresholds
from pubsub_cluster.tuner.model.configuration import (
    BY_LABEL,
    EMPTY_CONFIGURATION,
    Bools,
    Configuration,
    TableSchema,
)
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.model.copies import SHARING_SLOWDOWN_MAX, memory_factor
from pubsub_cluster.tuner.model.source import BLOCK_CLAUSES, gather
from pubsub_cluster.tuner.model.tables import NO_LOOKUP, find_lookup, map_cells
from pubsub_cluster.tuner.model.work import BuildInput
from pubsub_cluster.tuner.planner.choice import choose_tables
from pubsub_cluster.tuner.planner.clustering import Clustering
from pubsub_cluster.tuner.planner.dynamic import Decision, DynamicClustering
from pubsub_cluster.tuner.planner.frozen import frozen_configuration

CLAUSES_MAX = 2_000_000
"""Maximum clauses tracked; each takes about 50 bytes in the tuner."""

NEW_SHARE_MAX = 0.5
STAYING_NEW_SHARE_MAX = 0.1
"""Fraction of new clauses that triggers a new choice while tracking is off."""

SAMPLE_GROWTH = 2.0
ROUNDS_MAX = 8
"""Maintenance rounds per build; a new table's clusters may themselves be in situation 1."""

DRIFT_SIGMAS = 5.0
"""Estimates must differ by this many standard deviations to count as drift."""

UNKNOWN = -1
REASONS = {
    CREATED: "enough subscriptions gain from it",
    REMOVED: "it holds too few subscriptions",
    REDISTRIBUTED: "clusters cost too many checks",
}


class _Atoms(NamedTuple):
    """Per catalogue predicate: whether it is an atom, its way and nu. Per attribute: use and presence."""

    is_atom: Bools
    way: I4
    nu: F8
    is_used: Bools
    present: F8


class Choice(NamedTuple):
    """Tables by the names of their attributes, and how they were chosen.

    Attributes
    ----------
    tables : tuple of FrozenTable
    sampled : int
        Size of the event sample at the time.
    new_count : int
        Clauses added since.
    why_unfollowed : str
        Why the dynamic algorithm does not track changes, so that its thresholds do not apply; else empty.
    computed_size : int
        The length of the layout's column ``computed``.
    """

    tables: tuple[FrozenTable, ...]
    sampled: int
    new_count: int
    why_unfollowed: str
    computed_size: int = 0

    @property
    def is_followed(self) -> bool:
        """Whether the dynamic algorithm tracks changes."""
        return not self.why_unfollowed


class LiveTables:
    """Chooses the tables for successive generations of one catalogue.

    Parameters
    ----------
    choice : Choice, optional
        The previous epoch's choice, to start from.
    came : int
        Clauses added since that choice was last used.

    Attributes
    ----------
    thresholds : Thresholds
    frozen : tuple of FrozenTable or None
        Tables that stay; None: they may change.
    decisions : list of Decision
        What `configure` decided at its last call.
    reason : str
        Why the last `configure` ran the greedy algorithm; empty if it did not.
    has_dropped : bool
        Whether it has given up a table.
    choice : Choice or None
        The tables there are.
    """

    def __init__(self, choice: Choice | None = None, came: int = 0) -> None:
        self.choice = choice
        self._came: int | None = came  # used until clause numbers are known
        self.thresholds = Thresholds()
        self.frozen: tuple[FrozenTable, ...] | None = None
        self.decisions: list[Decision] = []
        self.reason, self.has_dropped = "", False
        self._dynamic: DynamicClustering | None = None
        self._chosen: list[tuple[int, ...]] | None = None
        self._atoms: _Atoms | None = None  # with the estimates that the clustering goes by
        self._number: I8 = np.zeros(0, np.int64)
        self._next = 0

    def after_epoch(self, clause_count: int) -> LiveTables:
        """Return the state for a new epoch; `clause_count` is the count before compaction."""
        return LiveTables(self.choice, clause_count - self._next)

    def configure(
        self,
        work: BuildInput,
        constants: CostConstants | None,
        max_bytes: int | None,
        has_drifted: bool = False,
        is_asked: bool = False,
    ) -> Configuration:
        """Return the tables of the next layout.

        Parameters
        ----------
        work : BuildInput
        constants : CostConstants, optional
            Measured on this machine.
        max_bytes : int, optional
            Size limit for the greedy algorithm.
        has_drifted : bool
            Events cost much more than expected. Repairing the tables would take longer than choosing new
            ones, and tends to lengthen their keys.
        is_asked : bool
            The operator wants the tables examined, also if they are not tracked.
        """
        self.decisions, self.reason, self.has_dropped = [], "", False
        if self.frozen is not None:
            return frozen_configuration(self.frozen, work)
        clause = work.source.catalogue_clauses(slice(None)).astype(np.int64)
        new_count, is_first = self._came, self._came is not None
        if new_count is None:
            new_count = int(np.count_nonzero(clause >= self._next))
        self._next = max(int(clause.max(initial=-1)) + 1, self._next)
        atoms = _atoms_of(work, 0 if self._atoms is None else len(self._atoms.present))
        self.reason = "events have changed" if has_drifted else self._why_greedy(work, atoms, new_count)
        self._came, before, thresholds = None, self.choice, self.thresholds
        if is_asked and before is not None and not before.is_followed:
            self.reason = self.reason or "asked for"
        if self.reason:
            chosen = self._choose(work, atoms, constants, max_bytes)
            if thresholds.rp_min is not None:  # all these tables are new
                thresholds = replace(thresholds, b_min=thresholds.rp_min)
        elif is_first or (before is not None and not before.is_followed):
            chosen = self._stay(work, atoms, new_count)
        # The greedy algorithm does not know the operator's thresholds.
        if (
            self.choice is not None
            and self.choice.is_followed
            and (not self.reason or thresholds != Thresholds())
        ):
            chosen = self._change(work, atoms, clause, constants, thresholds)
            self.choice = self.choice._replace(tables=_named(chosen, work))
        if before is not None and self.choice is not None:
            self.has_dropped = not set(before.tables) <= set(self.choice.tables)
        return chosen

    def _change(
        self,
        work: BuildInput,
        atoms: _Atoms,
        clause: I8,
        constants: CostConstants | None,
        thresholds: Thresholds,
    ) -> Configuration:
        """Apply added and removed clauses to the dynamic algorithm."""
        dynamic = self._follow(atoms, len(work.statistics.events), constants)
        dynamic.thresholds = thresholds
        number = np.append(self._number, np.full(self._next - len(self._number), UNKNOWN))
        gone = number != UNKNOWN
        gone[clause] = False
        gone_at = np.flatnonzero(gone)
        dynamic.remove(number[gone_at])
        number[gone_at] = UNKNOWN
        self._number = number
        self._insert(dynamic, work, atoms, np.flatnonzero(number[clause] == UNKNOWN), clause)
        for _ in range(ROUNDS_MAX):
            decided = dynamic.maintain()
            self.decisions += decided
            if all(decision.kind == REDISTRIBUTED for decision in decided):
                break
        return _configuration(dynamic.clustering, work)

    def _why_greedy(self, work: BuildInput, atoms: _Atoms, new_count: int) -> str:
        count, sampled, choice = work.source.clause_count, len(work.statistics.events), self.choice
        if choice is None:
            return "no tables to start from"
        if len(work.computed) != choice.computed_size or (choice.is_followed and work.source.added):
            return "other attributes are computed"
        if sampled > SAMPLE_GROWTH * choice.sampled:
            return "the sample of events is much better"
        if choice.is_followed and count > CLAUSES_MAX:
            return "many clauses"
        if new_count > NEW_SHARE_MAX * count:
            return "most clauses are new"
        if choice.is_followed:
            return ""
        if choice.new_count + new_count > STAYING_NEW_SHARE_MAX * count:
            return "many clauses are new"
        if self._atoms is not None and _merge_if_stable(self._atoms, atoms, sampled) is None:
            return "events have changed"
        return ""

    def _choose(
        self, work: BuildInput, atoms: _Atoms, constants: CostConstants | None, max_bytes: int | None
    ) -> Configuration:
        """Let the greedy choose, and start from its choice next time."""
        self._dynamic, self._chosen, self.choice = None, None, None
        count = work.source.clause_count
        if not count:
            return EMPTY_CONFIGURATION
        source = (count, work.clauses, work.spaces, work.predicates, work.ways)
        chosen = choose_tables(*source, work.statistics, constants, max_bytes)
        sampled, why = len(work.statistics.events), _why_unfollowed(chosen, work, max_bytes)
        self.choice = Choice(_named(chosen, work), sampled, 0, why, len(work.computed))
        self._start_from(chosen, work, atoms)
        return chosen

    def _stay(self, work: BuildInput, atoms: _Atoms, new_count: int) -> Configuration:
        """Keep the current tables."""
        assert self.choice is not None
        chosen = frozen_configuration(self.choice.tables, work)
        if self._atoms is None:
            self._start_from(chosen, work, atoms)
        self.choice = self.choice._replace(new_count=self.choice.new_count + new_count)
        return chosen

    def _start_from(self, chosen: Configuration, work: BuildInput, atoms: _Atoms) -> None:
        """Record the chosen tables in catalogue numbering, and the estimates used."""
        attribute = work.attribute_id.tolist()
        self._chosen = [tuple(2 * attribute[one] for one in schema.attributes) for schema in chosen.tables]
        self._atoms = atoms

    def _follow(self, atoms: _Atoms, event_count: int, constants: CostConstants | None) -> DynamicClustering:
        """Return the clustering with present statistics; its columns are made when they are first needed."""
        if self._dynamic is None:
            clustering = Clustering(atoms.way, atoms.nu, atoms.present)
            for ways in self._chosen or []:
                clustering.add_table(clustering.schema(ways))
            self._dynamic = DynamicClustering(clustering, constants or DEFAULT_CONSTANTS)
            self._number, self._atoms = np.zeros(0, np.int64), atoms
            return self._dynamic
        same = None if self._atoms is None else _merge_if_stable(self._atoms, atoms, event_count)
        self._atoms = same or atoms
        known = (self._atoms.way, self._atoms.nu, self._atoms.present)
        if same is None:
            self._dynamic.set_statistics(*known, constants)
        else:
            self._dynamic.add_atoms(*known)
        return self._dynamic

    def _insert(
        self, dynamic: DynamicClustering, work: BuildInput, atoms: _Atoms, picked: I8, clause: I8
    ) -> None:
        """Insert picked clauses, block by block."""
        for first in range(0, len(picked), BLOCK_CLAUSES):
            block = picked[first : first + BLOCK_CLAUSES]
            found = gather(work.source, block)
            is_atom = (found.literal & 1 == 0) & atoms.is_atom[found.literal >> 1]
            start = np.append(0, np.cumsum(np.bincount(found.owner[is_atom], minlength=len(block))))
            size = np.diff(found.start).astype(np.int32)
            mine = dynamic.insert(start.astype(np.int64), found.literal[is_atom] >> 1, size)
            self._number[clause[block]] = mine


def _why_unfollowed(chosen: Configuration, work: BuildInput, max_bytes: int | None) -> str:
    if any(cell != BY_LABEL for schema in chosen.tables for cell in schema.cells):
        return "tables index ranges"
    if work.source.clause_count > CLAUSES_MAX:
        return f"there are over {CLAUSES_MAX:,} clauses"
    if work.source.added is not None:  # the dynamic algorithm knows only the catalogue's predicates
        return (
            "the index has computed attributes"
            if len(work.computed)
            else "the index separates the default tenant"
        )
    return "" if max_bytes is None else "the index has a size limit"


def _named(chosen: Configuration, work: BuildInput) -> tuple[FrozenTable, ...]:
    """Return tables by the names of their attributes."""
    found = []
    for schema in chosen.tables:
        names = tuple(shown_name(work.attribute_names[attribute]) for attribute in schema.attributes)
        parts = zip(*schema, strict=True)
        slices = (0 if cell == BY_LABEL else len(chosen.slices(attribute)) for attribute, cell in parts)
        found.append(FrozenTable(names, tuple(slices)))
    return tuple(found)


def _merge_if_stable(before: _Atoms, now: _Atoms, event_count: int) -> _Atoms | None:
    """Return the old estimates extended with new atoms, or None if the statistics have drifted.

    Unused atoms keep their estimates, so that removing a subscription subtracts what adding it added.
    """

    def has_drifted(old: F8, new: F8) -> bool:
        spread = np.sqrt(2.0 * np.maximum(old, new) / max(event_count, 1))
        return bool((np.abs(new - old) > DRIFT_SIGMAS * spread).any())

    count, attribute_count = len(before.nu), len(before.present)
    in_both = before.is_atom & now.is_atom[:count]
    has_both = before.is_used & now.is_used[:attribute_count]
    if has_drifted(before.nu[in_both], now.nu[:count][in_both]):
        return None
    if has_drifted(before.present[has_both], now.present[:attribute_count][has_both]):
        return None
    known = _Atoms(now.is_atom.copy(), now.way.copy(), now.nu.copy(), now.is_used.copy(), now.present.copy())
    known.is_atom[:count] |= before.is_atom
    known.way[:count][before.is_atom] = before.way[before.is_atom]
    known.nu[:count][before.is_atom] = before.nu[before.is_atom]
    known.is_used[:attribute_count] |= before.is_used
    known.present[:attribute_count][before.is_used] = before.present[before.is_used]
    return known


def _configuration(clustering: Clustering, work: BuildInput) -> Configuration:
    """Return the current tables in layout numbering, skipping those with unused attributes."""
    layout = {attribute: number for number, attribute in enumerate(work.attribute_id.tolist())}
    schemas = [[layout.get(way >> 1, -1) for way in clustering.ways(table)] for table in clustering.tables]
    kept = sorted(tuple(sorted(schema)) for schema in schemas if min(schema) >= 0)
    return Configuration(tuple(TableSchema(one, (BY_LABEL,) * len(one)) for one in kept), ())


def _atoms_of(work: BuildInput, attribute_count: int) -> _Atoms:
    """Return what every catalogue predicate is as an atom: those that tables can look up by label.

    Parameters
    ----------
    work : BuildInput
    attribute_count : int
        Minimum length of the per-attribute arrays, to cover attributes no longer in use.
    """
    predicates = work.predicates
    no_cells = map_cells(work.spaces, predicates, EMPTY_CONFIGURATION, work.statistics.label)
    lookup = find_lookup(predicates, work.ways, no_cells)
    usable = lookup.cost[BY_LABEL] < NO_LOOKUP
    # The dynamic algorithm ignores memory, so it must not plan on lists that are too costly to copy.
    lists = np.flatnonzero(lookup.member_count > 1)
    sizes = lookup.member_count[lists], predicates.members_per_use[lists], predicates.clause_count
    usable[lists] &= memory_factor(*sizes) <= SHARING_SLOWDOWN_MAX
    mine = np.flatnonzero(usable & (predicates.catalogue >= 0))
    at = predicates.catalogue[mine]
    count = work.predicate_count
    is_atom, nu = np.zeros(count, bool), np.ones(count)
    way = np.full(count, -1, np.int32)
    is_atom[at], nu[at] = True, lookup.cost[BY_LABEL][mine]
    way[at] = 2 * work.attribute_id[predicates.attribute[mine]]
    present = np.ones(max(int(work.attribute_id.max(initial=-1)) + 1, attribute_count))
    is_named = work.attribute_id != COMPUTED
    present[work.attribute_id[is_named]] = work.statistics.present[is_named]
    is_used = np.zeros(len(present), bool)
    is_used[work.attribute_id[is_named]] = True
    return _Atoms(is_atom, way, nu, is_used, present)


def decision_record(decision: Decision, attribute_name: Any) -> dict[str, Any]:
    """Return a decision as a log record with attribute names.

    Parameters
    ----------
    decision : Decision
        Of `LiveTables`.
    attribute_name : callable
        From a catalogue attribute to its name.
    """
    attributes = [shown_name(attribute_name(way >> 1)) for way in decision.ways]
    return {**decision.to_dict(), "attributes": attributes, "reason": REASONS[decision.kind]}
