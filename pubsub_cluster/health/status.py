"""Derives the health status of a cluster, which is healthy, degraded or unhealthy, from its status reply.

An incident, such as a dropped notification, counts only for `RECENT_S`. A cluster that has recovered
therefore becomes healthy again by itself.
"""

import math
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.protocol.queues import CATCHING_UP

VERDICTS = ("healthy", "degraded", "unhealthy")
RECENT_S = 60.0
"""How long an incident counts against the health status."""
OVERDUE_S = 3_600.0
"""How long a notification may wait, after any hold for its digest."""
INCIDENTS = {
    "notifications_dropped": "notifications dropped for slow listeners",
    "notifications_missed": "notifications that listeners have missed",
    "matches_unrouted": "matches that no queue takes",
    "durable_dropped": "durable notifications dropped",
    "queue_refused": "publications refused by a full queue",
    "not_remembered": "matches that queues could not remember at remembered_max, and will repeat",
    "reported_early": "alarms reported before their time, at the quota pending_bytes or at remembered_max",
    "dead_letters": "new dead letters",
    "write_failures": "failed writes",
    "no_room": "changes refused because shared memory or the catalogue is full",
    "retained_lost": "retained events lost",
    "unresponsive_children": "unresponsive processes killed",
    "batches_failed": "batches that failed inside the cluster",
    "long_turns": "long turns of the coordinator, which held up all clients",
}
"""What each key of the status's ``incidents`` counts."""
FEED_FAULTS = {
    "numeric_text": (
        "numeric text that rules do not convert",
        "`{name}`{whose} has {fault}: put it in NUMBER(...) in the rule, or publish numbers",
    ),
    "unreadable_text": (
        "text that is no number where rules need one",
        "`{name}`{whose} has {fault}, such as a currency or a time: convert it before publishing",
    ),
    "unrelated_events": (
        "none of the attributes that the rules name",
        "the events{whose} have {fault}, but others such as `{name}`: check the names, or remove a wrapper",
    ),
}
"""For each list of findings in the status: the fault, and the line for one finding."""
RISKS = {
    "suspended": "is suspended",
    "failing": "cannot deliver",
    "half_full": "is over half full",
}
"""Why a queue or durable receiver in ``at_risk`` is heading for refusing publishers."""
QUEUE_PROBLEMS = {
    "digests_filling": "digests have nearly filled {}, and may go out early: raise the limit or the quota",
    "keys_missing": "most matches lack the key of {}: check its name",
    "order_missing": "most events lack a usable order_by of {}: check its name and form",
    "in_outage": "the feed of {} is down, so no silence is counted: check the publisher",
    "mostly_late": "most events of {} are late or repeat their time: check the clocks",
}
"""The line for each kind of problem whose queues the status counts."""
NAMED_MAX, QUEUES_NAMED_MAX = 8, 3
_STORES = {"durable": "change log", "durable_receivers": "outbox"}


class Health(NamedTuple):
    """A health status (``healthy``, ``degraded`` or ``unhealthy``) and its reasons, the worst first."""

    verdict: str
    problems: list[str]


def health(status: dict[str, Any]) -> Health:
    """Assess the current state and the recent incidents; restarts and refusals do not count against it."""
    workers, tuner = status["workers"], status["tuner"]
    failures, warnings = [], []
    if wrong := status["self_check"]["differences"]:
        failures.append(
            f"the self-check found {_counted(wrong, 'wrong answer')}: run `pubsub-cluster verify`"
        )
    if damage := status["durable"]["damage"]:
        failures.append(f"storage maintenance failed: {damage['condition']}")
    for key, name in _STORES.items():
        store = status.get(key, {})
        if error := store.get("write_error"):
            failures.append(f"writes to the {name} fail: {error}")
        if damaged := store.get("damaged_records"):
            failures.append(f"the {name} had {_counted(damaged, 'damaged record')}: see the log")
    if unserved := set(range(status["shards"])) - {one["shard"] for one in workers if one["ready"]}:
        failures.append(f"no worker is ready for {_counted(len(unserved), 'shard')}: publishers wait")
    elif starting := sum(not one["ready"] for one in workers):
        warnings.append(f"{_counted(starting, 'worker is', 'workers are')} not ready")
    if frozen := status.get("watchdog", {}).get("frozen"):
        warnings.append(f"frozen, and about to be replaced: {', '.join(frozen)}")
    if (gateway := status.get("http")) and gateway["pid"] is None:
        warnings.append("the HTTP gateway is restarting")
    if (webhooks := status.get("webhooks")) and webhooks["pid"] is None:
        warnings.append("the webhook process is restarting")
    if error := status["durable"].get("scrub_error"):
        warnings.append(f"erased data is still in the files, because a scrub failed: {error}")
    if error := status["durable"].get("backup_error"):
        warnings.append(f"the last full backup failed: {error}")
    warnings += _delivery_problems(status)
    warnings += _feed_problems(status)
    for kind, count in status.get("incidents", {}).items():
        warnings.append(f"{INCIDENTS.get(kind, kind)} in the last minute: {count:,}")
    if tuner["pid"] is None or (tuner["restarts"] and not tuner["ready"]):
        warnings.append("the tuner is restarting: index rebuilds are paused")
    if tuner.get("last_build_failed"):
        warnings.append("the last index build failed: see `pubsub-cluster tune show`")
    if reason := status.get("multicast", {}).get("unavailable"):
        warnings.append(f"multicast is unavailable: {reason}")
    if lacking_bytes := status.get("shared_memory_lacking_bytes"):
        warnings.append(
            f"/dev/shm is nearly full: add at least {math.ceil(lacking_bytes / (1 << 20)):,} MiB, "
            "or rebuilds and changes may fail"
        )
    if not status["chunks_free"]:
        warnings.append("no batch buffer is free: publishers get backpressure")
    return Health("unhealthy" if failures else "degraded" if warnings else "healthy", failures + warnings)


