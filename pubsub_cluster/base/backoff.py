"""Exponential backoff."""

_DOUBLINGS_MAX = 64  # the power would otherwise overflow a float


def backoff_s(failures: int, first_s: float, max_s: float) -> float:
    """Return the pause after consecutive failures: `first_s` after one, doubling up to `max_s`."""
    return min(first_s * 2.0 ** min(max(failures - 1, 0), _DOUBLINGS_MAX), max_s)
