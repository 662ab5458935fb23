"""Queues and dead letters as text for a terminal."""

from __future__ import annotations

import time
from collections.abc import Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import msgspec

from pubsub_cluster.cli.output.render import counted, fields, number, size, table, terminal_width
from pubsub_cluster.cli.output.timestamps import format_timestamp
from pubsub_cluster.protocol.queues import KEY_TTL_S_DEFAULT, RECEIVE_MAX

if TYPE_CHECKING:
    from pubsub_cluster.client import Alarm, QueueItem

OWNERS_SHOWN = 10


def age(seconds: float | None) -> str | None:
    """Return a duration as hours, minutes and seconds."""
    return None if seconds is None else str(timedelta(seconds=int(seconds)))


def listing(queues: Sequence[dict[str, Any]]) -> str:
    """Return a table of queues."""
    headers = ("name", "backlog", "oldest", "leased", "dead", "dropped", "in/s", "out/s", "delivery")
    rows = [
        (
            one["name"],
            one["backlog"],
            age(one["oldest_age_s"]),
            *(
                one[key]
                for key in ("leased", "dead_letters", "dropped", "queued_per_s", "acknowledged_per_s")
            ),
            _delivery(one),
        )
        for one in queues
    ]
    return table(headers, rows, width_max=terminal_width())


def settings(queue: dict[str, Any]) -> str:
    """Return a queue's settings, with its secret if that is new."""
    return fields(_settings(queue))


def page(queue: dict[str, Any]) -> str:
    """Return a queue's settings and figures."""
    shown = {"name": queue["name"], "tenant": queue["tenant"], **_settings(queue)}
    if queue["suspended"]:
        shown["suspended"] = (
            f"{queue['suspended']}; end it with `pubsub-cluster queue resume {queue['name']}`"
        )
    if problems := [text for code, text in queue["problems"].items() if code != "suspended"]:
        shown["problems"] = "; ".join(problems)
    totals = ("queued", "delivered", "acknowledged", "failed")
    shown |= {
        "backlog": f"{queue['backlog']:,} ({queue['leased']:,} leased, {size(queue['size_bytes'])})",
        "oldest": age(queue["oldest_age_s"]),
        **{key: queue[key] for key in ("dead_letters", "dropped", "consumers")},
        "per_second": f"{number(queue['queued_per_s'])} queued, "
        f"{number(queue['acknowledged_per_s'])} acknowledged",
        "since_the_start": ", ".join(f"{queue[key]:,} {key}" for key in totals)
        + f", {counted(queue['refused'], 'publication')} refused",
    }
    if queue.get("key") or queue.get("cooldown_s"):
        counts = ["suppressed", "withdrawn", "without_key", "not_remembered"]
        counts += ["late", "without_order"] if queue.get("order_by") else []
        counts += ["reported_early"] if queue.get("reported_early") else []
        shown["filtered"] = ", ".join(f"{queue[key]:,} {key.replace('_', ' ')}" for key in counts)
        shown["remembered"] = counted(queue["remembered"], "pair")
        if queue["pending_bytes"] or queue["hold_s"] is not None:
            shown["pending_events"] = size(queue["pending_bytes"])
    if error := queue["last_error"]:
        shown["last_error"] = f"{_second(error['at'])}  {error['message']}"
    return fields(shown)


def notifications(items: Sequence[QueueItem], with_errors: bool) -> str:
    """Return a table of waiting notifications or dead letters, whose events are undecoded."""
    more = ["state"] * any(one.state for one in items) + ["error"] * with_errors
    rows = [
        # A sequence is typed into other commands, so it has no separators.
        (
            str(one.sequence),
            one.owner,
            age(max(0.0, time.time() - one.matched_at / 1e6)),
            one.attempt,
            *(getattr(one, name) for name in more),
            str(one.event, "utf-8"),
        )
        for one in items
    ]
    headers = ("sequence", "owner", "age", "attempts", *more, "event")
    return table(headers, rows, width_max=terminal_width())


def alarms(items: Sequence[Alarm]) -> str:
    """Return a table of open alarms, the oldest first."""
    rows = [
        (
            "unknown" if one.since is None else _second(one.since),
            one.owner,
            one.id,
            "unknown" if one.key is None else msgspec.json.encode(one.key).decode(),
        )
        for one in sorted(items, key=lambda one: one.since or 0)
    ]
    return table(("since", "owner", "id", "key"), rows, width_max=terminal_width())


