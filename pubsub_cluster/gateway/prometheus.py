"""Presents a cluster's status as Prometheus metrics.

Each `Metric` names the place of its value in a status reply, so the metrics need no counters of their own and
agree with ``status``. A value that the reply lacks is left out.

To add a metric, first put its value into the status; a simple counter only needs a name in
`coordinator.resources.COORDINATOR_COUNTERS`. Then add it to `METRICS`, `WORKER_METRICS` or `QUEUE_FIGURES`,
in seconds or bytes. A name that ends in ``_total`` makes a counter. The gateway's own metrics are in
`gateway.http.metrics`, and their labels must never contain a client's text.
"""

from collections.abc import Iterator
from itertools import accumulate
from typing import Any, NamedTuple

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.core import Metric as Family
from prometheus_client.registry import Collector

from pubsub_cluster.health.status import VERDICTS, health, queue_totals

PREFIX = "pubsub_cluster"
MICROSECONDS = 1e6


class Metric(NamedTuple):
    """A family of samples.

    Attributes
    ----------
    name : str
        Without the prefix; counters end in ``_total``.
    text : str
        What it counts.
    path : tuple of str
        Where a status has its value. What a status does not have is left out.
    scale : float
        The value is divided by it.
    """

    name: str
    text: str
    path: tuple[str, ...]
    scale: float = 1.0


