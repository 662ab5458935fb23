"""Loading rules with checks, and a large first `apply`: ``python -m benchmarks.changes.loading``.

Loading: the CPU time of `Engine.subscribe_many` for rules of each kind, and for similar rules without the
operator, in text and JSON form. No constant repeats, except in "identical rules".
Applying: a publisher and a subscriber each send one request after the other while another process applies a
new set. The figure is the longest wait for a reply. No event may match only a part of the set.
"""

import gc
import multiprocessing
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from pubsub_cluster import Client, Cluster, Engine
from pubsub_cluster.language.syntax.json_form import expression_to_json
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark, option

TIMEOUT_S = 300.0
PAUSE_S = 0.02  # between a client's requests, so a wait can seem this much shorter than the stall
PROBES = 10  # rules, spread over the set, that the published event matches
_SEARCH = (
    '(title CONTAINS WORDS "{a} {b}" IGNORE CASE OR description CONTAINS WORDS "{a} {b}" IGNORE CASE) '
    'AND category IN ("{a}", "{b}") AND price <= {x} AND '
)
_CIRCLE = "POINT(lat, lon) WITHIN {n} m OF ({x}, {y})"
_BOX = "lat BETWEEN {x} AND {x}1 AND lon BETWEEN {y} AND {y}1"
KINDS = {
    "WITHIN": (_CIRCLE, _BOX),
    "saved search": (_SEARCH + _CIRCLE, _SEARCH + _BOX),
    "ANY": (
        'type = "{a}" AND ANY lines (state = "{b}" AND days > {x})',
        'type = "{a}" AND lines.state = "{b}" AND lines.days > {x}',
    ),
    "ALL": ('type = "{a}" AND ALL lines (days > {x})', 'type = "{a}" AND lines.days > {x}'),
    "identical rules": (
        'type = "t" AND ANY lines (state = "late" AND days > {few})',
        'type = "t" AND lines.state = "late" AND lines.days > {few}',
    ),
    "arithmetic": ("(price - open) / open > {x}", "change > {x}"),
    "NUMBER": ("NUMBER(code) > {x}", "code > {x}"),
    "IS": ('user = "{a}" AND email IS NOT NULL', 'user = "{a}" AND EXISTS email'),
    "two attributes": ('symbol = "{a}" AND day{few} > `open`', 'symbol = "{a}" AND day{few} > 100'),
}
"""A rule with the operator, and a similar one without."""


def rules_of(pattern: str, count: int, form: str) -> list[dict[str, Any]]:
    """Return rules with random constants."""
    random, rules = Random(1), []
    for number in range(count):
        a, b = (f"w{random.getrandbits(40):x}" for _ in "ab")
        x, y = (f"{random.uniform(1, 60):.6f}" for _ in "xy")
        text = pattern.format(a=a, b=b, x=x, y=y, n=random.randrange(100, 10**5), few=random.randrange(50))
        rules.append(
            {"id": str(number), "expr": text if form == "text" else expression_to_json(parse_text(text))}
        )
    return rules


def load_us(rules: list[dict[str, Any]]) -> float:
    """Return the CPU time per rule of loading them into a new engine."""
    engine = Engine()
    gc.collect()
    cpu_s = timed(partial(engine.subscribe_many, rules)).cpu_s
    if len(engine) != len(rules):
        raise AssertionError(f"{len(engine)} of {len(rules)} rules were loaded")
    return 1e6 * cpu_s / len(rules)


def loading(kind: str, count: int, rounds: int) -> Results:
    """Return the times with and without the operator."""
    forms = ("text", "JSON")
    results = Results(kind, count, 1, {f"{form}, with / without": "<= 3" for form in forms})
    for form in forms:
        named = zip(("with", "without"), KINDS[kind], strict=True)
        times = alternate({name: partial(load_us, rules_of(one, count, form)) for name, one in named}, rounds)
        for name, values in times.items():
            results.add(f"{form}, {name}", "us", *values)
        results.add_ratio(f"{form}, with / without", times["with"], times["without"])
    return results


def apply_set(data_dir: Path, size: int) -> None:
    """Apply a new set, `PROBES` of whose rules match the published event."""
    users = (-1 if row % (size // PROBES) == 0 else row for row in range(size))
    rules = [
        {"id": str(row), "expr": f"user = {user} AND price < {1 + row % 500}"}
        for row, user in enumerate(users)
    ]
    with Client(data_dir, timeout_s=TIMEOUT_S) as client:
        client.apply("rules", rules)


def first_apply(size: int, rounds: int) -> Results:
    """Return the longest waits of other clients during a first `apply`."""
    results = Results("first apply", size, 1)
    for _ in range(rounds):
        with Cluster() as cluster:
            for name, value in waits_during_apply(cluster, size).items():
                results.add(name, "ms", 1e3 * value)
    return results


def waits_during_apply(cluster: Cluster, size: int) -> dict[str, float]:
    """Return the longest wait of each kind of request, and the time of the whole, in seconds."""
    process = multiprocessing.get_context("spawn").Process(target=apply_set, args=(cluster.data_dir, size))

    def publish(client: Client) -> int:
        counts = client.publish([{"user": -1, "price": 0}], answer="counts").counts
        assert counts is not None
        count = int(counts[0])
        if count not in (0, PROBES):
            raise AssertionError(f"an event matched {count} of the set's {PROBES} rules")
        return count

    def longest_s(request: Callable[[Client], object]) -> float:
        with cluster.client(timeout_s=TIMEOUT_S) as client:
            longest, is_last = 0.0, False
            while not is_last:  # one more afterwards, which waits for the workers to take in the new rows
                is_last = is_applied
                longest = max(longest, timed(partial(request, client)).wall_s)
                time.sleep(PAUSE_S)
            return longest

    requests: dict[str, Callable[[Client], object]] = {
        "longest wait of a publisher": publish,
        "longest wait for the status": Client.status,
        "longest wait of a subscriber": lambda client: client.subscribe("other = 1"),
    }
    with cluster.client(timeout_s=TIMEOUT_S) as client, ThreadPoolExecutor(len(requests)) as pool:
        client.subscribe("other = 1")
        publish(client)
        is_applied = False
        process.start()
        waits = {name: pool.submit(longest_s, request) for name, request in requests.items()}
        try:
            whole_s = timed(process.join).wall_s
        finally:
            is_applied = True
        if process.exitcode or publish(client) != PROBES:
            raise AssertionError("the set was not applied")
        return {"the applying process": whole_s, **{name: wait.result() for name, wait in waits.items()}}


@benchmark("loading", option("--quick", action="store_true", help="small sizes and few rounds"))
def main(options: Options) -> Iterator[Results]:
    """Measure loading for each kind, then a first `apply`."""
    for kind in KINDS:
        yield loading(kind, 200, 1) if options.quick else loading(kind, 1_000, 3)
    yield first_apply(5_000, 1) if options.quick else first_apply(100_000, 3)


if __name__ == "__main__":
    raise SystemExit(main())
