"""The gateway's own metrics. Labels never contain a client's text."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import accumulate

from prometheus_client import CollectorRegistry, Counter, Gauge
from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from pubsub_cluster.system.histogram import LATENCY_BOUNDS_S, LatencyHistogram

PREFIX = "pubsub_cluster_http"


class Responses(Collector):
    """Counts responses in plain dictionaries; the library's metrics take locks on every update."""

    def __init__(self) -> None:
        self._counts: dict[tuple[str, int], int] = defaultdict(int)
        self._durations: dict[str, LatencyHistogram] = defaultdict(LatencyHistogram)

    def add(self, route: str, status: int, duration_s: float) -> None:
        """Count one response."""
        self._counts[route, status] += 1
        self._durations[route].add(duration_s)

    def collect(self) -> Iterator[Metric]:
        """Yield the counts and the durations."""
        counts = CounterMetricFamily(f"{PREFIX}_responses", "HTTP responses.", labels=["route", "status"])
        for (route, status), count in self._counts.items():
            counts.add_metric([route, str(status)], count)
        yield counts
        durations = HistogramMetricFamily(
            f"{PREFIX}_request_duration_seconds",
            "Time from the headers of a request to those of its response.",
            labels=["route"],
        )
        bounds = [*(str(float(bound)) for bound in LATENCY_BOUNDS_S), "+Inf"]
        for route, histogram in self._durations.items():
            found = histogram.to_json()
            buckets = list(zip(bounds, accumulate(found["counts"]), strict=True))
            durations.add_metric([route], buckets, found["sum_s"])
        yield durations


REGISTRY = CollectorRegistry()
RESPONSES = Responses()
REGISTRY.register(RESPONSES)
STREAMS = Gauge(f"{PREFIX}_streams", "Open notification streams.", registry=REGISTRY)
GAPS = Counter(f"{PREFIX}_stream_gaps", "Times that a live stream missed notifications.", registry=REGISTRY)
BUFFERED = Gauge(f"{PREFIX}_buffered_bytes", "Bytes held in the gateway.", ["kind"], registry=REGISTRY)
