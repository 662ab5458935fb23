"""After a warm-up, every entrance does at most twice the work of an `Engine` that has seen the events.

Nobody asks for a build. The warm-up ends when the work is low enough, so a faster machine only takes more
batches to pay for one.
"""

import contextlib
import functools
import itertools
import time
from random import Random

import pytest

from pubsub_cluster import Cluster, Engine, SharedIndex
from pubsub_cluster.cli.rules.match_run import _indexed
from pubsub_cluster.file_matching.rules import BookRule, RuleBook
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch import payload_from_dicts
from tests.support.clusters import wait_until
from tests.support.counted_work import counted_work, engine_work

WORK_MIN = 10
"""Per event. Below this, a build may never pay."""


def word(number):
    return "w" + "".join("bdfgkmnprt"[int(digit)] + "o" for digit in f"{number:05}")


def prices(random, count):
    rules = [f"(price - open) / open > {(n + 1) / 100}" for n in range(count)]
    return rules, [{"open": 100, "price": random.uniform(98, 101.5)} for _ in range(4_000)]


def logs(random, count, skew):
    def service(share):
        return f"s{0 if random.random() < share * skew else random.randrange(count // 10)}"

    rules = [f"service = '{service(0.3)}' AND message MATCHES '{word(n)} [0-9]+'" for n in range(count)]
    messages = (f"the request for {word(random.randrange(count))} {n}" for n in range(1_000))
    return rules, [{"service": service(0.5), "message": message} for message in messages]


CASES = {
    "50 checks": functools.partial(prices, count=50),
    "255 checks": functools.partial(prices, count=255),
    "even logs": functools.partial(logs, count=3_000, skew=0),
    "skewed logs": functools.partial(logs, count=3_000, skew=1),
}


def items_of(rules):
    return [{"id": str(n), "expr": rule} for n, rule in enumerate(rules)]


@functools.cache
def reference(case):
    rules, events = CASES[case](Random(1))
    engine = Engine()
    engine.subscribe_many(items_of(rules))
    match_count = len(engine.publish(events).handles)
    engine.rebuild()
    return rules, events, match_count, engine_work(engine, events[:200])


# Each entrance yields a function that matches events and counts the matches, and one that counts work.


def embedded(rules):
    engine = Engine()
    engine.subscribe_many(items_of(rules))
    engine.rebuild()  # from no events
    yield lambda events: len(engine.publish(events).handles), functools.partial(engine_work, engine)


def match_command(rules):
    described = [BookRule(str(n), "", "", (), "") for n in range(len(rules))]
    matcher = _indexed(RuleBook(described, list(map(parse_text, rules)), [], [], False))
    yield (
        lambda events: sum(map(len, matcher(events).matches)),
        functools.partial(engine_work, matcher._engine),
    )


def spark_task(rules):
    pytest.importorskip("pyspark", reason="the extra `spark` is not installed")
    from pubsub_cluster.pipeline.matching.engine import PartsEngine
    from pubsub_cluster.pipeline.rules.opening import open_rules

    engine = PartsEngine(open_rules(items_of(rules), None), (0,))
    work = functools.partial(counted_work, engine.parts[0].engine, 1, engine.parts[0].counts)
    yield lambda events: len(engine.match(payload_from_dicts(events), 0).row), work


def cluster(rules, is_shared=False):
    with Cluster(durability="normal", retune_interval_s=0.1) as running, running.client() as client:
        client.subscribe_many(items_of(rules))
        if len(rules) > 255:
            wait_until(lambda: client.status()["generation"], "a build from no events")
        with SharedIndex(running.data_dir) as index:

            def work(events):
                with index._locks.state:
                    view = index._view(time.monotonic_ns())  # the workers' layout
                    return counted_work(view._engine, view.state.segments.layout, view.state.counts, events)

            match = index.match_many if is_shared else client.publish
            yield lambda events: len(match(events).handles), work


def shared_index(rules):
    yield from cluster(rules, is_shared=True)


IN_PROCESS = list(itertools.product(CASES, [embedded, match_command, spark_task]))
LIVE = [  # fewer, because each starts a cluster
    pytest.param(*pair, marks=[pytest.mark.cluster, pytest.mark.long])
    for pair in itertools.product(["255 checks", "skewed logs"], [cluster, shared_index])
]


@pytest.mark.long
@pytest.mark.parametrize(("case", "entrance"), IN_PROCESS + LIVE)
def test_work_is_close_to_that_of_an_informed_engine(case, entrance):
    rules, events, match_count, least = reference(case)
    with contextlib.contextmanager(entrance)(rules) as (match, work):

        def is_fitted():
            assert match(events) == match_count
            is_low = work(events[:200]) <= 2 * max(least, WORK_MIN)
            assert [match(events) for _ in range(3)] == [match_count] * 3
            return is_low

        wait_until(is_fitted, "an index that fits the events")
