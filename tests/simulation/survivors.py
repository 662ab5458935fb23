"""A host goes on after its backup and is then lost. Its receivers, consumers and their receipts outlive it.

The oracle's models cannot go back in time. So this ends a run, with a tenant and a plain model of its own.
"""

import contextlib
import itertools
import operator
import shutil

from pubsub_cluster.base.errors import CallerError
from tests.simulation.lost_host import backup_path
from tests.simulation.violation import require

TENANT = "survivors"
LEASE_S = 600.0
QUIET_S = 0.2  # repeats that the client leaves out may come for a while before anything new
OUTAGES_S = (1, 1, 600, -7_200)  # as the new host's clock has it
QUEUES = ({}, {"key": "room"}, {"on_full": "drop_oldest", "backlog_max": 4})


class Reader:
    """Gets every event, and acknowledges when it is told to.

    Attributes
    ----------
    stored : list of int
        The events that the present host has accepted for it, or has from the backup.
    held : list
        The notifications that it has not acknowledged.
    """

    def __init__(self, world, name):
        self.name, self.client = name, world.cluster.client(tenant=TENANT)
        self.stored, self.held = [], []
        self._events = {}  # by sequence, from all hosts

    def __repr__(self):
        return f"{self.name} {self._events}"

    def _take(self, item):
        number = item.event["n"]
        require(self._events.setdefault(item.sequence, number) == number, "no number comes again", self, item)
        self.held.append(item)

    def drain(self):
        """Return the events that have never come."""
        while True:
            self.acknowledge()
            self.read()
            if not self.held:
                return set(self.stored).difference(self._events.values())


class Receiver(Reader):
    def __init__(self, world, name):
        super().__init__(world, name)
        self._listener = self.client.listen(
            "ann",
            durable=name,
            window=world.random.choice((3, 100)),
            by_hand=True,
            on_notification=self._hear,
        )

    def _hear(self, item):
        require(not item.dropped, "dropped is truthful", self, item)
        require(item.event["n"] not in self._events.values(), "a receiver hears an event once", self, item)
        self._take(item)

    def create_again(self):
        self.read()

    def read(self):
        self.client.ping()  # it reconnects
        while self.client.receive(QUIET_S):
            pass

    def acknowledge(self):
        if self.held:
            self._listener.acknowledge(self.held[-1])
        self.held = []

    def check(self):
        missing = self.drain()
        require(not missing, "a recovered host loses nothing", self, missing)
        [shown] = [
            one for one in self.client.status()["durable_receivers"]["receivers"] if one["name"] == self.name
        ]
        require(not shown["dropped"], "dropped is truthful", self, shown)


class Consumer(Reader):
    def __init__(self, world, name):
        super().__init__(world, name)
        self._random, self._settings = world.random, world.random.choice(QUEUES)
        self._void = []  # leased from a queue of this name that the backup lacks
        self.client.queue_put(name, **self._settings)

    def create_again(self):
        self.client.queue_put(self.name, **self._settings)
        self._void, self.held = self._void + self.held, []

    def read(self):
        items = self.client.queue_receive(self.name, max=self._random.choice((3, 100)), lease_s=LEASE_S)
        for item in items:
            self._take(item)

    def acknowledge(self):
        if self._void:
            with contextlib.suppress(CallerError):
                self.client.queue_ack(self.name, self._void)
                require(False, "the receipts of a lost queue are refused", self, self._void)
        if self.held:
            self.client.queue_ack(self.name, self.held)
        self._void, self.held = [], []

    def check(self):
        missing, most = self.drain(), self._settings.get("backlog_max")
        droppable = self.stored[:-most] if most else []
        require(missing.issubset(droppable), "a recovered host loses nothing", self, missing)
        shown = self.client.queue_get(self.name)
        require(len(missing) <= shown["dropped"] <= len(droppable), "dropped is truthful", self, shown)
        require(not shown["backlog"], "space returns", self, shown)


class Survivors:
    def __init__(self, world):
        self._world, self._cluster, self._random = world, world.cluster, world.random
        self._client, self._seen = world.cluster.client(tenant=TENANT), world.oracle.seen
        self._numbers, self._readers = itertools.count(), []

    def run(self):
        self._client.subscribe("v > 0", owner="ann")
        self._add_readers()
        self._work()
        with backup_path(self._cluster) as path:
            self._cluster.client().backup(path, full=True)
            copied = {one: list(one.stored) for one in self._readers}
            if self._random.random() < 0.5:
                self._seen["readers that a backup lacks"] += 1
                self._add_readers()
            lost = self._new_rule()
            for is_second in range(self._random.choice((1, 1, 2))):
                self._work()
                self._start_from(path, copied)
                self._seen["second start from a backup" if is_second else "host outlived"] += 1
                self._work()
                if self._random.random() < 0.2:
                    self._world.restart(self._random.choice(("crash", "stop")))
                for reader in self._readers:
                    reader.check()
                new = self._new_rule()
                require(all(map(operator.gt, new, lost)), "no number comes again", new, lost)

    def _add_readers(self):
        for kind in (Receiver, Consumer):
            self._readers.append(kind(self._world, f"{kind.__name__.lower()}{len(self._readers)}"))

    def _new_rule(self):
        """Return its handle and version."""
        handle = self._client.subscribe("v > 9", owner="bob").handle
        return handle, self._world.oracle.catalogue.version

    def _work(self):
        """Publish first, so that late acknowledgements meet new notifications."""
        for _ in range(self._random.randint(1, 2)):
            numbers = list(itertools.islice(self._numbers, self._random.randint(1, 4)))
            self._client.publish(
                [
                    {"event_type": "reading", "batch": "", "room": str(one), "n": one, "v": 1}
                    for one in numbers
                ]
            )
            for reader in self._readers:
                reader.stored += numbers
                for step in (reader.acknowledge, reader.read):
                    if self._random.random() < 0.7:
                        step()

    def _start_from(self, path, copied):
        cluster, history = self._cluster, self._world.history
        self._world.trace("the host is lost", self._readers)
        cluster.crash()
        history.end_run()
        history.step_wall(self._random.choice(OUTAGES_S))
        shutil.rmtree(cluster.data_dir)
        shutil.copytree(path, cluster.data_dir)
        cluster.start()
        self._random.shuffle(self._readers)  # so they may get each other's numbers
        for reader in self._readers:
            reader.stored = list(copied.get(reader, ()))
            if reader not in copied:
                reader.create_again()
