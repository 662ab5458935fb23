"""Boolean options that were given as text, as from an environment variable."""

from __future__ import annotations

from pubsub_cluster.base.user_warnings import PubSubWarning, warn

_FALSE, _TRUE = ("false", "f", "no", "n", "off", "0", ""), ("true", "t", "yes", "y", "on", "1")


def flag(name: str, given: object) -> bool:
    """Return what an option means. To Python, the text ``"false"`` would be true."""
    if not isinstance(given, str):
        return bool(given)
    word = given.strip().lower()
    if word not in _FALSE + _TRUE:  # released programs may rely on it being true
        warn(f"`{name}` is {given!r}, which counts as true. Give True or False.", PubSubWarning, False)
    return word not in _FALSE
