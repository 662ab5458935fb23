"""Keeps an event's texts from the searches that no rule can need for that event.

With ``lang = "de" AND body CONTAINS WORDS "x" STEMMED "german"``, only German articles of the rule's tenant
are stemmed. For other events the bit stays clear, which changes no match (`needs`). The gate has labels of
its own for the few equalities that it tests, so it works alike before a layout and a part of the delta.
"""

from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1, expand_slices
from pubsub_cluster.base.tenants import SHARED, TENANT_ATTRIBUTE
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.code_space import TEST_WIDTH, CodeSpaces, build_code_spaces, gather_predicates
from pubsub_cluster.shm.index.layout import empty_layout, frozen
from pubsub_cluster.workers.encoding.encoder import Encoder
from pubsub_cluster.workers.encoding.lookups import LookupTables, lookup_tables
from pubsub_cluster.workers.encoding.needs import NONE, Bools, Needs, needs_of, positions_in
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.strings.gate import NO_SLOT, SLOT_BITS, GateTable, mark_needed
from pubsub_cluster.workers.strings.bits import TextBits
from pubsub_cluster.workers.strings.sources import Needed, Sources

OPEN_EVENTS = 32
"""The gate adds a sixth to the time of a single event. Once so many of one tenant in a row have needed
everything, as with ``status = "live"`` in each rule, it looks at only one in so many.
"""

_NO_NUMBERS: I8 = frozen(np.zeros(0, np.int64))
_NO_SPACES = empty_layout().spaces
_mark_needed = FixedSignature(mark_needed)


class GatePlan(NamedTuple):
    """The read-only part of a `Gate`: the needs, the labels of their equalities, and the masks by label."""

    needs: Needs
    names: list[str]
    spaces: CodeSpaces
    lookup: LookupTables | None
    table: GateTable
    everything: U1  # the union of all masks

    @classmethod
    def from_lists(cls, fields: list[Any]) -> GatePlan:
        """Return a plan whose tuples have been decoded as lists."""
        needs, names, spaces, lookup, table, everything = fields
        return cls(
            Needs(*needs),
            names,
            CodeSpaces(*spaces),
            lookup and LookupTables(*lookup),
            GateTable(*table),
            everything,
        )


class LayoutBits(NamedTuple):
    """The catalogue predicates of a layout's bits, and for which events it computes them."""

    predicates: I4
    sources: Sources
    needs: Needs
    compared: dict[int, int]  # as in `BitsPlan`

    def shared_with(self, catalogue: CatalogueReader, rows: I4, predicates: I4) -> tuple[Bools, I8]:
        """Return which predicates have a bit that is computed whenever `rows` need it, and those bits."""
        bit = positions_in(self.predicates, predicates)
        bit[np.isin(bit, [one for one, tenant in self.compared.items() if tenant != SHARED])] = -1
        is_shared = bit >= 0
        if is_shared.any():
            source = self.sources.of_bit[bit[is_shared]]
            wanted = needs_of(
                catalogue, rows, predicates[is_shared], source, self.sources.is_rewritten, self.needs
            )
            is_shared[bit >= 0] = ~np.isin(source, self.needs.uncovered(wanted))
        return is_shared, bit[is_shared]


def tenants_of_bits(catalogue: CatalogueReader, rows: I4, predicates: I4, attributes: I4) -> list[int]:
    """Return the `tenants` of `plan_bits`. `attributes` are those of the rows; the rest as in `plan_gate`."""
    count, names = len(predicates), map(catalogue.attribute_name, attributes[attributes >= 0].tolist())
    if not count or TENANT_ATTRIBUTE not in names:
        return []
    needs = needs_of(catalogue, rows, predicates, np.arange(count, dtype=np.int32), np.zeros(count, np.bool_))
    bit, equality, _ = needs.columns()
    # The catalogue may have one tenant's equality several times.
    tenant = np.where(equality == NONE, 0, catalogue.columns.predicate_lo_whole[equality.clip(0)])
    of_bit = np.full(count, SHARED)
    of_bit[bit] = tenant
    of_bit[bit[of_bit[bit] != tenant]] = SHARED
    tenants: list[int] = of_bit.tolist()
    return tenants


