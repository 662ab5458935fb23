"""Detects the CPU's L2 cache size."""

from pathlib import Path

CACHES = Path("/sys/devices/system/cpu/cpu0/cache")
USUAL_SECOND_LEVEL_BYTES = 512 << 10
"""Fallback when the system reports no L2 cache."""
_UNITS = {"K": 1 << 10, "M": 1 << 20}


def second_level_bytes(caches: Path = CACHES) -> int:
    """Return the size of a core's second-level cache.

    Parameters
    ----------
    caches : Path
        The sysfs directory that describes a core's caches.
    """
    for cache in sorted(caches.glob("index*")):
        try:
            level, size = ((cache / name).read_text().strip() for name in ("level", "size"))
            if level == "2":
                return int(size[:-1]) * _UNITS[size[-1]] or USUAL_SECOND_LEVEL_BYTES
        except OSError, KeyError, ValueError, IndexError:
            continue
    return USUAL_SECOND_LEVEL_BYTES