def queue_totals(status: dict[str, Any]) -> dict[str, Any]:
    """Return the totals of all queues that a status covers: the cluster's, or a named tenant's."""
    totals: dict[str, Any] = status.get("all_queues") or status.get("delivery_queues", {})
    return totals


def catching_up_notice(count: int) -> str:
    """Say that some queues are still suspended by a start."""
    return f"{_counted(count, 'queue is', 'queues are')} suspended until `pubsub-cluster queue resume --all`"


def recovery_notice(taken_at: float) -> str:
    """Say when the backup began from which a cluster starts."""
    return (
        f"starting from a backup of {datetime.fromtimestamp(taken_at, UTC):%Y-%m-%d %H:%M:%S} UTC: repeat "
        "the later changes, and set each source of events back to before that time"
    )


def _delivery_problems(status: dict[str, Any]) -> Iterator[str]:
    totals = queue_totals(status)
    see = "see `pubsub-cluster queue list`"
    if any(one.get("tenant", DEFAULT_TENANT) != DEFAULT_TENANT for one in totals.get("queues", ())):
        see += " (with --tenant for another tenant's)"
    if catching_up := totals.get("catching_up", 0):
        yield catching_up_notice(catching_up)
    if count := totals.get("suspended", 0) - catching_up:
        yield f"{_queues_with(status, 'suspended', count)} {'is' if count == 1 else 'are'} suspended: {see}"
    named = status.get("delivery_queues", {}).get("at_risk", [])[:NAMED_MAX]
    yield from map(_risk_line, named)
    if (count := totals.get("at_risk_count", 0) - len(named)) > 0:
        yield f"{_counted(count, 'other queue')} will refuse publishers once full: {see}"
    if (overdue_s := totals.get("overdue_s", 0.0)) > OVERDUE_S:
        yield f"a notification is overdue by {_duration(overdue_s)}: see {_queues_with(status, 'overdue')}"
    if totals.get("remembered_filling"):
        yield "the alert state is near remembered_max, where queues repeat: raise that, or lower key_ttl_s"
    if totals.get("disk_filling"):
        yield "the disk has little room for queues to grow: add space, consume backlogs, or lower key_ttl_s"
    for code, line in QUEUE_PROBLEMS.items():
        if count := totals.get(code):
            yield line.format(_queues_with(status, code, count))
    if count := status.get("tenants_blocked"):
        yield f"{_counted(count, 'tenant')} cannot publish: the backlog has reached its quota"
    if ahead_s := status.get("clock_ahead_s"):
        yield f"the cluster's time is ahead of the system's by {_duration(ahead_s)}: see the log"


def _queues_with(status: dict[str, Any], code: str, count: int = 0) -> str:
    """Name the first of `count` queues that have a problem. The status lists only the caller's own."""
    names = [
        f"`{one['name']}`" + ("" if one["tenant"] == DEFAULT_TENANT else f" of tenant {one['tenant']}")
        for one in status.get("delivery_queues", {}).get("queues", ())
        if code in one.get("problems", ()) and (code, one["suspended"]) != ("suspended", CATCHING_UP)
    ]
    count, names = count or len(names), names[:QUEUES_NAMED_MAX]
    if not names:
        return _counted(count, "queue") if count else "the other tenants' queues"
    others = f" and {count - len(names):,} more" if count > len(names) else ""
    return f"the {'queue' if count == 1 else 'queues'} {', '.join(names)}{others}"


def _risk_line(one: dict[str, Any]) -> str:
    name, whose = one["name"], "" if one["tenant"] == DEFAULT_TENANT else f" of tenant {one['tenant']}"
    if one["owner"] is None:
        what, remedy = f"queue `{name}`", "see `queue show`"
    else:
        what, remedy = f"receiver `{name}` of {one['owner']!r}", "read or `forget` it"
    return f"the {what}{whose} {RISKS[one['reason']]}, and refuses publishers when full: {remedy}"


def _feed_problems(status: dict[str, Any]) -> Iterator[str]:
    for kind, (fault, line) in FEED_FAULTS.items():
        visible = status.get(kind, [])
        for one in visible[:NAMED_MAX]:
            whose = "" if one["tenant"] == DEFAULT_TENANT else f" of tenant {one['tenant']}"
            yield line.format(name=one["attribute"], whose=whose, fault=fault)
        if count := len(visible[NAMED_MAX:]):
            yield f"events have {fault} in {_counted(count, 'more case')}: see `status --json`"
        if (count := status.get(f"{kind}_count", 0) - len(visible)) > 0:
            yield f"other tenants have events with {fault} in {_counted(count, 'case')}: see their status"


def _duration(seconds: float) -> timedelta:
    return timedelta(seconds=round(seconds))


def _counted(count: int, singular: str, plural: str = "") -> str:
    return f"{count:,} {singular if count == 1 else plural or singular + 's'}"
