"""Skewed choices, so that rules and events crowd around the same services and products."""

from random import Random


def rank(rng: Random, count: int) -> int:
    """Draw a number below `count`; the first is a hundred times as likely as the last."""
    return int(count / 100 * (101 ** rng.random() - 1))
