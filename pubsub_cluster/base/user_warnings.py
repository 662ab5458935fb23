"""Python warnings for problems that would otherwise look like "no match"."""

import contextlib
import sys
import warnings
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

_SHOWN_MAX = 1_024
# Replaces the caller's `__warningregistry__`, which would grow with every distinct message.
_shown: dict[Any, Any] = {}
_muted: ContextVar[tuple[str, ...]] = ContextVar("muted", default=())


class PubSubWarning(UserWarning):
    """Root of all warnings of this package."""


class SubscriptionWarning(PubSubWarning):
    """A subscription was accepted, but probably does not mean what was intended, or is slow to match."""


class UnconfirmedEventWarning(PubSubWarning):
    """A client ended with events that were refused or not answered, and no call had reported them."""


class EventValueWarning(PubSubWarning):
    """Events were accepted, but a value was probably not read as intended."""


@contextlib.contextmanager
def muted(*codes: str) -> Iterator[None]:
    """Leave out this thread's warnings about findings with these codes. A filter would affect all threads."""
    with _muted.set(codes):
        yield


def warn(message: str, category: type[PubSubWarning], may_raise: bool = True) -> None:
    """Issue a warning that points at the first caller outside this package.

    Without `may_raise`, a filter that turns warnings into errors only has it printed.
    """
    if category is SubscriptionWarning and any(f"[{code}]" in message for code in _muted.get()):
        return
    frame = sys._getframe()
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("pubsub_cluster."):
        frame = frame.f_back
    if len(_shown) > _SHOWN_MAX:
        _shown.clear()
    module = frame.f_globals.get("__name__", "<string>")
    place = frame.f_code.co_filename, frame.f_lineno
    try:
        warnings.warn_explicit(message, category, *place, module, _shown)
    except category as warning:
        if may_raise:
            raise
        warnings.showwarning(warning, category, *place)
