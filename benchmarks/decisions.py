"""What keyed queues cost beside another checkout: ``python -m benchmarks.decisions CHECKOUT CASE ...``.

Each checkout runs the case in a process of its own, and they take turns. Times are CPU seconds of that
process and all its descendants. A ratio is this checkout's figure divided by the other's.
``. gaps/prices`` compares two cases instead: ticks of which half lack a price, and complete ones.
Ticks use `send` with ``linger=True``.
"""

from __future__ import annotations

import argparse
import contextlib
import inspect
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import psutil

from benchmarks import bystander
from benchmarks.marketplace import listing, saved_search
from pubsub_cluster import Client, Cluster
from pubsub_cluster.benchmarks.clock import Usage, spent_s, usage_of, wait_until_idle

Rounds = Iterator[Callable[[], object]]
SEARCHES, DEVICES, SYMBOLS, BATCH = 100_000, 20_000, 200, 1_000
LINGER: dict[str, Any] = {"linger": True} if "linger" in inspect.signature(Client).parameters else {}
"""Older checkouts lack the argument: 0.6.0 always lingers, and 0.5.0 never."""


def deliver(client: Client, batches: list[list[dict[str, Any]]]) -> None:
    """Publish each batch, and receive and acknowledge its notifications."""
    for batch in batches:
        client.publish(batch, answer="none")
        client.queue_ack("q", client.queue_receive("q", max=10_000))


def listings(client: Client, size: int, count: int) -> Rounds:
    """New listings, with the settings of the guide to saved searches."""
    rng, ids = Random(1), itertools.count()
    client.subscribe_many(
        {"owner": f"instant/{n}", "expr": saved_search(rng).expression()} for n in range(SEARCHES)
    )
    client.queue_put("q", owner_prefix="instant/", key="id", notify_once=True, order_by="version")
    while True:
        batches = [
            [listing(rng) | {"id": next(ids), "version": 1} for _ in range(size)] for _ in range(count)
        ]
        yield partial(deliver, client, batches)


def devices(client: Client, rule: str, clear_when: str, **settings: Any) -> Rounds:
    """Each device sends a reading, in another order each time. About one in ten is too warm."""
    rng = Random(1)
    client.subscribe(rule, clear_when=clear_when)
    client.queue_put("q", key="id", notify_cleared=True, **settings)
    usual = [rng.gauss(4, 3) for _ in range(DEVICES)]
    for turn in itertools.count():
        events = [
            {"id": n, "time": turn, "celsius": rng.gauss(usual[n], 1)}
            for n in rng.sample(range(DEVICES), DEVICES)
        ]
        yield partial(deliver, client, [events[at : at + BATCH] for at in range(0, DEVICES, BATCH)])


def ticks(client: Client, clear_when: str = "", gap_share: float = 0.0, **settings: Any) -> Rounds:
    """Prices move a little, and have passed a tenth of the thresholds. Twenty ticks are sent at a time."""
    rng, prices = Random(1), [100.0] * SYMBOLS
    price, clock = "NUMBER(price)" if "NUMBER" in clear_when else "price", itertools.count(1_750_000_000_000)
    draw_symbols = partial(rng.choices, range(SYMBOLS), [1 / (n + 1) for n in range(SYMBOLS)])
    levels = [round(100 + rng.uniform(0, 30) * rng.choice([-1, *[1] * 9]), 2) for _ in range(SEARCHES)]
    client.subscribe_many(
        {"owner": f"u{n}", "expr": f"id = {symbol} AND {price} > {level}"}
        | ({"clear_when": clear_when.format(0.99 * level)} if clear_when else {})
        for n, (symbol, level) in enumerate(zip(draw_symbols(k=SEARCHES), levels, strict=True))
    )
    client.queue_put("q", key="id", **settings)

    def send() -> None:
        for _ in range(50):
            for symbol in draw_symbols(k=20):
                prices[symbol] *= 1 + rng.gauss(0, 0.0001)
                value = None if rng.random() < gap_share else prices[symbol]
                client.send({"id": symbol, "price": value, "time": next(clock)})
            client.flush()

    return itertools.repeat(send)


def wide_storm(client: Client) -> Rounds:
    """One event opens the alarms of 100,000 owners, and the next clears them."""
    client.subscribe_many({"owner": f"u{n}", "expr": f"price > {n}"} for n in range(SEARCHES))
    client.queue_put("q", key="id", notify_cleared=True)
    while True:
        yield lambda: [client.publish({"id": 1, "price": price}, answer="none") for price in (SEARCHES, 0)]
        client.queue_discard("q", all_owners=True)


