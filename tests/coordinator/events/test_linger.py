"""Which publications share a commit, and which never wait. All times are virtual."""

import itertools
import re
import time
from random import Random
from statistics import median

import pytest

from pubsub_cluster.coordinator.events import linger
from tests.simulation.actors import Actor, ActorSession
from tests.simulation.cluster import SimulatedCluster

PROMPT_S = 0.003  # from a call until its event is matched, if it waits for nobody


class Site:
    """Processes that publish at random times, and how long their events take to reach a worker."""

    def __init__(self, cluster):
        self.cluster, self._random, self._actors = cluster, Random(1), []
        self._numbers = itertools.count()
        self.delays_s, self.groups = {}, []
        place = cluster.parts.publishing._place

        def record(group, *arguments):
            self.groups.append(group)
            for one in group:
                for name, at_s in re.findall(rb'"by":"(\w+)","at":([\d.]+)', bytes(one.buffers[1])):
                    self.delays_s.setdefault(name.decode(), []).append(time.monotonic() - float(at_s))
            place(group, *arguments)

        cluster.patch.setattr(cluster.parts.publishing, "_place", record)
        for tenant in ("shop", "other", "plain"):
            cluster.client(tenant=tenant).subscribe("n >= 0", owner="ann")
            if tenant != "plain":
                cluster.client(tenant=tenant).queue_put("q")

    def start(self, name, call, count, rate, tenant="shop"):
        for _ in range(count):
            self._actors.append(Actor(self.cluster.clock, self._process(name, call, rate, tenant)))

    async def _process(self, name, call, rate, tenant):
        session, end_s = ActorSession(self.cluster, tenant), time.monotonic() + 1
        session.lingers = True
        await session.hello()
        while time.monotonic() < end_s:
            await session._pump(lambda: False, time.monotonic() + self._random.uniform(0, 2 / rate))
            await call(session, f'{{"by":"{name}","at":{time.monotonic():f},"n":{next(self._numbers)}}}')
        await session.finish_and_close()

    def finish(self):
        assert self.cluster.run_until(lambda: all(actor.is_done for actor in self._actors))


async def send(session, event):
    await session.calls.send(event)


async def publish(session, event):
    await session.calls.publish(event)


@pytest.fixture
def site():
    with SimulatedCluster(has_tuner=False) as cluster:
        yield Site(cluster)


def test_busy_senders_share_commits_and_keep_their_order(site):
    site.start("busy", send, 6, 60)
    site.finish()
    delays_s = site.delays_s["busy"]
    assert len(site.groups) < len(delays_s) / 6 and max(delays_s) < 0.040 + PROMPT_S
    items = site.cluster.client(tenant="shop").queue_receive("q", max=1_000)
    assert sorted(item.event["n"] for item in items) == list(range(len(delays_s)))
    told = [(item.publisher, item.event["n"]) for item in items]
    assert sorted(told, key=lambda pair: pair[0]) == sorted(told)


@pytest.mark.parametrize(("count", "rate", "tenant"), [(4, 4, "shop"), (1, 100, "shop"), (4, 40, "plain")])
def test_quiet_senders_a_single_one_and_those_without_queues_get_no_beat(site, count, rate, tenant):
    site.start("free", send, count, rate, tenant)
    site.finish()
    assert median(site.delays_s["free"]) < PROMPT_S


@pytest.mark.parametrize(("call", "tenant"), [(publish, "shop"), (send, "other")])
def test_a_blocking_call_and_another_tenant_ignore_the_beat(site, monkeypatch, call, tenant):
    monkeypatch.setattr(linger, "LINGER_S", 0.03)  # so that nearly always something is held
    site.start("busy", send, 4, 60)
    site.start("free", call, 1, 20, tenant)
    site.finish()
    assert median(site.delays_s["free"]) < PROMPT_S < median(site.delays_s["busy"])


@pytest.mark.parametrize("has_left", [False, True])
def test_flush_ends_the_wait_in_the_client_and_in_the_cluster(site, monkeypatch, has_left):
    monkeypatch.setattr(linger, "LINGER_S", 0.03)
    waits_s = []

    async def send_and_flush(session, event):
        await send(session, event)
        await session.wait_until(lambda: not session.outgoing.is_busy)  # it learns the beat
        await send(session, event)
        if has_left:
            await session.wait_until(lambda: session.connection.pending_count)
        start_s = time.monotonic()
        await session.calls.flush()
        waits_s.append(time.monotonic() - start_s)

    site.start("busy", send, 4, 60)
    site.start("flushing", send_and_flush, 1, 20)
    site.finish()
    assert max(waits_s) < 0.015


@pytest.mark.parametrize(("tenant", "sizes"), [("shop", [1, 2]), ("plain", [1, 1, 1])])
def test_publications_that_come_during_their_tenants_commit_go_together(site, monkeypatch, tenant, sizes):
    monkeypatch.setattr(linger, "COMMIT_WAIT_S_MAX", 1.0)
    site.cluster.disk.is_paused, pending = True, []
    for name in ("shop", tenant, tenant):
        pending.append(site.cluster.client(tenant=name).publish_soon({"n": 1}))
        site.cluster.advance(0.05)
    site.cluster.disk.is_paused = False
    site.cluster.advance(0.05)
    assert list(map(len, site.groups)) == sizes
    for one in pending:
        one.result()


