"""A cluster without compiled kernels interprets, and then switches to them with the same answers."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from random import Random

import numpy as np
import psutil
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pubsub_cluster import AsyncClient, Cluster, LimitError, QuotaError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.health.status import health
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.system.compilers import free_cores
from pubsub_cluster.system.compiling import PREFIX, PROGRESS_VARIABLE, WAIT_VARIABLE
from pubsub_cluster.system.entry_points import COMPILER_MODULE
from pubsub_cluster.workers.cold_start import KERNEL_COUNT
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore
from tests.support import computed, kernel_caches, strategies, whole_language
from tests.support.clusters import ClusterAdapter, next_generation, wait_until
from tests.support.gateways import tenant_client
from tests.support.mixed_catalogue import mixed_events, mixed_rules, naive_matches
from tests.support.naive_answers import DECLARED, check_against_naive
from tests.support.scale import scaled
from tests.support.vectors import load_vectors, run_vector

pytestmark = [pytest.mark.cluster, pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")]
LAST_KERNEL = "gather_visible"
RULE = 'a = 1 OR t MATCHES "x[a-z]{500}y"'
NEEDS_KERNELS = {"a": 1, "t": "xy".ljust(900_000, ".")}  # Python might take too long for the pattern


@pytest.fixture
def empty_cache(tmp_path, monkeypatch):
    kernel_caches.precompiled()
    monkeypatch.setenv(CACHE_VARIABLE, str(tmp_path))
    monkeypatch.delenv(WAIT_VARIABLE)
    with kernel_caches.as_background_compiler(store := KernelStore([tmp_path])):
        yield store


@pytest.fixture
def finish_compiling(empty_cache):
    """Act as a process that compiles the workers' last kernel; the function returned delivers it."""
    with ExitStack() as stack:
        for path in kernel_caches.copy_all_but(LAST_KERNEL, empty_cache):
            stack.enter_context(empty_cache.lock(os.path.basename(path)))
            stack.callback(shutil.copy, path, empty_cache.writable)
        yield stack.close


def switch(client, finish_compiling):
    assert client.status()["compiling"]
    finish_compiling()
    wait_until(lambda: not client.status()["compiling"], "the switch to the kernels")


def outcome(client, batch):
    found = client.publish(batch, ids=True, strict=False)
    refused = {event_idx: error.to_dict() for event_idx, error in found.refused.items()}
    return found.ids, found.offsets.tolist(), found.handles.tolist(), refused


@pytest.mark.real_start
def test_a_cluster_with_an_empty_cache_matches_and_delivers(empty_cache):
    with Cluster(shards=2, http="127.0.0.1:0") as cluster, cluster.client() as client:
        client.subscribe("delay > 60", id="late", owner="ann")
        client.subscribe("delay > 70", id="later", owner="bob")
        inbox = client.listen("ann", timeout_s=60)
        next_generation(client)
        assert client.publish([{"delay": 75}, {"delay": -3}], ids=True).ids == ["late", "later"]
        assert client.publish([{"delay": 65}, {}], answer="counts").counts.tolist() == [1, 0]
        assert next(inbox).event == {"delay": 75}
        with tenant_client(cluster, "default", ["publisher", "subscriber"], owner="bob") as http:
            reply = http.post("/v1/events", json={"delay": 99}).text
            assert '"later"' in reply and '"late"' not in reply
        client.quota("default", subscriptions=2)
        with pytest.raises(QuotaError):
            client.subscribe("delay > 80")
        status = client.status()
        assert status["compiling"] and health(status).verdict == "healthy"


