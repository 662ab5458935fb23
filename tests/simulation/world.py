"""One seeded run: a random cluster and its users, a time of faults, and the recovery.

Each seed leaves out most kinds of faults and queues, so that the others get far (swarm testing).
"""

import contextlib
import hashlib
import logging
import math
import random
import warnings

import pytest

from pubsub_cluster.alerts import new_clocks
from pubsub_cluster.coordinator.transport.backend import TUNER
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.catalogue import id_index, interning
from tests.simulation import limits, recovery
from tests.simulation.actors import Actor, ActorSession, pause
from tests.simulation.churn import Churn
from tests.simulation.cluster import SimulatedCluster
from tests.simulation.history import History
from tests.simulation.late_requests import Editor, hold_connections
from tests.simulation.lost_host import lose_host
from tests.simulation.operators import Operator
from tests.simulation.oracle import Oracle
from tests.simulation.queues import QueueLedger
from tests.simulation.sensors import Sensors
from tests.simulation.users import Consumer, Publisher, Steward

DOMAINS = {"batch": "string", "room": "string", "n": "integer", "v": "integer"}
# Only a schema with types can be extended.
TIMED_DOMAINS = DOMAINS | {"t": "integer"}
SCHEMA = Schema.from_json(
    {
        "attributes": [{"name": name, "domain": domain} for name, domain in TIMED_DOMAINS.items()],
        "types": [
            {"name": "reading", "attributes": [{"name": name} for name in DOMAINS]},
            {"name": "timed", "attributes": [{"name": name} for name in TIMED_DOMAINS]},
        ],
    }
)
TENANTS = ("default", "acme")
BURSTS, BURST_S = (2, 2, 3, 3, 8), 0.25
QUEUES = (
    {},
    {"on_full": "drop_oldest", "backlog_max": 12},
    {"digest_s": 0.4},
    {"digest_at": "09:00"},
    {"key": "room"},
    {"key": "room", "notify_cleared": True},
    {"key": "room", "cooldown_s": 0.4},
    {"key": "room", "cooldown_s": 0.4, "repeat": True},
    {"key": "room", "digest_at": "09:00", "notify_cleared": True},
    {"key": "room", "digest_s": 0.4},
    {"key": "room", "digest_s": 0.2, "cooldown_s": 0.6},
    {"key": "room", "digest_at": "09:00"},
    {"key": "room", "digest_s": 0.4, "notify_cleared": True},
    {"key": "room", "notify_once": True},
    {"key": "room", "digest_s": 0.4, "notify_once": True},
)
OPTIONS = {"backlog_max": 15, "attempts_max": 1, "owner_prefix": "a", "include": ["expr"]}
FAULTS = (
    "lost replies", "late replies", "failed writes", "slow writes", "full disk", "slow", "park", "fail",
    "die", "restarts", "clock steps", "killed children",
)  # fmt: skip
CLOCK_STEPS_S = (-7_200, -30, -0.3, 0.3, 30, 5_400, 10_800)


def run_seed(seed, trace=None):
    """Return the counts of what a run has done, or raise its first failure. `trace` gets every event."""
    chance = random.Random(seed)
    settings = {
        "shards": chance.choice((1, 1, 1, 2)),
        "replicas": chance.choice((1, 1, 2)),
        "slab_chunks": chance.choice((3, 8)),
        "snapshot_after": chance.choice((4, 10_000, 10_000)),
        "has_tuner": chance.random() < 0.15,
    }
    with pytest.MonkeyPatch.context() as patch, warnings.catch_warnings(action="ignore"):
        # Python salts its hashes anew in each process, and these decide how many steps a compaction takes.
        for module in (id_index, interning):
            patch.setattr(module, "hash", _stable_hash, raising=False)
        # The models keep a late reading late, also where the clock steps by hours between three of them.
        patch.setattr(new_clocks, "RUN_S", 365 * 86_400)
        tiny = limits.shrink(patch, random.Random(f"limits {seed}"))
        settings["suspend_queues"] = False  # the models expect delivery after a start on a backup too
        with SimulatedCluster(seed=seed, schema=SCHEMA, result_slot_bytes=4_096, **settings) as cluster:
            world = World(
                cluster, chance, tiny, trace, has_event_time=seed % 2 == 1, has_silence=seed % 4 == 1
            )
            world.has_late_requests = seed % 4 == 2
            world.has_split_digest = seed % 8 == 3
            logger = logging.getLogger("pubsub_cluster")
            patch.setattr(logger, "handlers", [world.oracle])
            patch.setattr(logger, "propagate", False)
            with contextlib.closing(world):
                world.run()
            return world.oracle.seen


def _stable_hash(value):
    return int.from_bytes(hashlib.blake2b(repr(value).encode(), digest_size=8).digest(), signed=True)


