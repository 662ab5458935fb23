"""Months of a saved-search site on an injected clock, against a plain model: ``make site-soak``.

Each day, listings are added, saved again, repriced and sold, and some return after the queues have forgotten
them. Users edit their searches, and some leave and are erased. An instant queue and a daily mail must deliver
exactly what the model says, and memory and disk must be level after `key_ttl_s`, which is a third of the run.

The data is on a volume of the advised size, where a scrub must remove the leavers' names every six days.
Once the host is lost, and the site continues from a full backup that was taken under load.
"""

import argparse
import gc
import re
import shutil
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from statistics import median
from typing import Any

import psutil
from site_volume import Volume, enter_mount_namespace, new_volume

from pubsub_cluster import Client, Cluster

MINUTE_US, HOUR_US, DAY_US = 60 * 10**6, 3_600 * 10**6, 86_400 * 10**6
FIRST_DAY_US = 20_000 * DAY_US
SEARCHES_PER_USER, USERS_PER_TOPIC = 4, 50
USERS_PER_LISTING, USERS_PER_EDIT, USERS_PER_LEAVER = 250, 500, 10_000  # of one day
RECENT_DAYS, DEAD_LETTER_DAYS, BOUNCING_EVERY = 3, 7, 199
SCRUB_DAYS, OWNER_PATTERN = 6, re.compile(rb"user\d+@site")
BATCH_EVENTS, PAGE_ITEMS, DIGEST_S, WAIT_S_MAX = 100, 5_000, 0.05, 300
EXPIRY_POLLS_MAX, EXPIRY_POLL_S = 540, 0.25  # each adds a minute, and they end before more keys expire
CHECKPOINT_S = 1.0
GROWTH_MAX = 1.1
SLACK_MIB = {"coordinator": 16, "all processes": 64, "outbox": 4, "disk": 16}
Event = dict[str, Any]
Notice = tuple[str, str, int, tuple[str, ...]]
"""An owner, a listing, its version, and the searches that it matches."""


class Violation(Exception):
    """The cluster has not done what the model says."""


@dataclass(eq=False, slots=True)
class Search:
    """One wording of a search. An edit makes a new object, for which every listing is news."""

    id: str
    owner: str
    topic: int
    price_max: float

    def matches(self, event: Event) -> bool:
        return event["topic"] == self.topic and event["price"] <= self.price_max and not event["sold"]

    def item(self) -> dict[str, str]:
        expression = f"topic = {self.topic} AND price <= {self.price_max} AND sold = false"
        return {"id": self.id, "owner": self.owner, "expr": expression}


def owner_name(number: int) -> str:
    return f"user{number}@site"


def notices(event: Event, searches: Iterable[Search]) -> list[Notice]:
    ids = defaultdict(list)
    for search in searches:
        ids[search.owner].append(search.id)
    return [(owner, event["id"], event["version"], tuple(sorted(own))) for owner, own in ids.items()]


def notice_of(item: Any) -> Notice:
    return item.owner, item.event["id"], item.event["version"], tuple(sorted(item.ids))


def compare(what: str, found: list[Notice], expected: list[Notice]) -> None:
    if len(found) != len(expected) or set(found) != set(expected):
        missing, extra = Counter(expected) - Counter(found), Counter(found) - Counter(expected)
        raise Violation(
            f"{what}: {missing.total()} missing {sorted(missing)[:3]}, "
            f"{extra.total()} extra {sorted(extra)[:3]}"
        )