@pytest.mark.real_start
def test_a_lone_worker_gets_help_and_nothing_is_said_until_a_batch_waits(
    finish_compiling, monkeypatch, capfd
):
    def compilers():
        children = psutil.Process(cluster.pids()["coordinator"]).children()
        return [child for child in children if COMPILER_MODULE in child.cmdline()]

    monkeypatch.setenv(PROGRESS_VARIABLE, "1")
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        client.subscribe(RULE, id="kept")
        assert client.publish({"a": 1}, ids=True).ids == ["kept"]
        wait_until(lambda: len(compilers()) == free_cores(busy_count=1), "the further compilers")
        assert PREFIX not in capfd.readouterr().err
        with cluster.client() as other, ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(other.publish, [NEEDS_KERNELS], ids=True)
            wait_until(lambda: "first use only" in capfd.readouterr().err, "the reason of the wait")
            switch(client, finish_compiling)
            assert waiting.result().ids == ["kept"]


def test_answers_and_refusals_are_the_same_before_and_after_the_switch(finish_compiling):
    random = Random(1)
    rules, events = mixed_rules(random), mixed_events(random, 10)
    odd = [computed.event(random, is_odd=True) for _ in range(30)]
    lines = b'{"a":9223372036854775809,"b":"\\ud800","":1}\n{"a":\n3\n{"d":{"e":1},"d.e":2}\n{"a":1,"a":2}'
    batches = [events, events[:1], odd, lines, {"a": [1, 2.5, None], "b": np.array(["x", "y", "z"])}]
    case = whole_language.case(68)
    with (
        Cluster(shards=2) as cluster,
        cluster.client() as first,
        cluster.client(tenant="other") as second,
        cluster.client(tenant="third") as third,
    ):
        first.subscribe_many([{"id": name, "expr": text} for name, text in rules.items()])
        first.subscribe("NOT z = 1", enabled=False)
        first.subscribe("NOT z = 1", valid_from=2**53)
        first.unsubscribe(first.subscribe("NOT z = 1").id)
        second.subscribe("z = 1", id="updated")
        next_generation(first)
        second.subscribe_many([{"expr": parse_text(computed.expression(random))} for _ in range(150)])
        second.update("updated", "NOT z = 1")
        third.subscribe_many(case.items)
        case.check(third.publish)
        found = first.publish(events, ids=True)
        assert [sorted(found.ids_of(at)) for at in range(10)] == naive_matches(rules, events)
        interpreted = [outcome(client, batch) for client in (first, second) for batch in batches]
        switch(first, finish_compiling)
        assert [outcome(client, batch) for client in (first, second) for batch in batches] == interpreted
        case.check(third.publish)
        assert first.status()["counters"]["worker_restarts"] == 0


def test_the_interpreter_passes_the_vectors(finish_compiling):
    with Cluster(injected_clock=True, durability="normal") as cluster, cluster.client() as client:
        for vector in load_vectors():
            adapter = ClusterAdapter(client, f"{vector['id']}:")
            run_vector(vector, adapter)
            adapter.clean()
        assert client.status()["compiling"]


def test_the_interpreter_agrees_with_the_naive_matcher_on_declared_attributes(finish_compiling):
    @settings(max_examples=scaled(60), suppress_health_check=list(HealthCheck))
    @given(
        st.lists(strategies.expressions(DECLARED), min_size=1, max_size=6),
        st.lists(strategies.events(DECLARED, refusable=True), min_size=1, max_size=5),
    )
    def agrees(expressions, events):
        check_against_naive(client, DECLARED, expressions, events, 1, set())

    with Cluster(schema=DECLARED, durability="normal") as cluster, cluster.client() as client:
        agrees()
        assert client.status()["compiling"]


def test_long_results_are_paged_and_too_many_matches_are_refused(finish_compiling):
    small = {"result_slot_bytes": 1 << 16, "limits": Limits(matches_per_batch_max=5_000)}
    with Cluster(**small) as cluster, cluster.client() as client:
        ids = [one.id for one in client.subscribe_many([{"expr": "a = 1"}] * 100)]
        assert client.publish([{"a": 1}] * 50, ids=True).ids == ids * 50
        with pytest.raises(LimitError, match="too many matches"):
            client.publish([{"a": 1}] * 51)
        assert client.status()["compiling"]


