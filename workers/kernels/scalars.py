"""Scalar types and casts for kernels.

Kernels cast so that Numba infers one machine type per variable. The casts are NumPy's scalar types, but the
type checker sees them as Python's, so that `int`, `float` and `bool` describe scalars of any width.
"""

from typing import TYPE_CHECKING

import numpy as np

type Word = int
"""An unsigned 64-bit integer. Cast the other operand too: mixed with a signed one, it may become a float."""

if TYPE_CHECKING:
    int8 = int
    int32 = int
    int64 = int
    uint8 = int
    uint16 = int
    uint32 = int
    uint64 = int
    uintp = int
    float64 = float
    boolean = bool
else:
    int8, int32, int64 = np.int8, np.int32, np.int64
    uint8, uint16, uint32, uint64 = np.uint8, np.uint16, np.uint32, np.uint64
    uintp, float64, boolean = np.uintp, np.float64, np.bool_