class Model:
    """What docs/reference/alarms.md promises, without any code of the product."""

    def __init__(self) -> None:
        self.searches: dict[str, Search] = {}
        self.erased: set[str] = set()
        self._by_topic: dict[int, set[Search]] = defaultdict(set)
        self._matching: dict[str, tuple[int, list[Search]]] = {}  # with the day of the last event
        self._waiting: dict[str, tuple[Event, set[Search]]] = {}

    def put(self, search: Search) -> None:
        if old := self.searches.get(search.id):
            self._by_topic[old.topic].remove(old)
        self.searches[search.id] = search
        self._by_topic[search.topic].add(search)

    def erase(self, owner: str, ids: list[str]) -> None:
        self.erased.add(owner)
        for old in map(self.searches.pop, ids):
            self._by_topic[old.topic].remove(old)

    def forget_until(self, day: int) -> None:
        self._matching = {key: state for key, state in self._matching.items() if state[0] > day}

    def pair_count(self) -> int:
        """Return the pairs of both queues."""
        return 2 * sum(len(searches) for _, searches in self._matching.values())

    def publish(self, event: Event, day: int) -> list[Notice]:
        """Return the instant notifications."""
        key = event["id"]
        matching = {search for search in self._by_topic[event["topic"]] if search.matches(event)}
        news = matching.difference(self._matching.get(key, (day, []))[1])
        self._matching[key] = day, list(matching)
        self._waiting[key] = event, news | (self._waiting.get(key, (event, set()))[1] & matching)
        return notices(event, news)

    def mail(self) -> list[Notice]:
        """Empty the digests. A listing must match a search as that is now."""
        waiting, self._waiting, found = self._waiting, {}, []
        for event, searches in waiting.values():
            staying = (one for one in searches if one.owner not in self.erased)
            found += notices(event, (one for one in staying if self.searches[one.id].matches(event)))
        return found