def test_every_way_to_publish_outlasts_its_timeout_while_the_cluster_compiles(finish_compiling):
    def blocking(method):
        with cluster.client(timeout_s=2) as client:
            method(client)

    async def asynchronous():
        async with AsyncClient(cluster.data_dir, timeout_s=2) as client:
            await client.publish([NEEDS_KERNELS])

    large = [NEEDS_KERNELS, *[{"b": "x" * 1_000}] * 2_000]
    ways = [
        lambda client: client.publish([NEEDS_KERNELS]),
        lambda client: client.publish_soon([NEEDS_KERNELS]),
        lambda client: client.send(NEEDS_KERNELS),
        *[lambda client: client.publish(large)] * 3,  # more than there are chunks, so some are told `busy`
    ]
    with Cluster(slab_chunks=2) as cluster, cluster.client() as control, ThreadPoolExecutor(8) as pool:
        control.subscribe(RULE)
        calls = [*(pool.submit(blocking, way) for way in ways), pool.submit(asyncio.run, asynchronous())]
        ended_early, _ = wait(calls, timeout=7, return_when=FIRST_COMPLETED)
        next_generation(control)
        switch(control, finish_compiling)
        assert not ended_early and [call.result() for call in calls] == [None] * len(calls)
        assert control.status()["counters"]["matches"] == len(calls)


def test_http_and_verify_wait_for_the_kernels(finish_compiling):
    def over_http():
        with tenant_client(cluster, "default") as http:
            return http.post("/v1/events", json=NEEDS_KERNELS).raise_for_status().text

    def verify():
        with cluster.client(timeout_s=2) as client:
            return client.verify(10)

    with Cluster(http="127.0.0.1:0") as cluster, cluster.client() as control, ThreadPoolExecutor(3) as pool:
        control.subscribe(RULE, id="kept")
        posted, verified = pool.submit(over_http), pool.submit(verify)
        ended_early, _ = wait([posted], timeout=3)
        switch(control, finish_compiling)
        assert not ended_early and '"kept"' in posted.result()
        assert verified.result()["differences"] == 0


SHARED_INDEX = """
import sys, time
from pubsub_cluster import EventError, SharedIndex
from pubsub_cluster.embedded.compiling import is_compiling
from tests.support.whole_language import case

def check():
    case(68, 10).check(index.match_many)
    assert default.match({"hour": 9}) == ["own"]
    try:
        index.match(b"[")
    except EventError:
        print(is_compiling(), flush=True)

index, default = SharedIndex(sys.argv[1], tenant="other"), SharedIndex(sys.argv[1])
check()
while is_compiling():
    time.sleep(0.05)
check()
"""


def test_a_shared_index_answers_before_and_after_the_switch(finish_compiling):
    with Cluster() as cluster, cluster.client() as client, cluster.client(tenant="other") as other:
        client.subscribe("NOT z = 1", id="own")
        other.subscribe_many(whole_language.case(68, 10).items)
        next_generation(client)
        command, root = [sys.executable, "-c", SHARED_INDEX, cluster.data_dir], Path(__file__).parents[3]
        with subprocess.Popen(command, cwd=root, stdout=subprocess.PIPE, text=True) as reader:
            first_line = reader.stdout.readline()
            finish_compiling()
            assert (first_line, reader.stdout.read()) == ("True\n", "False\n")


SHARED_INDEX_WITHOUT_KERNELS = """
import sys
from pubsub_cluster import SharedIndex
from pubsub_cluster.workers.kernels import _compiler

index = SharedIndex(sys.argv[1])
print(index.match({"a": 1}), index.match_many([{"a": 1}, {}], ids=True).ids)
print([kernel.py_func.__name__ for kernel in _compiler.KERNELS if kernel.overloads])
"""


@pytest.mark.real_start
def test_a_shared_index_compiles_nothing_in_its_caller(empty_cache):
    with Cluster() as cluster, cluster.client() as client:
        client.subscribe("a = 1", id="own")
        command = [sys.executable, "-c", SHARED_INDEX_WITHOUT_KERNELS, cluster.data_dir]
        assert subprocess.check_output(command, text=True) == "['own'] ['own']\n[]\n"