class World:
    has_late_requests = has_split_digest = False

    def __init__(self, cluster, chance, tiny, trace, has_event_time, has_silence):
        self.has_event_time, self.has_silence = has_event_time, has_silence
        self.cluster, self.clock, self.random = cluster, cluster.clock, chance
        self.trace = (lambda *parts: trace(f"{self.clock.now_s:.6f}", *parts)) if trace else lambda *_: None
        self.history = History(cluster.clock, cluster.disk)
        self.oracle = Oracle(cluster, self.history, chance, "REPLIES_MAX" in tiny, self.trace)
        self.faults = [name for name in FAULTS if chance.random() < 0.3]
        self.has_faults = self.has_failed_backup = self._wants_restart = False
        self._sessions, self._actors = [], []
        self.clock.reading_s = chance.choice((5e-6, 50e-6, 400e-6))
        cluster.disk.write_s, cluster.workers.task_s = (chance.choice((0.000_3, 0.003)) for _ in range(2))
        cluster.disk.slow_s = cluster.workers.slow_s = cluster.network.late_s = chance.choice((0.03, 0.3))
        for number, tenant in enumerate([*TENANTS, *chance.choices(TENANTS, (3, 1), k=chance.randint(0, 3))]):
            settings = {
                name: value for name, value in OPTIONS.items() if chance.random() < 0.2
            } | chance.choice(QUEUES)
            if "key" in settings and chance.random() < 0.5:
                settings["key_ttl_s"] = recovery.KEY_TTL_S
            self.oracle.queues[f"q{number}"] = QueueLedger(
                tenant, f"q{number}", settings, self.oracle.catalogue, self.history
            )
        self.trace("world", self.faults, sorted(tiny), self.oracle.queues)
        tenants = [*TENANTS, *chance.choices(TENANTS, k=chance.randint(0, 1))]
        self.publishers = [
            Publisher(self, tenant, name) for tenant, name in zip(tenants, "pqr", strict=False)
        ]
        self.consumers = [Consumer(self, queue) for queue in self.oracle.queues.values()]

    def session(self, tenant):
        self._sessions.append(ActorSession(self.cluster, tenant))
        return self._sessions[-1]

    def close(self):
        for actor in self._actors:
            actor.cancel()
        for session in self._sessions:
            session.close()

    def run(self):
        stewards = [Steward(self, tenant) for tenant in TENANTS]
        churn = [Churn(self, QUEUES)] if self.random.random() < 0.2 else []
        self.sensors = [Sensors(self)] if self.random.random() < 0.3 else []
        churn += self.sensors
        operator = Operator(self)
        assert self.wait_for(self.begin([operator.set_up()]))
        assert self.wait_for(self.begin(one.set_up() for one in stewards + churn))
        self._set_faults(self.faults)
        self.has_faults = True
        users = self.begin(one.run() for one in [*self.publishers, *stewards, operator])
        users += self.begin(program for one in churn for program in one.programs())
        if self.has_late_requests:
            users += self.begin([hold_connections(self, list(self._sessions)), Editor(self).run()])
        consumers = self.begin(one.run() for one in self.consumers)
        self.wait_for(self.begin([self._disturb(), recovery.watch_verdict(self)])[:1])
        self.has_faults = False
        self._set_faults([])
        self.trace("faults end")
        recovery.recover(self, users, consumers)

    def begin(self, coroutines):
        actors = [Actor(self.clock, one) for one in coroutines]
        self._actors += actors
        return actors

    def wait_for(self, actors, timeout_s=recovery.RECOVERY_S):
        """Return whether the actors have ended in time; raise the first failure."""
        failures, end_s, left = self.oracle.failures, self.clock.now_s + timeout_s, list(actors)

        def is_over():
            while left and left[-1].is_done:
                left.pop()
            return failures or self._wants_restart or not left

        while True:
            try:
                self.cluster.run_until(is_over, end_s - self.clock.now_s)
            except Exception as error:
                failures.append(error)
            if failures:
                raise failures[0]
            if not self._wants_restart:
                return not left
            self.restart(self.random.choice(("crash", "crash", "stop", "backup")))

    async def next_burst(self):
        """Wait until all users act at nearly the same time; return False once the faults are over."""
        await pause(
            BURST_S - self.clock.now_s % BURST_S + self.random.random() * self.random.choice((0.002, 0.02))
        )
        return self.has_faults

    def ask_for_restart(self):
        self._wants_restart |= self.has_faults

    def restart(self, way):
        self.trace(way)
        self.oracle.seen[f"restart by {way}"] += 1
        disk = self.cluster.disk
        self.history.end_run(
            {"crash": self.cluster.crash, "stop": self._stop, "backup": self._lose_host}[way]()
        )
        self._wants_restart = False
        for queue in self.oracle.queues.values():
            queue.deliveries.note_size()
        rate, disk.failure_rate = disk.failure_rate, 0.0
        self.cluster.start()
        disk.failure_rate = rate

    def _stop(self):
        failure_count = self.cluster.disk.failure_count
        self.cluster.stop()
        return math.inf if self.cluster.disk.failure_count == failure_count else None

    def _lose_host(self):
        return lose_host(self)

    def _set_faults(self, faults):
        network, disk = self.cluster.network, self.cluster.disk

        def rate(name):
            return self.random.choice((0.03, 0.1, 0.25)) if name in faults else 0.0

        network.loss_rate, network.late_rate = rate("lost replies") / 2, rate("late replies")
        disk.failure_rate, disk.slow_rate, disk.is_full = rate("failed writes"), rate("slow writes"), False
        self.cluster.workers.rates = {fate: rate(fate) for fate in ("slow", "park", "fail", "die")}
        self.oracle.are_tests_reliable &= not {"fail", "die", "killed children"}.intersection(faults)

    async def _disturb(self):
        def happens(name):
            return name in self.faults and self.random.random() < 0.35

        for _ in range(self.random.choice(BURSTS)):
            await self.next_burst()
            await pause(self.random.choice((0.0, 0.01, 0.1)))
            self.cluster.disk.is_full = happens("full disk")
            if happens("clock steps"):
                self.history.step_wall(step_s := self.random.choice(CLOCK_STEPS_S))
                self.trace("clock step", step_s)
            children = [
                one
                for key, one in self.cluster.children.items()
                if key is not TUNER or self.cluster.has_tuner
            ]
            if happens("killed children") and children:
                self.random.choice(children).kill()
            if happens("restarts"):
                self.ask_for_restart()
