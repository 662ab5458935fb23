"""Keeps a webhook's URL and header values out of the errors about a file, which end up in build logs."""

import re

_MENTION = re.compile(r'webhook|"(url|headers)"', re.IGNORECASE)
# In a pattern, every value is in a list.
_SETTING = re.compile(
    rb'"(url|webhook)"\s*:\s*"\w+://|"(webhook|headers)"\s*:\s*\{\s*"[^"]*"\s*:\s*"', re.IGNORECASE
)


def excerpt(text: str, start: int = 0, length: int = 80) -> str | None:
    """Return a part of some JSON for an error to quote; None if the JSON may declare a webhook."""
    return None if _MENTION.search(text) else text[start : start + length]


def has_webhook(line: bytes) -> bool:
    """Return whether JSON that would be taken for an expression has the settings of a webhook instead."""
    return _SETTING.search(line) is not None