def _settings(queue: dict[str, Any]) -> dict[str, Any]:
    when_full = "refuse publications" if queue["on_full"] == "refuse" else "drop the oldest"
    shown = {
        "owners": _owners(queue),
        "include": queue["include"],
        "digest": f"{number(queue['digest_s'])} s" if queue["digest_s"] else "none",
        "attempts": queue["attempts_max"],
        "when_full": f"{when_full}, at {counted(queue['backlog_max'], 'notification')}",
    }
    if queue.get("digest_at"):
        day, _, time_of_day = queue["digest_at"].rpartition(" ")
        days = f"every month on day {day}" if day.isdigit() else f"every {day}" if day else "daily"
        shown["digest"] = f"{days} at {time_of_day} {queue['time_zone']}"
    if key := queue.get("key"):
        names = key if isinstance(key, str) else " + ".join(key)
        shown["key"] = f"{names}, forgotten after {_span(queue['key_ttl_s'] or KEY_TTL_S_DEFAULT)}"
        if queue.get("notify_once") and not queue.get("notify_new") and queue["key_ttl_s"] is None:
            shown["key"] = f"{names}, remembered while there is room"
        if queue.get("notify_cleared") and queue["key_ttl_s"] is None:
            shown["key"] += " unless an alarm is open"
    if queue.get("cooldown_s"):
        shown["cooldown"] = f"{number(queue['cooldown_s'])} s{', then repeat' if queue.get('repeat') else ''}"
    if (hold_s := queue.get("hold_s")) is not None:
        shown["hold"] = f"{number(hold_s)} s" if hold_s else "until the cooldown ends"
    if queue.get("silence_s"):
        shown["silence"] = f"reported after {number(queue['silence_s'])} s"
    if queue.get("outage_s"):
        state = "the feed is down" if queue["in_outage"] else "none now"
        shown["outage"] = f"after {number(queue['outage_s'])} s without any match; {state}"
    if queue.get("order_by"):
        shown["ordered_by"] = queue["order_by"]
    if queue.get("order_ttl_s"):
        shown["ordered_by"] += f", forgotten after {_span(queue['order_ttl_s'])}"
    if queue.get("event_time"):
        shown["clock"] = "the events' own"
    if queue.get("notify_cleared"):
        shown["notifies"] = "when matched and when cleared"
    if queue.get("notify_once"):
        shown["notifies"] = "once for each key"
    if queue.get("notify_new"):
        shown["notifies"] = "each owner once, of new keys only"
    if watch := queue.get("watch"):
        shown["watches"] = watch if isinstance(watch, str) else ", ".join(watch)
    if hook := queue["webhook"]:
        unit = f"arrays of up to {hook['batch_max']:,} {hook['body']}s"
        shown["webhook"] = hook["url"]
        shown["posts"] = (
            f"{unit if hook['batch_max'] > 1 else 'one ' + hook['body'] + ' each'}, "
            f"{hook['concurrency']} at a time, within {hook['timeout_s']:g} s"
        )
        if hook["digest_max"] < RECEIVE_MAX:
            shown["digest"] += f", in parts of up to {hook['digest_max']:,}"
        shown["headers"] = hook["headers"]
        if statuses := hook["dead_letter_statuses"]:
            shown["not_retried"] = "HTTP " + ", ".join(map(str, statuses))
    if queue.get("secret"):
        shown["secret"] = queue["secret"]
    return shown


def _owners(queue: dict[str, Any]) -> str:
    if owners := queue["owners"]:
        more = f" and {len(owners) - OWNERS_SHOWN:,} more" if len(owners) > OWNERS_SHOWN else ""
        return ", ".join(f'"{owner}"' for owner in owners[:OWNERS_SHOWN]) + more
    return f'all that start with "{queue["owner_prefix"]}"' if queue["owner_prefix"] else "all"


def _delivery(queue: dict[str, Any]) -> str:
    if queue["suspended"]:
        return "suspended"
    return "webhook" if queue["webhook"] else counted(queue["consumers"], "consumer")


def _span(seconds: float) -> str:
    return str(timedelta(seconds=seconds)).removesuffix(", 0:00:00")


def _second(instant_us: int) -> str:
    return format_timestamp(instant_us - instant_us % 1_000_000)