def micro_batches(_: Client) -> Rounds:
    """A keyed Spark stream gets 100,000 new listings."""
    from benchmarks import spark_streams
    from pubsub_cluster.pipeline.spark.session import local_session

    rng, events = Random(1), spark_streams.listings(SEARCHES)
    with tempfile.TemporaryDirectory() as scratch, local_session(2) as spark:
        folder, rules = Path(scratch), Path(scratch, "rules.ndjson")
        rules.write_text("\n".join(json.dumps(spark_streams.rule(rng, n)) for n in range(SEARCHES // 2)))
        with spark_streams.streaming(spark, folder, rules, key="listing", order_by="version") as query:

            def micro_batch() -> None:
                spark_streams.arrive(folder, events)
                query.processAllAvailable()

            yield from itertools.repeat(micro_batch)


PRICE_GUIDE = partial(
    ticks, clear_when="EXISTS NUMBER(price)", cooldown_s=3_600, order_by="time", event_time=True
)
CASES: dict[str, tuple[Callable[[Client], Rounds], int]] = {
    "listing": (partial(listings, size=1, count=200), 15),
    "listings": (partial(listings, size=BATCH, count=5), 7),
    "sensors": (
        partial(devices, rule="celsius > 8", clear_when="celsius < 7", hold_s=300, order_by="time"),
        9,
    ),
    "heartbeats": (partial(devices, rule="time >= 0", clear_when="retired = true", silence_s=3_600), 7),
    "ticks": (ticks, 15),
    "ticks-cooldown": (partial(ticks, cooldown_s=3_600), 15),
    "ticks-clear-when": (partial(ticks, clear_when="price < {}", notify_cleared=True), 15),
    "prices": (PRICE_GUIDE, 15),
    "gaps": (partial(PRICE_GUIDE, gap_share=0.5), 15),
    "micro-batch": (micro_batches, 3),
    "storm": (partial(bystander.storm, event_count=4_000), 3),
    "wide-storm": (wide_storm, 3),
    "timers": (partial(bystander.timers, sensor_count=1_000_000), 1),
}
WITH_BYSTANDER = ("storm", "wide-storm", "timers")


def usage() -> dict[int, Usage]:
    """Read the CPU clocks of this process and its descendants, without a bystander's."""
    pids = []
    for process in psutil.Process(), *psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            if "--multiprocessing-fork" not in process.cmdline():
                pids.append(process.pid)
    return usage_of(pids)


def settle() -> None:
    """Wait until the index and the snapshot are built."""
    wait_until_idle(os.getpid(), window_s=2.5)


def serve(case: str) -> None:
    """Run a round for each line of standard input, and print its figures."""
    warnings.simplefilter("ignore")
    with Cluster(pin=False) as cluster, cluster.client(timeout_s=600, tenant="site", **LINGER) as client:
        rounds = CASES[case][0](client)
        for number, _ in enumerate(sys.stdin):
            work = next(rounds)
            if not number and case not in WITH_BYSTANDER:  # a warm-up
                work()
                work = next(rounds)
            if not number:
                settle()
            with contextlib.ExitStack() as stack:
                if case in WITH_BYSTANDER:
                    reading = stack.enter_context(bystander.standing_by(cluster.data_dir))
                    reading()
                before = usage()
                work()
                figures = {"CPU s": spent_s(before, usage())}
                if case in WITH_BYSTANDER:
                    figures["longest wait, s"] = max(reading().waits_s)
            with cluster.client() as other:
                other.unsubscribe_many([one.id for one in other.subscriptions()])  # the bystander's
            print(json.dumps(figures), flush=True)


def compare(case: str, other: Path) -> None:
    """Print the median of each figure in both checkouts, and that of their ratios with its range."""
    cases = case.split("/")
    with contextlib.ExitStack() as stack:
        command, pipe = [sys.executable, "-P", __file__, "--serve", "."], subprocess.PIPE
        servers = [
            stack.enter_context(
                subprocess.Popen(
                    [*command, own],
                    stdin=pipe,
                    stdout=pipe,
                    cwd=root,
                    env=os.environ | {"PYTHONPATH": str(root)},
                )
            )
            for root, own in ((Path(__file__).parents[1], cases[0]), (other.absolute(), cases[-1]))
        ]
        rounds = [list(map(_round_of, servers)) for _ in range(CASES[cases[0]][1])]
    for name in rounds[0][0]:
        ratios = [ours[name] / theirs[name] for ours, theirs in rounds]
        ours, theirs = (statistics.median(one[at][name] for one in rounds) for at in (0, 1))
        spread = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{case}, {name}: {ours:.3f} against {theirs:.3f}; ratio {spread}", flush=True)


def _round_of(server: subprocess.Popen[bytes]) -> dict[str, float]:
    assert server.stdin is not None and server.stdout is not None
    server.stdin.write(b"\n")
    server.stdin.flush()
    return dict(json.loads(server.stdout.readline()))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("cases", nargs="+", metavar="CASE", help=", ".join(CASES))
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    for chosen in options.cases:
        if options.serve:
            serve(chosen)
        else:
            compare(chosen, options.checkout)
