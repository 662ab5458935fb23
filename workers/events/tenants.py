"""Adds the tenant attribute (`base.tenants`) to a batch, and selects the work that its tenants need.

The attribute is added after validation, so it counts against no limit and needs no place in a schema.
"""

from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakKeyDictionary

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.tenants import SHARED, TENANT_ATTRIBUTE
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.dense import ColumnPlan, DenseColumns
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER

_plans: WeakKeyDictionary[ColumnPlan, ColumnPlan] = WeakKeyDictionary()  # encoders cache by plan


class ItemsByTenant:
    """Items that are evaluated for whole batches; `keys` has the tenant of each, or `SHARED`."""

    def __init__(self, keys: I8) -> None:
        self._keys = keys
        self._last: tuple[frozenset[int], I8] | None = None

    def of(self, tenants: frozenset[int]) -> I8:
        """Return the positions of the items that some tenants need; the same array while they stay."""
        if self._last is None or self._last[0] != tenants:
            is_needed = self._keys == SHARED
            for key in tenants:
                is_needed |= self._keys == key
            self._last = tenants, is_needed.nonzero()[0]
        return self._last[1]


def flat_with_tenants(flat: FlatBatch, names: NameTable, keys: I8) -> FlatBatch:
    """Return a copy with one more entry for each event."""
    sizes = flat.event_stop - flat.event_first + 1
    stop = sizes.cumsum()
    first, added = stop - sizes, stop - 1
    source = (flat.event_first - first).repeat(sizes)
    source += np.arange(len(source))
    number = names.numbers_of([TENANT_ATTRIBUTE])[0]
    values = {"name": number, "kind": KIND_NUMBER, "whole": keys, "part": 0.0, "stop": 0}
    columns: dict[str, Any] = {}
    for field, value in values.items():
        old = getattr(flat, field)
        columns[field] = old.take(source, mode="clip") if len(old) else np.empty(len(source), old.dtype)
        columns[field][added] = value
    reserved = columns["name"] == number
    if np.count_nonzero(reserved) > len(keys):  # the publisher supplied the attribute: overwrite it
        for field, value in {**values, "whole": keys.repeat(sizes)[reserved]}.items():
            columns[field][reserved] = value
    columns = {field: frozen(column) for field, column in columns.items()}
    return flat._replace(event_first=frozen(first), event_stop=frozen(stop), **columns)


def dense_with_tenants(
    dense: DenseColumns, columns: Sequence[Mapping[str, Any]], keys: I8
) -> DenseColumns | None:
    """Return the columns and one more; None if the publisher supplied it, so that they must be decoded."""
    if TENANT_ATTRIBUTE in dense.plan.names:
        return None
    if dense.plan not in _plans:
        _plans[dense.plan] = ColumnPlan([*columns, {"name": TENANT_ATTRIBUTE, "type": "int64"}])
    return DenseColumns(_plans[dense.plan], [*dense.buffers, keys.tobytes()], [*dense.sizes, keys.nbytes])