QUEUE_FIGURES = (
    ("backlog", "Unsettled notifications, without dead letters", "backlog"),
    ("oldest_age_seconds", "Age of the oldest unsettled notification", "oldest_age_s"),
    ("leased", "Notifications that consumers hold", "leased"),
    ("dead_letters", "Notifications that have used up their attempts", "dead_letters"),
    ("bytes", "Bytes of stored notifications", "size_bytes"),
    ("consumers", "Connections that have received in the last minute", "consumers"),
    ("suspended", "Suspended queues", "suspended"),
    ("queued_total", "Notifications queued", "queued"),
    ("delivered_total", "Deliveries, including repeated ones", "delivered"),
    ("acknowledged_total", "Notifications acknowledged", "acknowledged"),
    ("failed_total", "Deliveries that failed", "failed"),
    ("refused_total", "Publications refused by a full queue", "refused"),
    ("suppressed_total", "Matches that were duplicates or came during a cooldown", "suppressed"),
    ("withdrawn_total", "Notifications that left a digest as out of date", "withdrawn"),
    ("without_key_total", "Matches of events that lack the key", "without_key"),
    ("not_remembered_total", "Matches that will repeat because of remembered_max", "not_remembered"),
    ("reported_early_total", "Alarms that there was no room to keep pending", "reported_early"),
    ("late_total", "Events that order_by has ignored", "late"),
    ("without_order_total", "Events without a usable value of order_by", "without_order"),
    ("remembered", "Remembered pairs of a key and a subscription", "remembered"),
    ("pending_bytes", "Bytes of the events that pending alarms keep", "pending_bytes"),
)
QUEUE_TOTALS = (
    Metric("queues", "Queues", ("count",)),
    *(Metric(f"queues_{name}", f"{text}, in all queues", (key,)) for name, text, key in QUEUE_FIGURES),
    Metric("queues_overdue_seconds", "The longest wait, without the hold of a digest", ("overdue_s",)),
    Metric("queues_digests_filling", "Digest queues that are nearly full", ("digests_filling",)),
    Metric("queues_at_risk", "Queues and durable receivers that will refuse publishers", ("at_risk_count",)),
    Metric(
        "queues_remembered_filling", "1 if the alert state is near remembered_max", ("remembered_filling",)
    ),
    Metric("queues_disk_filling", "1 if the disk has little room for the outbox to grow", ("disk_filling",)),
    Metric("queues_keys_missing", "Queues whose recent matches mostly lack the key", ("keys_missing",)),
    Metric("queues_order_missing", "Queues whose recent events mostly lack an order", ("order_missing",)),
    Metric("queues_in_outage", "Queues in which no key has matched for outage_s", ("in_outage",)),
    Metric(
        "queues_mostly_late", "Queues whose events are mostly late or repeat their time", ("mostly_late",)
    ),
)
QUEUE_METRICS = (
    *(Metric(f"queue_{name}", f"{text}, by queue", (key,)) for name, text, key in QUEUE_FIGURES),
    Metric("queue_dropped_total", "Notifications dropped, by queue", ("dropped",)),
)
METRICS = (
    Metric("uptime_seconds", "Seconds since the coordinator started", ("uptime_s",)),
    Metric("subscriptions", "Live subscriptions", ("subscriptions",)),
    Metric("catalogue_rows", "Rows of the catalogue, including removed ones not yet compacted", ("rows",)),
    Metric("delta_rows", "Catalogue rows not yet indexed in the layout", ("delta_rows",)),
    Metric("version", "Version of the last applied change", ("version",)),
    Metric("generation", "Generation of the active layout", ("generation",)),
    Metric("batches_open", "Batches in flight", ("batches_open",)),
    Metric("chunks_free", "Free batch buffers; at 0 publishers get backpressure", ("chunks_free",)),
    Metric("fallback_events_total", "Events that the compiled scanner left to Python", ("fallback_events",)),
    Metric("denied_total", "Requests and connections denied for lack of rights", ("access", "denied")),
    Metric("listeners", "Connected listeners", ("listeners",)),
    *(
        Metric(f"{name}_total", text, ("counters", name))
        for name, text in (
            ("batches_accepted", "Batches accepted"),
            ("batches_answered", "Batches answered with their matches"),
            ("batches_refused", "Batches refused after they were accepted"),
            ("batches_failed", "Batches that failed inside the cluster"),
            ("events_matched", "Events matched"),
            ("events_refused", "Events refused as invalid"),
            ("matches", "Pairs of an event and a subscription that it satisfies"),
            ("messages_refused", "Malformed client messages"),
            ("changes_applied", "Subscriptions added, updated and removed"),
            ("changes_without_room", "Changes refused because shared memory or the catalogue was full"),
            ("notifications_sent", "Notifications sent to owners"),
            ("notifications_dropped", "Notifications dropped for slow receivers"),
            ("worker_restarts", "Worker restarts"),
            ("tuner_restarts", "Tuner restarts"),
            ("generations", "Generations published"),
        )
    ),
    Metric("tenants_blocked", "Tenants whose backlog has reached its quota", ("tenants_blocked",)),
    Metric("clock_ahead_seconds", "How far the cluster's time is ahead of the system's", ("clock_ahead_s",)),
    Metric("durable_receivers", "Durable receivers", ("durable_receivers", "count")),
    Metric(
        "durable_waiting",
        "Records that durable receivers have not acknowledged",
        ("durable_receivers", "waiting"),
    ),
    Metric(
        "durable_bytes", "Bytes kept for queues and durable receivers", ("durable_receivers", "size_bytes")
    ),
    Metric(
        "durable_dropped_total",
        "Notifications dropped from queues and durable receivers",
        ("durable_receivers", "dropped"),
    ),
    Metric(
        "notifications_missed_total", "Losses that live listeners have reported", ("notifications_missed",)
    ),
    Metric("unresponsive_children_total", "Frozen or overdue processes killed", ("watchdog", "killed")),
    Metric("long_turns_total", "Turns of the coordinator that took seconds", ("longest_turn", "long_count")),
    Metric("retained_lost_total", "Retained events lost with the retainer", ("retained", "lost")),
    Metric("storage_damaged", "1 if the last snapshot or storage check failed", ("durable", "damaged")),
    Metric("backup_age_seconds", "Time since the last good full backup began", ("durable", "backup_age_s")),
    Metric("last_backup_failed", "1 if the last full backup failed", ("durable", "backup_failed")),
    Metric("builds_failed_total", "Index builds that failed", ("tuner", "builds_failed")),
    Metric("last_build_failed", "1 if the last index build failed", ("tuner", "last_build_failed")),
    Metric("retained_events", "Retained events", ("retained", "events")),
    Metric("retained_bytes", "Bytes of retained events", ("retained", "size_bytes")),
    Metric("self_check_rows_total", "Subscriptions that events were checked against", ("self_check", "rows")),
    Metric(
        "self_check_differences_total",
        "Wrong answers that the self-check found",
        ("self_check", "differences"),
    ),
    Metric(
        "changes_since_snapshot",
        "Changes to replay on top of the snapshot at startup",
        ("durable", "changes_since"),
    ),
)
WORKER_METRICS = (
    Metric("worker_ready", "1 while the worker takes batches", ("ready",)),
    Metric("worker_tasks_running", "Batches in flight at the worker", ("tasks_running",)),
    Metric("worker_tasks_total", "Batches that the worker has matched", ("tasks",)),
    Metric("worker_events_total", "Events that the worker has matched", ("events",)),
    Metric("worker_busy_seconds_total", "Processor time of the worker", ("busy_us",), MICROSECONDS),
)
STORE_METRICS = (
    Metric("write_failures_total", "Writes that failed", ("write_failures",)),
    Metric("damaged_records_total", "Stored records found damaged or missing", ("damaged_records",)),
)
STORES = {"change_log": "durable", "outbox": "durable_receivers"}  # the label, and the key in a status
WRITES_FAILING = Metric("writes_failing", "1 while writes fail", ())
HEALTH = Metric("health", "The verdict: 0 healthy, 1 degraded, 2 unhealthy", ())
WORKER_LABELS = ("worker", "shard", "replica")
MEMORY = Metric("memory_bytes", "Private memory of a process in bytes", ())
REFUSALS = Metric("refusals_total", "Refused requests, batches, events and changes", ("count",))
QUEUE_DEPTH = Metric("queue_depth", "Items waiting in a queue of the coordinator", ())
GATEWAY_RESTARTS = Metric("gateway_restarts_total", "Restarts of the HTTP gateway", ("http", "restarts"))
LONGEST_TURN = Metric("longest_turn_seconds", "The coordinator's longest turn in a minute", ("seconds",))
SHARED_MEMORY = Metric("shared_memory_bytes", "Bytes of all shared memory segments", ())


