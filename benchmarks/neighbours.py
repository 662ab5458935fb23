"""What one tenant's rules cost another's events: ``python -m benchmarks.neighbours``.

A tenant has alerts on log lines. Its batches are matched by a worker's engine, in this process: alone, and
beside a neighbour whose costly rules read the same attributes. Each has half of the sampled events.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import DEFAULT_TENANT, qualified, tenant_key
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import restricted
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_documents
from pubsub_cluster.protocol.batch.tenants import raw_with_tenants
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.matching.visible import VisibleEngine

TENANT, SERVICES, NUMBERS, EVENT_COUNT, BATCHES = "logs", 200, 12, 1_000, 20
OWN_RULES = [
    f"service = {n % SERVICES} AND n0 > {n % 97} AND message CONTAINS 'e{n % 7}'" for n in range(2_000)
]
LANGUAGES = "english", "german", "french", "spanish", "italian", "dutch"
NEIGHBOURS = {
    "searches": [f"ANY ATTRIBUTE CONTAINS WORDS 'bike' STEMMED '{one}'" for one in LANGUAGES],
    "patterns": [
        f"message MATCHES 'request.*[0-9]{{{n % 20 + 1}}}[a-f]{{{n // 20 + 1}}}'" for n in range(200)
    ],
    "negations": [f"n1 != {n}" for n in range(2_000)],
    "thresholds": [f"n1 > {n / 20}" for n in range(2_000)],
    "terms": [f"n1 * {n % 200 + 2} / n2 > {100 * n}" for n in range(4_000)],
    "comparisons": [f"n{a} {test} `n{b}`" for a in range(NUMBERS) for b in range(a) for test in "<=>"] * 10,
}


def log_line(random: Random) -> dict[str, Any]:
    """Return an event."""
    message = f"request {random.getrandbits(64):x} failed with e{random.randrange(7)}"
    numbers = {f"n{at}": random.randrange(1, 100) for at in range(NUMBERS)}
    return {"service": random.randrange(SERVICES), "message": message, **numbers}


def matcher(events: Payload, neighbour: str, rules: Sequence[str]) -> Callable[[], int]:
    """Return a function that matches the tenant's batch beside some rules, and counts the matches."""
    writer = CatalogueWriter.in_memory(1 << 14)
    everything = [(TENANT, one) for one in OWN_RULES] + [(neighbour, one) for one in rules]
    for handle, (tenant, text) in enumerate(everything, 1):
        writer.append(
            handle, str(handle), qualified(tenant, "owner"), restricted(normalise(parse_text(text)), tenant)
        )
    catalogue, counts, sample = CatalogueReader.of(writer), writer.counts(), EventSample()
    sampled = np.resize([tenant_key(TENANT), tenant_key(neighbour)], EVENT_COUNT)
    sample.add_all(raw_with_tenants(decode_payload(*events[:2], EMPTY_SCHEMA, DEFAULT_LIMITS), sampled))
    engine, keys = (
        VisibleEngine(catalogue, EMPTY_SCHEMA, DEFAULT_LIMITS),
        np.full(EVENT_COUNT, tenant_key(TENANT)),
    )
    engine.attach_layout(1, build_layout(catalogue, counts, 0, sample, 1))
    engine.visibility.tenants.follow(counts.owners)
    return lambda: len(engine.match_payload(events, 1, counts, 0, 0, keys)[0].rows)


def event_us(match: Callable[[], int]) -> float:
    """Return the CPU time per event."""
    start_s = time.process_time()
    for _ in range(BATCHES):
        match()
    return 1e6 * (time.process_time() - start_s) / BATCHES / EVENT_COUNT


@benchmark("neighbours", rounds=5, seed=1)
def main(options: Options) -> Iterator[Results]:
    """Measure each kind of rule, as those of a named tenant and of the default one."""
    random = Random(options.seed)
    events = payload_from_documents("json", [orjson.dumps(log_line(random)) for _ in range(EVENT_COUNT)])
    alone = matcher(events, TENANT, [])
    figures = {"beside a named tenant / alone": "shop", "beside the default tenant / alone": DEFAULT_TENANT}
    for name, rules in NEIGHBOURS.items():
        results = Results(name, targets=dict.fromkeys(figures, "<= 2"))
        matchers = {"alone": alone} | {figure: matcher(events, who, rules) for figure, who in figures.items()}
        if len({match() for match in matchers.values()}) > 1:
            raise AssertionError("a neighbour has changed the tenant's matches")
        times = alternate({key: partial(event_us, one) for key, one in matchers.items()}, options.rounds)
        results.add("CPU time per event, alone", "µs", *times["alone"])
        for figure in figures:
            results.add_ratio(figure, times[figure], times["alone"])
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
