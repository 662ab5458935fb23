"""Boolean options that were given as text, as from an environment variable."""

from pubsub_cluster.base.errors import CallerError

_FALSE, _TRUE = ("false", "f", "no", "n", "off", "0", ""), ("true", "t", "yes", "y", "on", "1")


def flag(name: str, given: object) -> bool:
    """Return what an option means. To Python, the text ``"false"`` would be true."""
    if not isinstance(given, str):
        return bool(given)
    word = given.strip().lower()
    if word not in _FALSE + _TRUE:
        raise CallerError(f"`{name}` is neither true nor false", seen=given, remedy="Give True or False.")
    return word in _TRUE