async def loop(sessions, waits_s, count=40, pause_s=0.0):
    """Publish through each session in turn, as soon as the last call has returned."""
    for session in itertools.islice(itertools.cycle(sessions), count):
        await session.hello()
        start_s = time.monotonic()
        await publish(session, f'{{"by":"loop","at":{start_s:f},"n":1}}')
        waits_s.append(time.monotonic() - start_s)
        await session.pause(pause_s)


def run_loops(site, *callers, tenant="shop"):
    """Return each caller's waits. A caller is its number of clients, and further arguments of `loop`."""
    waits_s = [[] for _ in callers]
    for (client_count, *rest), own in zip(callers, waits_s, strict=True):
        sessions = [ActorSession(site.cluster, tenant) for _ in range(client_count)]
        site._actors.append(Actor(site.cluster.clock, loop(sessions, own, *rest)))
        site.cluster.advance(0.000_7)
    site.finish()
    return waits_s


def without_awaiting(site, *callers, **options):
    site.cluster.advance(1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(linger, "RETURN_S", 0.0)
        return run_loops(site, *callers, **options)


@pytest.mark.parametrize("count", [2, 4, 8])
def test_blocking_publishers_share_a_commit_instead_of_taking_turns(site, count):
    site.cluster.disk.write_s = 0.002
    run_loops(site, *[[1]] * count)
    assert median(map(len, site.groups)) == count


def test_a_loop_does_not_wait_for_a_publisher_that_sometimes_comes_back_by_chance(site):
    site.cluster.disk.write_s = 0.002
    site.start("paced", publish, 1, 100)
    awaiting_s = run_loops(site, [1, 200])[0]
    site.cluster.patch.setattr(linger, "RETURN_S", 0.0)
    site.start("paced", publish, 1, 100)
    assert sum(awaiting_s) < 1.05 * sum(run_loops(site, [1, 200])[0])


@pytest.mark.parametrize("write_s", [0.000_3, 0.002, 0.03], ids=["fast", "usual", "slow disk"])
@pytest.mark.parametrize(
    ("callers", "tenant"),
    [
        ([[1]], "shop"),
        ([[2]], "shop"),
        ([[3]], "shop"),
        ([[2], [3]], "shop"),
        ([[1], [1, 4, 0.04], [1, 4, 0.04]], "shop"),
        ([[1], [1, 1], [1, 1], [1, 5]], "shop"),
        ([[1]] * 4, "shop"),
        ([[1]] * 4, "plain"),
    ],
    ids=["alone", "two clients", "three", "two callers", "far away", "gone", "four", "no queues"],
)
def test_awaiting_slows_no_caller_down(site, write_s, callers, tenant):
    site.cluster.disk.write_s = write_s
    waits_s = run_loops(site, *callers, tenant=tenant)[0]
    assert max(site.delays_s["loop"]) < 0.010 + PROMPT_S
    # The only loss is one wait for a publisher that has stopped.
    assert sum(waits_s) < 1.15 * sum(without_awaiting(site, *callers, tenant=tenant)[0]) + linger.RETURN_S


def test_a_stalled_commit_does_not_stop_matching(site):
    client = site.cluster.client(tenant="shop")
    site.cluster.disk.is_paused = True
    pending = client.publish_soon({"n": 1})
    site.cluster.advance(0.05)
    site.cluster.client(tenant="shop", timeout_s=0.02).publish({"n": -1})
    site.cluster.disk.is_paused = False
    pending.result()


def test_a_change_of_rules_does_not_overtake_an_event_that_waits_for_a_commit(site, monkeypatch):
    monkeypatch.setattr(linger, "COMMIT_WAIT_S_MAX", 1.0)
    client = site.cluster.client(tenant="shop")
    client.subscribe("n = 1", id="brief")
    site.cluster.parts.publishing.linger.committing("shop", 1 << 40)
    pending = client.publish_soon({"n": 1}, ids=True)
    client.unsubscribe("brief")
    assert "brief" in pending.result().ids


def client_after_a_burst(site, **options):
    client = site.cluster.client(tenant="shop", linger=True, **options)
    for number in -1, -2:
        client.send({"n": number})
    client.flush()
    site.groups.clear()
    return client


def test_a_further_burst_is_one_publication_which_no_other_call_overtakes(site):
    client = client_after_a_burst(site)
    for number in range(20):
        client.send({"n": number})
    client.publish({"n": 20})
    assert [one.form.event_count for group in site.groups for one in group] == [20, 1]


def test_an_event_does_not_time_out_while_it_gathers(site):
    client = client_after_a_burst(site, timeout_s=1)
    client.send({"n": 0})
    site.cluster.advance(2)
    client.flush()
    assert len(client.queue_receive("q")) == 1
