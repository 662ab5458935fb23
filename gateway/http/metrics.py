"""The gateway's own metrics. Labels never contain a client's text."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from pubsub_cluster.system.histogram import LATENCY_BOUNDS_S

PREFIX = "pubsub_cluster_http"
REGISTRY = CollectorRegistry()
RESPONSES = Counter(f"{PREFIX}_responses", "HTTP responses.", ["route", "status"], registry=REGISTRY)
DURATION = Histogram(
    f"{PREFIX}_request_duration_seconds",
    "Time from the headers of a request to those of its response.",
    ["route"],
    buckets=LATENCY_BOUNDS_S,
    registry=REGISTRY,
)
STREAMS = Gauge(f"{PREFIX}_streams", "Open notification streams.", registry=REGISTRY)
GAPS = Counter(f"{PREFIX}_stream_gaps", "Times that a live stream missed notifications.", registry=REGISTRY)
BUFFERED = Gauge(f"{PREFIX}_buffered_bytes", "Bytes held in the gateway.", ["kind"], registry=REGISTRY)
