"""Tests whether events can be written as JSON."""

import json
from typing import Any


def has_json(event: Any) -> bool:
    """Return whether an event, valid or not, can be written as JSON."""
    return "Infinity" not in json.dumps(event)
