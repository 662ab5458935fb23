"""Types of the array tuples that the papers' kernels share.

Kernels take plain tuples. Callers convert a named tuple with ``value[:]``, which keeps its field types.
"""

from typing import Any, TypeAlias

import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I2, I4, I8, U8

Numeric: TypeAlias = npt.NDArray[Any]
"""An array of any numeric type; the kernel is compiled once per type."""
type RangeArrays = tuple[I8, Numeric, Numeric, Numeric]
"""Offsets, attributes, lower and upper bounds; see `htree.range_kernels`."""
ListArrays: TypeAlias = tuple[I4, I4, I8]
"""Heads, pool and allocator state; see `list_kernels`."""
type PredicateArrays = tuple[I8, F8, I4, I8]
"""Slots, constants, ids and high-water mark; see `predicate_kernels`."""
SequenceArrays: TypeAlias = tuple[I4, I8, U8, I8]
"""Slots, key offsets, key words and key count; see `sequence_kernels`."""
type EqualityArrays = tuple[SequenceArrays, SequenceArrays, ListArrays]
"""Schemas, keys and members; see `lesub.equality_clusters`."""
type BucketIndex = tuple[I2, F8, F8, I8, int, int]
"""The fields of `htree.plan.Index`; see `htree.h_tree_kernels`."""
type ForestArrays = tuple[F8, I4, I4, I4, I4, tuple[I4, I4], I8]
"""Keys, links, heads, marks, own, seen and sizes; see `lesub.hanson_kernels`."""