def plan_gate(catalogue: CatalogueReader, rows: I4, predicates: I4, sources: Sources) -> GatePlan:
    """Return the plan for some rows; `predicates` has the catalogue predicate of each bit, ascending."""
    needs = needs_of(catalogue, rows, predicates, sources.of_bit, sources.is_rewritten)
    source, tenant, equality = needs.columns()
    tested = np.unique(np.concatenate(([NONE], tenant, equality)))
    names, spaces, lookup, key = list[str](), _NO_SPACES, None, np.full(len(source), NO_SLOT)
    if len(tested) > 1:
        gathered = gather_predicates(catalogue.columns, tested[1:].astype(np.int32))
        names = list(map(catalogue.attribute_name, gathered.attribute_id.tolist()))
        spaces, tests = build_code_spaces(gathered)
        lookup = lookup_tables(spaces, tests.test)
        attribute, label, _, reference = tests.test.reshape(-1, TEST_WIDTH).T
        count = np.append(np.diff(tests.set_start), 1)[reference >> 1]  # -1 picks the appended 1
        label = label.repeat(count)
        label[(reference >= 0).repeat(count)] = tests.set_label
        slot = np.append(NO_SLOT, spaces.label_start[attribute].repeat(count) + label)
        count = np.append(1, count)
        first, at = count.cumsum() - count, tested.searchsorted(equality)
        key = slot[first[tested.searchsorted(tenant)]].repeat(count[at]) << SLOT_BITS
        key |= slot[expand_slices(first[at], count[at])]
        source = source.repeat(count[at])
    key, place = np.unique(key, return_inverse=True)
    mask = np.zeros((len(key), sources.mask_bytes), np.uint8)
    np.bitwise_or.at(mask, place, sources.mask.reshape(-1, sources.mask_bytes)[source])
    reserved = names.index(TENANT_ATTRIBUTE) if TENANT_ATTRIBUTE in names else NONE
    table = GateTable(frozen(key), frozen(mask.reshape(-1)), frozen(spaces.label_start), reserved)
    return GatePlan(needs, names, spaces, lookup, table, np.bitwise_or.reduce(mask))


class Gate:
    """Tells `TextBits` what each event needs."""

    def __init__(self, plan: GatePlan) -> None:
        self._plan = plan
        self._open_count = self._last_tenant = 0

    def __call__(self, events: EventBatch) -> Needed | None:
        """Return what the events need; None to search everything."""
        tenants = events.tenants
        if tenants is None and not self._plan.names:
            return None
        if events.event_count != 1:
            return self._needed(events)
        tenant = 0 if tenants is None else tenants.item(0)
        self._open_count = self._open_count + 1 if tenant == self._last_tenant else 0
        self._last_tenant = tenant
        if self._open_count > OPEN_EVENTS and self._open_count % OPEN_EVENTS:
            return None
        needed = self._needed(events)
        if needed.by_all != self._everything:
            self._open_count = 0
        return needed

    @cached_property
    def _everything(self) -> int:
        return int.from_bytes(self._plan.everything.tobytes(), "little")

    def _needed(self, events: EventBatch) -> Needed:
        tenants = events.tenants
        encoded, table = self._encoder.encode_batch(events), self._plan.table
        size = len(self._plan.everything)
        masks = np.zeros((events.event_count + 2, size), np.uint8)
        keys = _NO_NUMBERS if tenants is None else kernel_input(tenants, np.int64)
        _mark_needed.call(encoded[1:4], keys, table, masks)
        both = masks[-2:].tobytes()
        return Needed(masks, int.from_bytes(both[:size], "little"), int.from_bytes(both[size:], "little"))

    @cached_property
    def _encoder(self) -> Encoder:
        return Encoder(self._plan.spaces, self._plan.names, TextBits([]), tables=self._plan.lookup)


def warm_up_gate() -> None:
    """Compile or load the kernel."""
    none = frozen(np.zeros(0, np.int32))
    table = GateTable(_NO_NUMBERS, frozen(np.zeros(0, np.uint8)), _NO_NUMBERS, NONE)
    _mark_needed((_NO_NUMBERS, none, none), _NO_NUMBERS, table, np.zeros((2, 1), np.uint8))
