"""The one-screen summary of ``status``."""

from datetime import timedelta
from typing import Any

from pubsub_cluster.cli.output.queue_text import age
from pubsub_cluster.cli.output.render import (
    counted,
    fields,
    number,
    printable,
    shorten,
    size,
    table,
    terminal_width,
)
from pubsub_cluster.health.status import health

LINES_MAX = 23  # leaves a 24-line terminal one for the prompt
WORKER_HEADERS = ("worker", "pid", "shard", "state", "events", "restarts")
COSTLIEST_SHOWN, ID_WIDTH_MAX = 3, 40
FOOTER = "Counters are totals since the start. Details: --all"


def headline(status: dict[str, Any]) -> list[str]:
    """Return the line with the health status, then one line per problem."""
    verdict, problems = health(status)
    workers = status["workers"]
    ready = f"{sum(one['ready'] for one in workers)} of {counted(len(workers), 'worker')} ready"
    first = f"{verdict.upper()}  {ready}, up {timedelta(seconds=int(status['uptime_s']))}"
    notes = [*envelope_warning(status), *bottleneck_note(status)]
    notes += compiling_note(status)
    return [first, *notes, *(f"  ! {printable(problem)}" for problem in problems)]


def compiling_note(status: dict[str, Any]) -> list[str]:
    """Return the lines that say that workers compile their kernels, if they do."""
    if not (progress := status.get("compiling")):
        return []
    return [
        f"NOTE     Compiling kernels: {progress['done']} of {progress['total']} are done.",
        "         Until all are, batches are matched slowly or have to wait.",
    ]


def bottleneck_note(status: dict[str, Any]) -> list[str]:
    """Return the lines that say that the coordinator limits throughput, if it does."""
    load = status.get("coordinator_load", {})
    if not load.get("is_bottleneck"):
        return []
    return [
        f"NOTE     The coordinator is the bottleneck: it uses {load['busy_share']:.0%} of a core.",
        "         More workers will not help. Publish larger batches, or use SharedIndex.",
    ]


def envelope_warning(status: dict[str, Any]) -> list[str]:
    """Return the lines that warn of envelopes that were matched as they stand, if there were any."""
    found = status.get("unopened_envelopes")
    if not found:
        return []
    names = ", ".join(each["envelope"] for each in found)
    batches = counted(sum(each["batch_count"] for each in found), "batch", "batches")
    return [
        f"WARNING  Envelopes were matched unopened in {batches}: {names}.",
        "         Publish with --envelope or ?envelope= set to auto, or to none.",
    ]


def summary(status: dict[str, Any]) -> str:
    """Return at most `LINES_MAX` lines, none wider than the terminal."""
    head, shown = headline(status), _overview(status)
    if len(head) > LINES_MAX - len(shown) - 7:  # a problem matters more
        shown.pop("longest_turn", None)
    overview = fields(shown).splitlines()
    if len(head) > (room := LINES_MAX - len(overview) - 7):  # keep room for one worker
        head[room - 1 :] = [f"  ! and {len(head) - room + 1} more"]
    lines = [*head, "", *overview, ""]
    lines += _worker_lines(status["workers"], LINES_MAX - len(lines) - 1)
    return "\n".join(shorten(line, terminal_width()) for line in [*lines, FOOTER])


def _overview(status: dict[str, Any]) -> dict[str, Any]:
    count, receivers = status["counters"], status["durable_receivers"]
    shape = _shape(status) + (f", resizing to {_shape(status['resizing'])}" if status["resizing"] else "")
    index = f"generation {status['generation']}, {counted(status['delta_rows'], 'delta row')}"
    matches = counted(count["matches"], "match", "matches")
    backup_age_s = status["durable"].get("backup_age_s")
    private, shared = (size(sum(status[name].values())) for name in ("memory", "segments"))
    return {
        "endpoint": status["endpoint"],
        **({"listen": status["listen"]} if status.get("listen") else {}),
        "cluster": f"pid {status['pid']}, engine {status['engine']}, {shape}",
        "subscriptions": f"{status['subscriptions']:,} ({index})",
        **({"costliest": _costliest(costly)} if (costly := status.get("costliest_subscriptions")) else {}),
        "events": f"{count['events_matched']:,} processed, {count['events_refused']:,} refused, {matches}",
        "fallback_events": status.get("fallback_events"),
        "batches": f"{count['batches_answered']:,} answered, {count['batches_refused']:,} refused, "
        f"{status['batches_open']:,} in flight",
        "notifications": f"{count['notifications_sent']:,} sent, {count['notifications_dropped']:,} dropped, "
        f"{counted(status['listeners'], 'listener')}",
        "durable_receivers": f"{receivers['count']:,} ({receivers['waiting']:,} unacknowledged, "
        f"{receivers['dropped']:,} dropped)",
        **({"queues": _queues(status["delivery_queues"])} if "delivery_queues" in status else {}),
        **({"longest_turn": _turn(status["longest_turn"])} if "longest_turn" in status else {}),
        **({} if backup_age_s is None else {"last_full_backup": f"began {age(backup_age_s)} ago"}),
        "restarts": f"workers {count['worker_restarts']:,}, tuner {count['tuner_restarts']:,}",
        "memory": f"{private} private, {shared} shared",
    }


def _costliest(subscriptions: list[dict[str, Any]]) -> str:
    shown = subscriptions[:COSTLIEST_SHOWN]
    return "µs per event: " + ", ".join(
        f"{shorten(printable(one['id']), ID_WIDTH_MAX)} {number(one['ns_per_event'] / 1_000)}"
        for one in shown
    )


def _turn(turn: dict[str, Any]) -> str:
    return f"{1_000 * turn['seconds']:,.1f} ms in the last minute ({turn['cause']})"


def _queues(totals: dict[str, Any]) -> str:
    if not totals["count"]:
        return "0"
    parts = [f"backlog {totals['backlog']:,}"]
    if totals["oldest_age_s"] is not None:
        parts.append(f"oldest {age(totals['oldest_age_s'])}")
    troubles = {"dead_letters": "dead", "dropped": "dropped", "refused": "refused", "suspended": "suspended"}
    troubles["suppressed"] = "suppressed"
    parts += [f"{totals[name]:,} {word}" for name, word in troubles.items() if totals.get(name)]
    return f"{totals['count']:,} ({', '.join(parts)})"


def _shape(pool: dict[str, Any]) -> str:
    return f"{counted(pool['shards'], 'shard')} x {counted(pool['replicas'], 'replica')}"


def _worker_lines(workers: list[dict[str, Any]], lines_max: int) -> list[str]:
    """Return a table of as many workers as fit, those in trouble first."""
    rows_max = lines_max - 3  # two lines of header, one for the remainder
    if rows_max < 1:
        return []
    rows = []
    for one in sorted(workers, key=lambda one: (one["ready"], -one["restarts"]))[:rows_max]:
        state = "ready" if one["ready"] else "starting"
        rows.append(
            (one["worker"], str(one["pid"] or "-"), one["shard"], state, one["events"], one["restarts"])
        )
    hidden = len(workers) - len(rows)
    return [*table(WORKER_HEADERS, rows).splitlines(), f"  and {hidden} more" if hidden else ""]
