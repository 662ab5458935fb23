"""The options that keyed queues and keyed streams have in common."""

from collections.abc import Callable
from typing import Any

import click

SECONDS: dict[str, Any] = {"type": click.FloatRange(min=0.0), "metavar": "SECONDS"}
ALERT_OPTIONS = (
    click.option(
        "--key",
        metavar="ATTRIBUTE",
        multiple=True,
        help="Notify only when a key starts to match. Repeat it for a key of several attributes.",
    ),
    click.option(
        "--key-ttl",
        "key_ttl_s",
        **SECONDS,
        help="Forget unseen keys [default: 30 days, but not open alarms, nor with --notify-once].",
    ),
    click.option(
        "--cooldown", "cooldown_s", **SECONDS, help="Notify once per subscription and key in this time."
    ),
    click.option("--repeat", is_flag=True, default=None, help="Report a key again after each cooldown."),
    click.option(
        "--notify-cleared", is_flag=True, default=None, help="Also notify when a key stops matching."
    ),
    click.option("--order-by", metavar="ATTRIBUTE", help="Ignore events older than their key's newest."),
    click.option("--notify-once", is_flag=True, default=None, help="Report a key once, even across edits."),
    click.option(
        "--notify-new",
        is_flag=True,
        default=None,
        help="Tell each owner once, and only of keys newer than the subscription. Not on Spark.",
    ),
    click.option(
        "--watch",
        metavar="ATTRIBUTE",
        multiple=True,
        help="When this changes, a key's next match counts as its first; repeatable. Not on Spark.",
    ),
    click.option(
        "--hold", "hold_s", **SECONDS, help="Report a key once it has matched this long, after a cooldown."
    ),
    click.option("--event-time", is_flag=True, default=None, help="Measure hold and cooldown by --order-by."),
    click.option("--order-ttl", "order_ttl_s", **SECONDS, help="Follow a restarted clock after this time."),
)


def alert_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `ALERT_OPTIONS` to a command."""
    for option in reversed(ALERT_OPTIONS):
        command = option(command)
    return command
