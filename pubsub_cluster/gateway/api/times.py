"""Adds RFC 3339 text, named ``<field>_time``, beside the numeric times of responses."""

from datetime import timedelta
from typing import Any

from pubsub_cluster.language.timestamps import EPOCH, iso_text


def time_text(instant_us: int | None) -> str | None:
    """Return RFC 3339 text in UTC; None for None, and outside the years 1 to 9999."""
    try:
        return None if instant_us is None else iso_text(EPOCH + timedelta(microseconds=instant_us))
    except OverflowError:
        return None


def with_times(record: dict[str, Any], *names: str) -> dict[str, Any]:
    """Return a copy with the text of those fields in microseconds that it has."""
    return record | {f"{name}_time": time_text(record[name]) for name in names if name in record}


def queue_with_times(queue: dict[str, Any]) -> dict[str, Any]:
    """Return a queue's description with the text of its last error's time."""
    return queue | {"last_error": with_times(error, "at")} if (error := queue["last_error"]) else queue
