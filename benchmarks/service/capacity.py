"""How much a site can take, and for how long. It is run like `phases`, and uses only the public API."""

import time
from collections.abc import Iterator
from itertools import count, islice
from random import Random

import orjson

from benchmarks.service.meter import MIB, Figures
from benchmarks.service.phases import BATCH_EVENTS, CHECKED_EVENTS, WARM_UP_EVENTS, Run, main
from benchmarks.service.traffic import QUEUE, TrafficPlan, receive_next
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer

PUBLISHERS, SATURATING_EVENTS = 4, 200
SUSTAINED_FACTOR = 8  # so that the rate includes many checkpoints
YOUNG_MATCHES, AGEING_PARTS, AGEING_TEXTS = 5_000_000, 6, 20_000
DIGEST_S, POLL_S, BACKLOG_MAX = 1.0, 0.05, 10_000_000
_prepared: list[bytes] = []  # in a publisher's process


def prepare_batches(plan: TrafficPlan, name: str, calls: int, size: int) -> None:
    """Encode a publisher's batches before the clock starts."""
    events = plan.events(name)
    _prepared[:] = (b"\n".join(map(orjson.dumps, islice(events, size))) for _ in range(calls))


def publish_batches(plan: TrafficPlan) -> int:
    """Publish the prepared batches one after the other, and return the number of matches."""
    total = 0
    with plan.client() as client:
        for batch in _prepared:
            counts = client.publish(batch).counts
            assert counts is not None
            total += int(counts.sum())
    return total


class CapacityRun(Run):
    """The phases at full load. Each user has one rule, so each match is one notification."""

    def phases(self) -> Iterator[tuple[str, Figures]]:
        """Yield each phase as it ends; raise `WrongAnswer` at the first wrong answer."""
        with self._cluster():
            yield "load", self._load()
            self._await_index()
            self._warm_up()
            if not self._plan.pairs:
                yield from self._saturated()
                yield from self._backlogs()
                return
        first, last = (list(islice(self._events, CHECKED_EVENTS)) for _ in range(2))
        with self._cluster():
            yield "restart without pairs", self._first_answer()
            self._warm_up()
            yield from self._saturated()
            self._check(first)
            yield from self._age()
            self._check(last)
            self._client.queue_discard(QUEUE, all_owners=True)
            yield (
                "old batches",
                self._saturate("old", 1, SUSTAINED_FACTOR * self._batch_count, SATURATING_EVENTS),
            )
        outbox_bytes = sum(path.stat().st_blocks * 512 for path in self._plan.data_dir.glob("outbox*"))
        with self._cluster():
            yield "restart with pairs", self._first_answer()
            matches = sum(map(len, self._publish(first + last)))
            figures = {"matches": matches, "repeats": self._drain(0), "outbox [MiB]": outbox_bytes / MIB}
            yield "saved again", figures | {"pairs": self._client.queue_get(QUEUE)["remembered"]}
            yield from self._backlogs()  # last, or they would add to the memory and disk of the others

    def _warm_up(self) -> None:
        self._publish(list(islice(self._events, WARM_UP_EVENTS)))
        self._check(list(islice(self._events, CHECKED_EVENTS)))
        self._await_index()

    def _first_answer(self) -> Figures:
        self._client.publish({"id": "none"})
        return self._lap()

    def _saturated(self) -> Iterator[tuple[str, Figures]]:
        self._client.queue_put(QUEUE, key="id")
        # After a start, the coordinator reads the change log once for its keyed queues.
        for name in ("first batches", "batches"):
            yield name, self._saturate(name, 1, self._batch_count, SATURATING_EVENTS)
        calls = max(1, self._plan.event_count // 4 // PUBLISHERS)
        yield "singles", self._saturate("singles", PUBLISHERS, calls, 1)

    @property
    def _batch_count(self) -> int:
        return max(1, self._plan.event_count // SATURATING_EVENTS)

    def _saturate(self, name: str, publishers: int, calls: int, size: int) -> Figures:
        """Publish new keys as fast as the cluster answers, while the queue is drained."""
        clients = self._clients[:publishers]
        for number, client in enumerate(clients):
            client.submit(prepare_batches, self._plan, f"{name} {number}", calls, size).result()
        self._begin()
        jobs, received = [client.submit(publish_batches, self._plan) for client in clients], 0
        while not all(job.done() for job in jobs):
            received += self._drain(POLL_S)
        received += self._drain(0)
        _expect(received, sum(job.result() for job in jobs))
        return {"events": publishers * calls * size, "notifications": received} | self._lap()

    def _backlogs(self) -> Iterator[tuple[str, Figures]]:
        """Fill a plain queue and a digest with the same events, and then drain each."""
        # Deleting the keyed queue would free its pairs during the measurement.
        self._client.queue_put(QUEUE, key="id", owners=["nobody"])
        prepare_batches(self._plan, "backlog", self._batch_count, SATURATING_EVENTS)
        self._await_index()
        for name, digest_s in (("plain", None), ("digest", DIGEST_S)):
            self._client.queue_put(name, digest_s=digest_s, backlog_max=BACKLOG_MAX)
            self._begin()
            matches = publish_batches(self._plan)
            time.sleep(2 * DIGEST_S)
            yield f"{name} filled", self._lap()
            _expect(self._drain(0, name), matches)
            yield f"{name} drained", {"notifications": matches} | self._lap()
            self._client.queue_delete(name)

    def _age(self) -> Iterator[tuple[str, Figures]]:
        """Report new keys until the planned matches. Discarding their notifications forgets no pair."""
        pairs, rng, numbers = self._plan.pairs, Random(self._plan.seed), count()
        texts, total = list(islice(self._events, AGEING_TEXTS)), self._client.queue_get(QUEUE)["remembered"]
        goals = {f"aged {part}": pairs * part // AGEING_PARTS for part in range(1, AGEING_PARTS)}
        self._begin()
        for name, goal in {"young": min(YOUNG_MATCHES, goals["aged 1"]), **goals, "old": pairs}.items():
            while total < goal:
                batch = [one | {"id": f"aged/{next(numbers)}"} for one in rng.sample(texts, BATCH_EVENTS)]
                counts = self._client.publish(batch, answer="counts").counts
                assert counts is not None
                if not counts.any():
                    raise SystemExit("too few events match to reach --pairs: raise --sizes")
                total += int(counts.sum())
                self._client.queue_discard(QUEUE, all_owners=True)
            yield name, {"matches": total} | self._lap()

    def _drain(self, wait_s: float, queue: str = QUEUE) -> int:
        received = 0
        items = None
        while items := receive_next(self._client, queue, wait_s, items):
            received += len(items)
        return received


def _expect(received: int, matches: int) -> None:
    if received != matches:
        raise WrongAnswer(f"{matches:,} matches caused {received:,} notifications")


if __name__ == "__main__":
    main(CapacityRun, PUBLISHERS)
