"""What one client's expensive or refused input costs the others.

``python -m benchmarks.serving.isolation latency`` compares a publisher's round trips on a quiet
cluster with those beside each input. ``memory`` follows the coordinator over refusals and reconnects.
"""

import contextlib
import multiprocessing
import random
import string
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    note,
    option,
)

PAUSE_S = 0.002  # between the well-behaved client's requests
WINDOW_S = 1.0
MEMORY_ROUNDS = 10


class Case(NamedTuple):
    """Subscriptions, and the sizes of the random texts that are then published as one batch."""

    expressions: Callable[[], list[Any]]
    text_sizes: tuple[int, ...] = ()


CASES = {
    "1,000 Unicode patterns": Case(
        lambda: [" OR ".join(rf't MATCHES "\\pL{{20}}{n}"' for n in range(1_000))]
    ),
    "slow pattern, 4 MB of text": Case(
        lambda: ['t MATCHES "[a-m][a-z]{1000}[a-z]{1000}[a-z]{1000}[0-9]"'], (1_000_000,) * 4
    ),
    "200 MB of $str": Case(
        lambda: [
            {"attr": "s", "op": "in", "value": [{"$str": [["x", 10**6], [str(n), 1]]} for n in range(200)]}
        ]
    ),
    "200 patterns, 200 texts": Case(
        lambda: [f't MATCHES "[a-m][a-z]{{{14 + n % 10}}}[0-9]{{{3 + n // 10}}}"' for n in range(200)],
        (100,) * 200,
    ),
    "IN of 500,000": Case(lambda: [f"a IN ({','.join(map(str, range(500_000)))})"]),
    "1 MB constant": Case(lambda: [f's = "{"x" * (1 << 20)}"']),
}


def send_case(endpoint: str, name: str) -> str:
    """Send one input; return ``accepted`` or the limit that refused it."""
    case, letters = CASES[name], np.frombuffer(string.ascii_lowercase.encode(), np.uint8)
    events = [
        {"t": np.random.default_rng().choice(letters, size).tobytes().decode()} for size in case.text_sizes
    ]
    with Client(endpoint, timeout_s=600) as client:
        try:
            client.subscribe_many([{"expr": one} for one in case.expressions()])
            if events:
                client.publish(events, strict=False)
        except LimitError as error:
            return str(error.fields["limit_name"])
    return "accepted"


def round_trips_ms(client: Client, is_over: Callable[[], bool] = lambda: True) -> list[float]:
    """Publish single events for at least `WINDOW_S`; a timeout ends the benchmark."""
    found, window = [], Stopwatch()
    while window.wall_s() < WINDOW_S or not is_over():
        watch = Stopwatch()
        if client.publish([{"other": 1}]).match_count != 1:
            raise AssertionError("wrong matches")
        found.append(1_000 * watch.wall_s())
        time.sleep(PAUSE_S)
    return found


def latency(cluster: Cluster, rounds: int) -> Iterator[Results]:
    """Yield the p99 round trip without and beside each input."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool, cluster.client() as client:
        quiet = partial(round_trips_ms, client)

        def beside(name: str) -> list[float]:
            sent = pool.submit(send_case, cluster.started["endpoint"], name)
            times_ms = round_trips_ms(client, sent.done)
            note(f"{name}: {sent.result()}")
            client.unsubscribe_many([one.id for one in client.subscriptions() if one.id != "other"])
            return times_ms

        pool.submit(int).result()
        client.subscribe("other = 1", id="other")
        quiet()
        for name in CASES:
            times = alternate({"quiet": quiet, "beside": partial(beside, name)}, rounds)
            p99 = {state: [float(np.percentile(one, 99)) for one in each] for state, each in times.items()}
            results = Results(name)
            for state, values in p99.items():
                results.add(f"p99, {state}", "ms", *values)
            results.add_ratio("p99, beside / quiet", p99["beside"], p99["quiet"])
            results.add("longest, beside", "ms", *map(max, times["beside"]))
            results.add("worker restarts so far", "", client.status()["counters"]["worker_restarts"])
            yield results


def memory(cluster: Cluster, requests: int) -> Results:
    """Measure the coordinator's resident memory, with one new connection per 100 refused requests."""
    refused: list[Callable[[Client], object]] = [
        lambda client: client.subscribe("a = = 1"),
        lambda client: client.subscribe("a = 1", id="taken"),
        lambda client: client.unsubscribe("unknown"),
        lambda client: client.update("taken", "a IN (1, 2, 3) AND"),
        lambda client: client.publish([{}], at=1),
    ]
    with cluster.client() as first:
        first.subscribe("a = 1", id="taken")
    sizes_mb = []
    for _ in range(1 + MEMORY_ROUNDS):  # the first is the warm-up
        for _ in range(requests // MEMORY_ROUNDS // 100):
            with cluster.client() as client:
                for request in random.choices(refused, k=100):
                    with contextlib.suppress(CallerError):
                        request(client)
                        raise AssertionError("a request was accepted")
        status = Path(f"/proc/{cluster.started['pid']}/status").read_text()
        sizes_mb.append(int(status.split("VmRSS:")[1].split()[0]) / 1_024)
    results = Results("refused requests")
    results.add("resident memory", "MiB", *sizes_mb)
    results.add("growth after warm-up", "%", 100 * (max(sizes_mb) / sizes_mb[0] - 1))
    return results


@benchmark(
    "isolation",
    option("what", choices=["latency", "memory"]),
    option("--deadline-s", type=float, help="instead of the default batch_deadline_s"),
    rounds=3,
    requests=1_000_000,
)
def main(options: Options) -> Iterator[Results]:
    """Run one measurement on a cluster of two shards."""
    settings = {"batch_deadline_s": options.deadline_s} if options.deadline_s else {}
    with Cluster(shards=2, **settings) as cluster:
        if options.what == "latency":
            yield from latency(cluster, options.rounds)
        else:
            yield memory(cluster, options.requests)


if __name__ == "__main__":
    raise SystemExit(main())
