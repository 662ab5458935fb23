"""Format microsecond timestamps as RFC 3339."""

from datetime import UTC, datetime, timedelta
from typing import Any

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def format_timestamp(instant_us: int) -> str:
    """Return RFC 3339 text in UTC, or the raw microseconds outside the years 1 to 9999."""
    try:
        found = EPOCH + timedelta(microseconds=instant_us)
    except OverflowError:
        return f"{instant_us} us since the epoch"
    return found.isoformat().replace("+00:00", "Z")


def with_timestamps(seen: Any) -> Any:
    """Format the integers in a `WindowError`'s `seen` value as timestamps."""
    if isinstance(seen, list | tuple):
        return [with_timestamps(one) for one in seen]
    return _Unquoted(format_timestamp(seen)) if type(seen) is int else seen


class _Unquoted:
    """A string whose repr has no quotes."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __repr__(self) -> str:
        return self.text
