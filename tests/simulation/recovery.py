"""What must hold once the faults have stopped, and what the verdict must say until then."""

import contextlib
import sqlite3

from pubsub_cluster.coordinator.queues.deduplication import expiry
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.coordinator.queues.store.state import reading
from pubsub_cluster.health.status import health
from tests.simulation import churn
from tests.simulation.actors import pause
from tests.simulation.deliveries import DAY_S, next_digest_at
from tests.simulation.lost_host import backup_path
from tests.simulation.narrowing import narrow_during_lease
from tests.simulation.splitting import Splitter
from tests.simulation.survivors import Survivors
from tests.simulation.users import LEASE_S
from tests.simulation.violation import require

RECOVERY_S = 90.0
VERDICT_S = 1.3  # incidents are sampled once a second
KEY_TTL_S = 1.5 * DAY_S  # beyond the clock steps of a run, and within the days that its end skips
OUTAGE_S, TIMERS_S = 0.3, 0.4
NARROWING_SHARE, OUTAGE_SHARE, RESTART_SHARE, PUBLISHED_AGAIN_SHARE = 0.6, 0.5, 0.2, 0.15  # of the runs
SURVIVORS_SHARE = 0.2
REASONS = {"full queue": "full queue", "failed write": "writes"}


async def watch_verdict(world):
    """Check that the verdict soon names the reason of the first refused batch."""
    oracle = world.oracle
    while not oracle.refusals:
        if not await world.next_burst():
            return
    run_id, kind = oracle.refusals[-1]
    await pause(VERDICT_S)
    if run_id == oracle.run_id:
        problems = health(world.cluster.parts.status()).problems
        require(any(REASONS[kind] in one for one in problems), "the verdict says why", kind, problems)


def recover(world, users, consumers):
    _finish(world, consumers, "requests are answered")
    _drain_until_done(world, users, "retried requests succeed")
    _drain_until_done(
        world, world.begin(one.publish(1) for one in world.publishers), "new batches are accepted"
    )
    _narrow_a_rule(world)
    if world.has_split_digest:
        _finish(world, world.begin([Splitter(world).run()]), "requests are answered")
    world.cluster.advance(LEASE_S + 0.5, idle_turns=3)
    if "failed writes" in world.faults and world.random.random() < OUTAGE_SHARE:
        _begin_outage(world)
    _check_arrivals(world, _is_due)
    world.cluster.run_until(lambda: not world.cluster.disk.failure_rate)
    if world.random.random() < RESTART_SHARE:  # the next drain shows what this repeats
        world.restart(world.random.choice(("stop", "stop", "crash", "backup")))
    _finish(world, world.begin(one.check() for one in world.sensors), "timers run out")
    world.cluster.client(tenant=churn.TENANT).queue_delete(churn.QUEUE)  # its timers may wait for room
    world.cluster.patch.setattr(expiry, "INTERVAL_S", DAY_S)  # a tiny one would leave no idle time to skip
    _check_last_arrivals(world)
    _check_expiry(world)
    with world.cluster.client() as client:
        if world.has_failed_backup:  # the verdict shows it until one succeeds
            with backup_path(world.cluster) as path:
                client.backup(path, full=True)
        _check_space(world, client)
        if world.random.random() < SURVIVORS_SHARE:
            Survivors(world).run()
        if world.random.random() < 0.05:
            _check_backup(world, client)
    world.wait_for([])


def _narrow_a_rule(world):
    digests = [one for one in world.consumers if one.queue.replaces and "digest_s" in one.queue.settings]
    if digests and world.random.random() < NARROWING_SHARE:
        world.cluster.advance(0.5, idle_turns=1)
        actors = world.begin([narrow_during_lease(world, world.random.choice(digests))])
        _drain_until_done(world, actors, "new batches are accepted")


def _begin_outage(world):
    """Fail the checkpoints of the drain that follows. Few random failures hit one that matters."""
    disk = world.cluster.disk
    disk.failure_rate = 1.0
    world.clock.after(OUTAGE_S, setattr, disk, "failure_rate", 0.0)


def _finish(world, actors, invariant, timeout_s=RECOVERY_S):
    if not world.wait_for(actors, timeout_s):
        stuck = [one.coroutine.__qualname__ for one in actors if not one.is_done]
        errors = [one.last_error for one in world.publishers]
        require(False, invariant, stuck, errors, health(world.cluster.parts.status()))


def _drain(world):
    _finish(world, world.begin(one.drain() for one in world.consumers), "queues can be drained")


def _drain_until_done(world, actors, invariant):
    end_s = world.clock.now_s + RECOVERY_S
    while not world.wait_for(actors, 0.5) and world.clock.now_s < end_s:
        _drain(world)
    _finish(world, actors, invariant, 0.0)


