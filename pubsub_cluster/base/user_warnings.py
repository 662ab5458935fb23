"""Python warnings for problems that would otherwise look like "no match"."""

from __future__ import annotations

import sys
import warnings
from typing import Any

_SHOWN_MAX = 1_024
# Replaces the caller's `__warningregistry__`, which would grow with every distinct message.
_shown: dict[Any, Any] = {}


class PubSubWarning(UserWarning):
    """Root of all warnings of this package."""


class SubscriptionWarning(PubSubWarning):
    """A subscription was accepted, but probably does not mean what was intended, or is slow to match."""


class UnconfirmedEventWarning(PubSubWarning):
    """A client ended with events that were refused or not answered, and no call had reported them."""


class EventValueWarning(PubSubWarning):
    """Events were accepted, but a value was probably not read as intended."""


def warn(message: str, category: type[PubSubWarning], may_raise: bool = True) -> None:
    """Issue a warning that points at the first caller outside this package.

    Without `may_raise`, a filter that turns warnings into errors only has it printed.
    """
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
