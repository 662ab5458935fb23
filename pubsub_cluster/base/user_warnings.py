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
    """A subscription was accepted, but probably does not mean what was intended."""


class RefusedEventWarning(PubSubWarning):
    """Events of a batch were refused, and so matched nothing."""


class EventValueWarning(PubSubWarning):
    """Events were accepted, but a value was probably not read as intended."""


def warn(message: str, category: type[PubSubWarning]) -> None:
    """Issue a warning that points at the first caller outside this package."""
    frame = sys._getframe()
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("pubsub_cluster."):
        frame = frame.f_back
    if len(_shown) > _SHOWN_MAX:
        _shown.clear()
    module = frame.f_globals.get("__name__", "<string>")
    warnings.warn_explicit(message, category, frame.f_code.co_filename, frame.f_lineno, module, _shown)
