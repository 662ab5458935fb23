"""Checks the names of attributes, owners and subscriptions. It is cheap to import, unlike `values`."""

from pubsub_cluster.base.errors import CallerError, ExpressionError, LimitError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.tenants import unqualified


def utf8_size_bytes(text: str) -> int:
    """Return the number of UTF-8 bytes of `text`; -1 when it holds a lone surrogate."""
    if text.isascii():
        return len(text)
    try:
        return len(text.encode())
    except UnicodeEncodeError:
        return -1


def check_name(
    name: object,
    *,
    what: str = "attribute name",
    limits: Limits = DEFAULT_LIMITS,
    error: type[CallerError] = ExpressionError,
) -> str:
    """Return `name` if it can name an attribute, an owner or a subscription.

    Names are opaque: any non-empty Unicode text within the limit.

    Raises
    ------
    error
        Not text, empty, or with a lone surrogate.
    LimitError
        Longer than `limits.name_size_bytes_max`.
    """
    if type(name) is str and name.isascii() and 0 < len(name) <= limits.name_size_bytes_max:
        return name
    if not isinstance(name, str):
        is_number = type(name) in (int, float)
        raise error(
            f"the {what} is not a string",
            seen=name if is_number else repr(name),
            limit="a non-empty string",
            remedy=f'{name} is a number; quote it: "{name}".' if is_number else None,
        )
    if not name:
        raise error(f"the {what} is empty", limit="a non-empty string", remedy="Give it a name.")
    size_bytes = utf8_size_bytes(name)
    if size_bytes < 0:
        raise error(
            f"the {what} is not valid Unicode",
            seen=name,
            limit="no lone surrogates",
            remedy="Send UTF-8.",
        )
    if size_bytes > limits.name_size_bytes_max:
        size_bytes = utf8_size_bytes(unqualified(name))  # a tenant's prefix does not count
    if size_bytes > limits.name_size_bytes_max:
        raise LimitError(
            f"the {what} is too long, in UTF-8 bytes",
            seen=size_bytes,
            limit=limits.name_size_bytes_max,
            remedy="Use a shorter name.",
            limit_name="name_size_bytes_max",
        )
    return name
