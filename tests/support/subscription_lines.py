"""Subscription lines in a comparable form."""

from typing import Any

import msgspec
import orjson


def plainly(item: Any) -> Any:
    """Return an item with its expression decoded, as it will be received."""
    if isinstance(item["expr"], orjson.Fragment):
        return {**item, "expr": msgspec.json.decode(orjson.dumps(item["expr"]))}
    return item