def _is_due(queue, first, wall_s):
    """Return whether an owner's first missing notification is due, even if it waits behind an earlier one."""
    if first.batch is None:  # a timer may just have stored it
        return False
    if "digest_at" not in queue.settings:
        return True
    may_be_replayed = first.absences or first.is_disturbed  # then it joins the digest of later ones
    latest_s = max(
        one.stored.high_s
        for one in queue.stored.values()
        if one.owner == first.owner and (may_be_replayed or one.sequence <= first.sequence)
    )
    return wall_s > next_digest_at(latest_s)


def _check_arrivals(world, is_due):
    wall_s = world.clock.wall_s
    _drain(world)
    for queue in world.oracle.queues.values():
        missing = queue.missing()
        if missing and queue.drops:
            with world.cluster.client(tenant=queue.tenant) as client:
                dropped = client.queue_get(queue.name)["dropped"]
            require(len(missing) <= dropped, "dropped notifications are counted", queue, dropped, missing)
            missing = [one for one in missing if not one.may_be_dropped]
        invariant = "digests arrive when due" if queue.is_digest else "every notification arrives"
        for first in {one.owner: one for one in reversed(missing)}.values():
            require(not is_due(queue, first, wall_s), invariant, queue, first)


def _check_last_arrivals(world):
    """A drain that leaves out a notification may bring its kept event, for a later digest."""
    seen, queues, kept_count = world.oracle.seen, world.oracle.queues.values(), None
    while kept_count != seen["kept event"]:
        kept_count = seen["kept event"]
        world.cluster.advance(2 * DAY_S, idle_turns=3)
        _drain(world)
        if any(one.may_bring_kept_events for one in queues):
            world.cluster.advance(TIMERS_S)
    _check_arrivals(world, lambda *_: True)
    for queue in queues:
        require(
            not queue.unreported(), "a kept event replaces what an edit leaves out", queue, queue.unreported()
        )


def _check_expiry(world):
    """Keys are forgotten after `key_ttl_s` and not before, and the alerts of removed rules are deleted."""
    keyed = [one for one in world.oracle.queues.values() if one.model is not None]
    if not keyed:
        return
    world.cluster.advance(DAY_S + 1, idle_turns=1)  # until now, a digest may have kept its keys
    for queue in keyed:
        if "key_ttl_s" in queue.settings:
            world.oracle.seen["expired key"] += queue.remembered_bounds()[0]
            queue.model.alerts.clear()
    _finish(world, world.begin(one.check_remembered() for one in world.consumers), "state expires")
    if world.random.random() < PUBLISHED_AGAIN_SHARE:
        publishers = world.begin(one.publish(1) for one in world.publishers)
        _drain_until_done(world, publishers, "new batches are accepted")
        world.cluster.advance(DAY_S, idle_turns=3)
        _check_arrivals(world, lambda *_: True)


def _check_space(world, client):
    cluster = world.cluster
    client.queue_delete("hook")
    client.forget("a1-default", "phone")
    tables = ("records", "chunks", "progress", "alert_marks", "withdrawals")
    with contextlib.closing(sqlite3.connect(cluster.data_dir / OUTBOX_FILE)) as connection:
        for _ in range(30):
            cluster.advance(0.1)
            left = {name: connection.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for name in tables}
            if not any(left.values()):
                break
        table = cluster.parts.durable.alert_state.table
        require(reading.check(connection, table.totals()) == (0, None), "the alert state is intact")
        stored = reading.restore(connection, table.totals())
        require(reading.count_alerts(connection) == stored.counts, "alerts are counted", stored.counts)
        left["large_batches"] = len(stored.large_batches)
    status = client.status()
    left |= {name: status["delivery_queues"][name] for name in ("backlog", "leased", "size_bytes")}
    left |= status["queues"] | {
        "batches": status["batches_open"],
        "slab": cluster.config.slab_chunks - status["chunks_free"],
    }
    require(not any(left.values()), "space returns", left)
    require(health(status).verdict == "healthy", "the verdict recovers", health(status))
    catalogue = world.oracle.catalogue
    require(status["subscriptions"] == len(catalogue.at[catalogue.version]), "committed rules are active")


def _check_backup(world, client):
    """This comes last: a restore begins new versions, and `verify` loads kernels only in its first run."""

    def rules():
        return list(client.subscriptions())

    before, path = rules(), world.cluster.data_dir / "backup"
    client.backup(path, full=False)
    client.subscribe("v > 0")
    client.restore(path)
    require(rules() == before, "a restore brings back the rules", before)
    verified = client.verify()
    require(not verified["differences"], "the stored data is intact", verified)
    client.stop_cluster()