class StatusCollector(Collector):
    """The metrics of one status reply."""

    def __init__(self, status: dict[str, Any]) -> None:
        self._status = status

    def collect(self) -> Iterator[Family]:
        """Yield every metric that the status has a value for."""
        status = self._status
        for metric in METRICS:
            yield from _family(metric, [({}, status)])
        workers = [
            ({name: str(one[name]) for name in WORKER_LABELS}, one) for one in status.get("workers", ())
        ]
        for metric in WORKER_METRICS:
            yield from _family(metric, workers)
        stores = [({"store": name}, status[key]) for name, key in STORES.items() if key in status]
        for metric in STORE_METRICS:
            yield from _family(metric, stores)
        failing = [(labels, bool(one["write_error"])) for labels, one in stores if "write_error" in one]
        yield from _family(WRITES_FAILING, failing)
        if "self_check" in status:  # a tenant's status has no health status
            yield from _family(HEALTH, [({}, VERDICTS.index(health(status).verdict))])
        if turn := status.get("longest_turn"):
            yield from _family(LONGEST_TURN, [({"cause": turn["cause"]}, turn)])
        memory = status.get("memory", {})
        yield from _family(MEMORY, [({"process": name}, size) for name, size in memory.items()])
        if "segments" in status:
            yield from _family(SHARED_MEMORY, [({}, sum(status["segments"].values()))])
        refusals = status.get("refusals", ())
        yield from _family(
            REFUSALS, [({"kind": one["kind"], "reason": one["reason"]}, one) for one in refusals]
        )
        queues = status.get("queues", {})
        yield from _family(QUEUE_DEPTH, [({"queue": name}, depth) for name, depth in queues.items()])
        if "delivery_queues" in status:
            yield from _delivery_queues(queue_totals(status), status["delivery_queues"]["queues"])
        yield from _family(GATEWAY_RESTARTS, [({}, status)])
        for request, histogram in status.get("latency", {}).items():
            yield _latency(request, histogram)


def exposition(status: dict[str, Any]) -> str:
    """Return a status in the Prometheus text format."""
    registry = CollectorRegistry()
    registry.register(StatusCollector(status))
    return generate_latest(registry).decode()


def _delivery_queues(totals: dict[str, Any], listed: list[dict[str, Any]]) -> Iterator[Family]:
    """Yield the totals, and series for the queues in the status, which lists a bounded number."""
    for metric in QUEUE_TOTALS:
        yield from _family(metric, [({}, totals | {"oldest_age_s": totals["oldest_age_s"] or 0})])
    queues = [
        (
            {"tenant": one["tenant"], "queue": one["name"]},
            one | {"oldest_age_s": one["oldest_age_s"] or 0, "suspended": bool(one["suspended"])},
        )
        for one in listed
    ]
    for metric in QUEUE_METRICS:
        yield from _family(metric, queues)


def _latency(request: str, histogram: dict[str, Any]) -> Family:
    bounds = [*(str(float(bound)) for bound in histogram["bounds_s"]), "+Inf"]
    return HistogramMetricFamily(
        f"{PREFIX}_{request}_duration_seconds",
        f"Time from the coordinator's receipt of a {request} request to its reply.",
        buckets=list(zip(bounds, accumulate(histogram["counts"]), strict=True)),
        sum_value=histogram["sum_s"],
    )


def _family(metric: Metric, sources: list[tuple[dict[str, str], Any]]) -> Iterator[Family]:
    name = f"{PREFIX}_{metric.name}"
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    family = kind(name, f"{metric.text}.")
    for labels, source in sources:
        if (value := _value(source, metric)) is not None:
            family.add_sample(name, labels, value)
    if family.samples:
        yield family


def _value(place: Any, metric: Metric) -> float | None:
    for name in metric.path:
        place = place.get(name) if isinstance(place, dict) else None
    return place / metric.scale if isinstance(place, int | float) else None