def test_a_quiet_tenant_is_served_while_the_batches_of_others_wait(finish_compiling):
    def publish(batch):
        with cluster.client() as client:
            return client.publish(batch).counts.tolist()

    with Cluster() as cluster, cluster.client(tenant="quiet") as quiet, ThreadPoolExecutor(4) as pool:
        with cluster.client() as client:
            client.subscribe_many([{"expr": RULE}, *({"expr": f"b = {n}"} for n in range(10_000))])
        quiet.subscribe("a = 1", id="own")
        waiting = [pool.submit(publish, [NEEDS_KERNELS]) for _ in range(4)]
        assert publish([{"b": n} for n in range(15_000)]) == [1] * 10_000 + [0] * 5_000  # in several slices
        assert quiet.publish({"a": 1}, ids=True).ids == ["own"]
        assert not any(one.done() for one in waiting)
        finish_compiling()
        assert [one.result() for one in waiting] == [[1]] * 4


def test_a_start_with_many_subscriptions_does_not_wait(finish_compiling, tmp_data_dir):
    with Cluster(tmp_data_dir) as cluster, cluster.client() as client:
        client.subscribe_many([{"id": f"s{n}", "expr": f"a = {n}"} for n in range(6_000)])
    with Cluster(tmp_data_dir) as cluster, cluster.client() as client:
        assert client.publish({"a": 5_999}, ids=True).ids == ["s5999"] and client.status()["compiling"]


@pytest.mark.real_start
def test_a_cluster_that_stops_early_leaves_the_cache_full(tmp_path, monkeypatch):
    [missing] = kernel_caches.copy_all_but(LAST_KERNEL, store := KernelStore([tmp_path]))
    monkeypatch.setenv(CACHE_VARIABLE, str(tmp_path))
    monkeypatch.delenv(WAIT_VARIABLE)
    with store.lock(name := os.path.basename(missing)), Cluster() as cluster, cluster.client() as client:
        assert client.status()["compiling"]
    kernel_caches.wait_for_background_compilers(store)
    assert store.read(name) is not None


def test_compaction_a_resize_a_crash_and_a_restore_need_no_kernels(finish_compiling, tmp_path):
    def check():
        assert client.publish([{"a": 1}, {"a": 2}], ids=True).ids == ["kept"]

    def compact():
        while not client.status()["epochs"]["moves"]:
            made = client.subscribe_many([{"expr": "a = 2"}] * 50, strict=False)
            client.unsubscribe_many([one.id for one in made if not isinstance(one, Exception)])
        check()

    with Cluster(limits=Limits(subscriptions_max=200)) as cluster, cluster.client() as client:
        client.subscribe("a = 1", id="kept")
        client.backup(tmp_path / "backup", full=False)
        client.restore(tmp_path / "backup")
        check()
        client.resize(shards=2)
        compact()
        os.kill(cluster.pids()["workers"][-1], signal.SIGKILL)
        check()
        switch(client, finish_compiling)
        check()
        next_generation(client)
        check()
        assert client.status()["counters"]["worker_restarts"] == 1


@pytest.mark.real_start
def test_a_start_that_waits_shows_one_bar(finish_compiling, tmp_data_dir, monkeypatch, capfd):
    monkeypatch.setenv(WAIT_VARIABLE, "1")
    monkeypatch.setenv(PROGRESS_VARIABLE, "1")
    cluster, shown = Cluster(tmp_data_dir, shards=2), []

    def has_shown(count):
        shown.extend(line for line in capfd.readouterr().err.splitlines() if line.startswith(PREFIX))
        return shown and shown[-1].endswith(f"] {count} of {KERNEL_COUNT}")

    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        stack.callback(cluster.stop)
        started = pool.submit(cluster.start)
        wait_until(lambda: has_shown(KERNEL_COUNT - 1), "all kernels but one; is KERNEL_COUNT right?", 60)
        assert not started.done()
        finish_compiling()
        assert started.result().started["compiling"] is None and has_shown(KERNEL_COUNT)
    assert "first use only" in shown[0] and len(set(shown)) == len(shown)
