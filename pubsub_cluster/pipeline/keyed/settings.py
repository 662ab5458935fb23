"""The options of a keyed stream or a backtest, which are those of a keyed queue."""

from typing import Any

from msgspec.structs import replace

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.protocol.queues import QueueSettings, read_settings

SETTING_NAMES = (
    "key", "order_by", "cooldown_s", "repeat", "notify_cleared", "key_ttl_s", "notify_once", "order_ttl_s",
    "hold_s", "notify_new", "watch",
)  # fmt: skip


def keyed_settings(
    event_time: bool | None = None, default: bool = True, **given: Any
) -> QueueSettings | None:
    """Return None for a stream without a key; raises `CallerError`. `default` is for `event_time`."""
    settings = _read(given | {"event_time": bool(event_time and not given.get("order_by"))})  # it is refused
    if settings.order_by is not None:
        is_default = default or settings.hold_s is not None
        settings = replace(settings, event_time=is_default if event_time is None else bool(event_time))
    if settings.hold_s is not None and not settings.event_time:
        raise CallerError(
            "a stream has no timers, so `hold_s` needs the times in `order_by`",
            remedy="Follow them, or use a cluster's queue for a source that reports only changes.",
        )
    return _with_key(settings)


def backtest_settings(**given: Any) -> QueueSettings | None:
    """Return None for a batch job without a key; raises `CallerError`."""
    settings = _with_key(_read(given))
    if settings is not None and settings.order_by is None:
        raise CallerError(
            "a table's rows have no order, so a backtest needs `order_by`",
            remedy="Name the column with the events' times (--order-by).",
        )
    return settings and replace(settings, event_time=True)


def durations_of(settings: QueueSettings) -> list[str]:
    """Return the names of the settings that measure a time between events."""
    return [name for name in ("cooldown_s", "hold_s", "key_ttl_s") if getattr(settings, name)]


def _read(given: dict[str, Any]) -> QueueSettings:
    for name in ("notify_new", "watch"):
        if given.pop(name, None):
            raise CallerError(
                f"Spark does not support `{name}`", remedy="Remove it, or use a cluster's queue."
            )
    return read_settings(given)


def _with_key(settings: QueueSettings) -> QueueSettings | None:
    if settings.key is not None:
        return settings
    for name in durations_of(settings):
        raise CallerError(
            f"on Spark, `{name}` needs a `key`",
            remedy="Give the attribute that says what an event is about, or use a cluster's queue.",
        )
    return None
