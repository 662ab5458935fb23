"""The one array type that kernels are compiled for: read-only, contiguous and aligned."""

from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.shm.index.layout import frozen


def kernel_input(array: npt.NDArray[Any], dtype: Any) -> npt.NDArray[Any]:
    """Return `array` read-only, contiguous, aligned and of `dtype`, copying it only if necessary."""
    if array.dtype != dtype or not array.flags.c_contiguous or not array.flags.aligned:
        array = np.array(array, dtype, order="C")
    return frozen(array) if array.flags.writeable else array
