"""Keeps Numba from a target that this processor cannot run.

An image names its target in ``NUMBA_CPU_NAME`` before its host is known. Numba takes the name on trust, and
the process then dies of an illegal instruction or, on ARM, of a segmentation fault.
"""

import logging
import platform
from typing import Any

import numba
from llvmlite import binding as llvm
from numba.core import registry

from pubsub_cluster.base.errors import StartError

_V2 = {"cx16", "popcnt", "sahf", "sse3", "ssse3", "sse4.1", "sse4.2"}
_V3 = _V2 | {"avx", "avx2", "bmi", "bmi2", "f16c", "fma", "lzcnt", "movbe", "xsave"}
_V4 = _V3 | {"avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"}
_X86_LEVELS = {"x86-64-v2": _V2, "x86-64-v3": _V3, "x86-64-v4": _V4}
log = logging.getLogger("pubsub_cluster.worker")


def can_run(name: str, features: str) -> bool:
    """Return whether this processor runs a target. llvmlite cannot tell what the name of a model implies."""
    if platform.machine() != "x86_64":
        return not name.startswith("x86-64")
    needed = _X86_LEVELS.get(name, set()) | {one[1:] for one in features.split(",") if one.startswith("+")}
    present = llvm.get_host_cpu_features() if needed else {}
    return all(present.get(feature, True) for feature in needed)


def choose_runnable_target() -> None:
    """Replace a target that cannot run here with ``generic``. Each child process does so for itself."""
    config: Any = numba.config
    name, features = config.CPU_NAME or "", config.CPU_FEATURES or ""
    if can_run(name, features):
        return
    condition = f"this processor cannot run code for {f'{name} {features}'.strip()}"
    # If the application has used Numba, its code generator keeps the old target under the new name.
    if "_toplevel_target_context" in vars(registry.cpu_target):
        raise StartError(condition, remedy="Unset NUMBA_CPU_NAME and NUMBA_CPU_FEATURES.")
    log.warning("%s, so the kernels are generic", condition)
    config.CPU_NAME, config.CPU_FEATURES = "generic", ""