class Site:
    """Gives the cluster and the model the same days."""

    def __init__(
        self, cluster: Cluster, client: Client, volume: Volume, users: int, ttl_days: int, seed: int
    ) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster, self._client, self._users, self._ttl_days = cluster, client, users, ttl_days
        self._rng, self._model, self._volume = Random(seed), Model(), volume
        self._topics, self._per_day = max(1, users // USERS_PER_TOPIC), max(20, users // USERS_PER_LISTING)
        self._listings: list[Event] = []
        self._bouncing = {owner_name(user) for user in range(0, users, BOUNCING_EVERY)}
        self._dead: list[Notice] = []

    def open(self) -> None:
        ttl_s = (self._ttl_days - 0.5) * 86_400  # keys expire at night, so a few minutes make no difference
        self._client.queue_put("instant", key="id", key_ttl_s=ttl_s, attempts_max=1)
        self._client.queue_put("daily", key="id", key_ttl_s=ttl_s, digest_s=DIGEST_S)
        self._subscribe(
            [one for user in range(self._users) for one in self._searches(user, owner_name(user))]
        )

    def live(self, day: int, restart: str | None) -> None:
        """Run one day. Restarts, erasures and scrubs come at noon, while both queues have a backlog."""
        self._model.forget_until(day - self._ttl_days)
        if restart == "kill":
            # Acknowledgements are stored lazily, and a kill may rightly repeat the latest. After this pause,
            # the morning's commits come behind their checkpoint.
            time.sleep(CHECKPOINT_S)
        expected = self._publish(self._new_listings(), day, hour=0)
        if restart == "backup":
            self._lose_host(day)
        elif restart:
            (self._cluster.kill if restart == "kill" else self._cluster.stop)()
            self._cluster.start()
            self.counts["restarts"] += 1
        self._replace_leavers()
        expected = [one for one in expected if one[0] not in self._model.erased]
        self._volume.follow_peak()
        if day % SCRUB_DAYS == 0:
            self._scrub(day)
        expected += self._publish(self._changed_listings(), day, hour=1)
        self._dead += [one for one in expected if one[0] in self._bouncing]
        delivered = [one for one in expected if one[0] not in self._bouncing]
        compare(f"day {day}, instant", self._drain_instant(), delivered)
        self._edit(day)
        self._set_evening(day)
        compare(f"day {day}, mail", self._send_mails(day), self._model.mail())
        if day % DEAD_LETTER_DAYS == 0:
            self._purge_dead_letters(day)
        self._volume.follow_peak()

    def close(self, day: int) -> None:
        """Check the last dead letters, and that every expired pair is deleted."""
        self._purge_dead_letters(day)
        expected = self._model.pair_count()
        for minutes in range(EXPIRY_POLLS_MAX):
            if self.remembered() <= expected:
                return
            self._set_evening(day, minutes)
            time.sleep(EXPIRY_POLL_S)
        raise Violation(f"{self.remembered():,} pairs are remembered, and the model has {expected:,}")

    def remembered(self) -> int:
        return sum(queue["remembered"] for queue in self._client.queue_list())

    def _searches(self, user: int, owner: str) -> list[Search]:
        return [
            Search(f"u{user}.{number}", owner, user % self._topics, self._rng.randrange(400, 1_000))
            for number in range(SEARCHES_PER_USER)
        ]

    def _replace_leavers(self) -> None:
        """Erase some users. A newcomer takes each one's place, so that the site keeps its size."""
        for user in self._rng.sample(range(self._users), max(1, self._users // USERS_PER_LEAVER)):
            leaver = self._model.searches[f"u{user}.0"].owner
            newcomer = owner_name(self._users + self.counts["leavers"])
            searches = self._searches(user, newcomer)
            self._client.erase_owner(leaver)
            self._model.erase(leaver, [one.id for one in searches])
            self._dead = [one for one in self._dead if one[0] != leaver]
            if leaver in self._bouncing:
                self._bouncing.add(newcomer)
            self._subscribe(searches)
            self.counts["leavers"] += 1

    def _scrub(self, day: int) -> None:
        """The cluster's own schedule follows the real clock, so ask for it."""
        self._client.scrub(timeout_s=WAIT_S_MAX)
        for path in self._cluster.data_dir.rglob("*"):
            with suppress(FileNotFoundError):
                names = set(OWNER_PATTERN.findall(path.read_bytes())) if path.is_file() else set()
                if left := self._model.erased.intersection(map(bytes.decode, names)):
                    raise Violation(f"day {day}: after the scrub, {path.name} has {sorted(left)[:3]}")
        self.counts["scrubs"] += 1

    def _lose_host(self, day: int) -> None:
        """Continue from a backup. Its load is another tenant's, so the model knows what the site has."""
        data_dir, backup = self._cluster.data_dir, self._volume.folder.with_name("backup")
        with self._cluster.client(tenant="load", timeout_s=WAIT_S_MAX) as load, ThreadPoolExecutor(1) as pool:

            def publish(number: int) -> None:
                load.subscribe(f"n = {number}", owner=f"o{number}")
                load.publish({"n": number}, at=FIRST_DAY_US + day * DAY_US)

            load.queue_put("numbers")
            publish(0)
            count, job = 1, pool.submit(self._client.backup, backup, full=True, timeout_s=WAIT_S_MAX)
            # A backup that waits for a processor must not face more writes than this small volume can hold.
            least_free_bytes = 0.8 * shutil.disk_usage(data_dir).free
            while not job.done() and shutil.disk_usage(data_dir).free > least_free_bytes:
                publish(count)
                count += 1
            job.result()
            self._cluster.kill()
            shutil.rmtree(data_dir)
            shutil.copytree(backup, data_dir)
            shutil.rmtree(backup)
            self._cluster.start()
            with self._cluster.client(timeout_s=WAIT_S_MAX) as operator:
                operator.queue_resume_all()
            found = []
            while items := load.queue_receive("numbers", max=PAGE_ITEMS, lease_s=WAIT_S_MAX):
                found += [(item.owner, item.event["n"]) for item in items]
                load.queue_ack("numbers", items)
            if not found or found != [(f"o{number}", number) for number in range(len(found))]:
                raise Violation(f"day {day}: the backup has {found[:3]} to {found[-3:]} of {count} events")
            if len(list(load.subscriptions())) < len(found):
                raise Violation(f"day {day}: the backup has mail for rules that it lacks")
            load.queue_delete("numbers")
        self.counts["starts from a backup"] += 1

    def _set_evening(self, day: int, minutes: int = 0) -> None:
        at_us = FIRST_DAY_US + day * DAY_US + 2 * HOUR_US + minutes * MINUTE_US
        self._client.publish({"id": "clock"}, at=at_us)

    def _subscribe(self, searches: list[Search]) -> None:
        for first in range(0, len(searches), PAGE_ITEMS):
            page = searches[first : first + PAGE_ITEMS]
            for result in self._client.subscribe_many([one.item() for one in page], replace=True):
                if isinstance(result, Exception):
                    raise result
        for search in searches:
            self._model.put(search)

    def _edit(self, day: int) -> None:
        rng, edited = self._rng, []
        for user in rng.sample(range(self._users), min(self._users, max(10, self._users // USERS_PER_EDIT))):
            old = self._model.searches[f"u{user}.{rng.randrange(SEARCHES_PER_USER)}"]
            topic = old.topic if rng.random() < 0.8 else rng.randrange(self._topics)
            # The fraction keeps an edit from restoring an earlier wording, which would not start afresh.
            edited.append(Search(old.id, old.owner, topic, rng.randrange(400, 1_000) + 1 / (day + 1)))
        self._subscribe(edited)
        self.counts["edits"] += len(edited)

    def _new_listings(self) -> list[Event]:
        rng, first = self._rng, len(self._listings)
        for number in range(first, first + self._per_day):
            facts = {"topic": rng.randrange(self._topics), "price": rng.randrange(900), "sold": False}
            self._listings.append({"id": f"listing-{number}", "version": 0, **facts})
        return self._listings[first:]

    def _changed_listings(self) -> list[Event]:
        """Save recent listings again, and some on the last day before their expiry or the first after it."""
        rng, per_day, events = self._rng, self._per_day, []
        ages = rng.choices(range(RECENT_DAYS), k=per_day // 3)
        for age in ages + [self._ttl_days - 1, self._ttl_days] * max(2, per_day // 100):
            if (at := len(self._listings) - 1 - age * per_day - rng.randrange(per_day)) >= 0:
                old = self._listings[at]
                changes = [{}, {"price": rng.randrange(900)}, {"sold": not old["sold"]}]
                self._listings[at] = (
                    old | rng.choices(changes, (5, 4, 1))[0] | {"version": old["version"] + 1}
                )
                events.append(self._listings[at])
        return events

    def _publish(self, events: list[Event], day: int, hour: int) -> list[Notice]:
        at_us = FIRST_DAY_US + day * DAY_US + hour * HOUR_US
        for first in range(0, len(events), BATCH_EVENTS):
            self._client.publish(events[first : first + BATCH_EVENTS], at=at_us, answer="none")
        self.counts["events"] += len(events)
        return [notice for event in events for notice in self._model.publish(event, day)]

    def _drain_instant(self) -> list[Notice]:
        found: list[Notice] = []
        while items := self._client.queue_receive("instant", max=PAGE_ITEMS, lease_s=WAIT_S_MAX):
            if bounced := [item for item in items if item.owner in self._bouncing]:
                self._client.queue_nack("instant", bounced, error="no such address")
            if sent := [item for item in items if item.owner not in self._bouncing]:
                self._client.queue_ack("instant", sent)
            found += map(notice_of, sent)
        self.counts["instant notifications"] += len(found)
        return found

    def _send_mails(self, day: int) -> list[Notice]:
        found: list[Notice] = []
        mailed: set[str] = set()
        until_s = time.monotonic() + WAIT_S_MAX
        while self._client.queue_get("daily")["backlog"]:
            if time.monotonic() > until_s:
                raise Violation(f"day {day}: the mail was not done after {WAIT_S_MAX} s")
            if items := self._client.queue_receive(
                "daily", max=PAGE_ITEMS, wait_s=DIGEST_S, lease_s=WAIT_S_MAX
            ):
                owners = {item.owner for item in items}
                if twice := mailed & owners:
                    raise Violation(f"day {day}: {sorted(twice)[:3]} got a second mail")
                mailed |= owners
                found += map(notice_of, items)
                self._client.queue_ack("daily", items)
        self.counts["mails"] += len(mailed)
        return found

    def _purge_dead_letters(self, day: int) -> None:
        found: list[Notice] = []
        after = 0
        while items := self._client.queue_dead_letters("instant", after=after, max=1_000):
            found += map(notice_of, items)
            after = items[-1].sequence
        compare(f"day {day}, dead letters", found, self._dead)
        self.counts["dead letters"] += self._client.queue_purge("instant")
        self._dead = []


def sizes_mib(pid: int, folder: Path) -> dict[str, float]:
    """Return private memory and disk space."""
    sizes, coordinator = dict.fromkeys(SLACK_MIB, 0), psutil.Process(pid)
    for process in (coordinator, *coordinator.children()):
        with suppress(psutil.Error):
            memory = process.memory_info()
            sizes["all processes"] += memory.rss - memory.shared
            sizes["coordinator"] += memory.rss - memory.shared if process is coordinator else 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):
            size = path.stat().st_blocks * 512
            sizes["disk"] += size
            sizes["outbox"] += size if path.name.startswith("outbox") else 0
    return {name: size / 2**20 for name, size in sizes.items()}


def growth(days: list[dict[str, float]]) -> list[str]:
    """Compare the first third of these days with the last. Medians ignore a build or a snapshot."""
    third, found = max(1, len(days) // 3), []
    for name in days[0]:
        early, late = (median(day[name] for day in part) for part in (days[:third], days[-third:]))
        if late > GROWTH_MAX * early + SLACK_MIB[name]:
            found.append(f"{name} grew from {early:.0f} to {late:.0f} MiB")
    return found


def run(volume: Volume, users: int, days: int, seed: int = 1, restarts: int = 3) -> Counter[str]:
    """Return what has happened; raise `Violation` at the first fault."""
    ttl_days, sizes, started_s = days // 3, [], time.monotonic()
    # None falls among the days that must be level, where it would hide a leak.
    restart_on = dict([(days, "kill"), (ttl_days + 1, "stop"), (ttl_days // 2, "kill")][:restarts])
    restart_on[ttl_days], folder = "backup", volume.folder / "data"
    with (
        Cluster(folder, injected_clock=True, start_timeout_s=WAIT_S_MAX) as cluster,
        cluster.client(timeout_s=WAIT_S_MAX) as client,
    ):
        site = Site(cluster, client, volume, users, ttl_days, seed)
        site.open()
        for day in range(1, days + 1):
            site.live(day, restart_on.get(day))
            sizes.append(sizes_mib(client.status()["pid"], folder))
            shown = ", ".join(f"{name} {size:.0f}" for name, size in sizes[-1].items())
            spent_s = time.monotonic() - started_s
            print(f"day {day}, {spent_s:.0f} s: {site.remembered():,} pairs; MiB: {shown}", flush=True)
        site.close(days)
    if grown := growth(sizes[days // 2 : -1]):
        raise Violation("; ".join(grown))
    return site.counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in (("users", 100_000), ("days", 90), ("seed", 1), ("restarts", 3)):
        parser.add_argument(f"--{name}", type=int, default=default, help="default: %(default)s")
    options = parser.parse_args()
    if options.users < 1 or options.days < 6:
        parser.error("it needs at least 1 user and 6 days")
    enter_mount_namespace()
    gc.disable()  # the model has no cycles, and scanning it would take much of the time
    with (
        tempfile.TemporaryDirectory(prefix="psc-site-") as folder,
        new_volume(Path(folder, "volume")) as volume,
    ):
        if not volume.is_mounted:
            print("No file system can be mounted here, so the volume has no limit.", flush=True)
        try:
            counts = run(volume, options.users, options.days, options.seed, options.restarts)
        except Violation as violation:
            raise SystemExit(f"wrong: {violation}") from None
    if volume.is_mounted:
        counts["MiB of volume"] = volume.size_bytes >> 20
    print("right: " + ", ".join(f"{count:,} {name}" for name, count in counts.items()))


if __name__ == "__main__":
    main()
