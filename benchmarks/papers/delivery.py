"""Measure the savings from multicast groups on STOCK: 100,000 subscriptions, 1,000 listeners.

    python -m benchmarks.papers.delivery [--offline] [--keep]

The tuner forms groups from the catalogue and 2,048 sampled events. Delivery is evaluated on other events,
whose receivers are found by brute force. *Messages* are unicast plus multicast messages, relative to pure
unicast. *Wasted* is the fraction of receipts by uninterested members. An offline sweep over event mixtures,
group counts, thresholds and narrow interests runs first, then a real cluster.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from benchmarks.papers.delivery_cluster import deliver
from pubsub_cluster.base.arrays import I4, I8, expand_slices
from pubsub_cluster.coordinator.listeners.multicast.distribution import Members, decide
from pubsub_cluster.coordinator.listeners.multicast.membership import EVERYBODY, UNICAST
from pubsub_cluster.coordinator.listeners.notifications import NotificationBatch
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
    note,
    option,
)
from pubsub_cluster.papers.common.workloads.rules import Rules
from pubsub_cluster.papers.riabov.stock import Stock
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.bulk import RowColumns
from pubsub_cluster.tuner.multicast.builder import BuiltGroups, build_groups
from pubsub_cluster.tuner.multicast.groups import GroupOptions
from pubsub_cluster.tuner.statistics.selectivity import SAMPLE_EVENTS_MAX

SUBSCRIPTIONS, RECEIVERS = 100_000, 1_000
EVENTS, CLUSTER_EVENTS = 5_000, 500
MODES, NARROWING = (9, 4, 1), 8.0
GROUPS_DEFAULT = GroupOptions().group_count
GROUPS = (20, GROUPS_DEFAULT, 200)
THRESHOLD = 0.5
THRESHOLDS = (0.0, 0.15, THRESHOLD)
TARGETS = {"messages, of unicast's": "<= 35", "receipts wasted, of all": "<= 30"}


class Interest(NamedTuple):
    """The receivers interested in each event: bool[events, receivers]."""

    is_interested: npt.NDArray[np.bool_]

    @property
    def counts(self) -> I8:
        """How many are interested in each event: int64[events]."""
        found: I8 = self.is_interested.sum(axis=1, dtype=np.int64)
        return found

    def notifications(self) -> NotificationBatch:
        """Return the (event, receiver) pairs as notifications, without match details."""
        event, number = np.nonzero(self.is_interested)
        return NotificationBatch(
            event,
            number.astype(np.int32),
            np.zeros(len(event), np.uint64),
            np.zeros(len(event) + 1, np.int64),
            np.zeros(0, np.uint64),
            np.zeros(0, np.int32),
        )


def receiver_columns(stock: Stock) -> Iterator[tuple[int, RowColumns]]:
    """Yield the subscriptions of each receiver that has any, as catalogue columns."""
    rules, receiver_of = stock.rules(), stock.receiver_of()
    everything = rules.columns()
    for receiver in np.unique(receiver_of).tolist():
        yield receiver, _columns_of(rules, everything, np.flatnonzero(receiver_of == receiver), receiver)


def _columns_of(
    rules: Rules, everything: RowColumns, rows: npt.NDArray[np.int64], receiver: int
) -> RowColumns:
    size = np.diff(rules.start)[rows]
    used, number = np.unique(rules.literal[expand_slices(rules.start[rows], size)], return_inverse=True)
    ids = [str(row + 1).encode() for row in rows.tolist()]
    return RowColumns(
        [everything.predicates[predicate] for predicate in used.tolist()],
        np.ones(len(rows), np.int32),
        size.astype(np.int32),
        (2 * number).astype(np.int32),
        (rows + 1).astype(np.uint64),
        np.array([len(one) for one in ids], np.int32),
        np.frombuffer(b"".join(ids), np.uint8),
        receiver_name(receiver),
    )


def receiver_name(receiver: int) -> str:
    """Return a receiver's owner name."""
    return f"receiver-{receiver}"


def interested(stock: Stock, first: int, count: int) -> Interest:
    """Find by brute force the receivers of events [first, first + count)."""
    rectangles = stock.rectangles()
    order = np.argsort(rectangles.receiver, kind="stable")
    receiver = rectangles.receiver[order]
    start = np.flatnonzero(np.append(True, receiver[1:] != receiver[:-1]))
    lo, hi = (np.ascontiguousarray(ends[order].T) for ends in (rectangles.lo, rectangles.hi))
    found = np.zeros((count, stock.receivers), np.bool_)
    for event, point in enumerate(stock.numbers(stock.events(count, first))):
        holds = np.logical_and.reduce([(lo[axis] < x) & (x <= hi[axis]) for axis, x in enumerate(point)])
        found[event, receiver[start]] = np.logical_or.reduceat(holds, start)
    return Interest(found)


class Groups(NamedTuple):
    """The tuner's multicast groups, by receiver number."""

    built: BuiltGroups
    members: Members
    seconds: float


def groups_of(stock: Stock, options: GroupOptions) -> Groups:
    """Form groups as the tuner does, of all receivers, by the first events."""
    writer = CatalogueWriter.in_memory(stock.subscriptions)
    receivers = []
    for receiver, columns in receiver_columns(stock):
        writer.append_columns(columns)
        receivers.append(receiver)
    owners = np.arange(len(receivers), dtype=np.int32)
    watch = Stopwatch()
    sample = stock.events(SAMPLE_EVENTS_MAX).raw()
    built = build_groups(CatalogueReader.of(writer), writer.counts(), 0, owners, sample, options)
    assert built is not None
    seconds = watch.cpu_s()
    number: I4 = np.array(receivers, np.int32)
    members = {1 + group: number[mine] for group, mine in enumerate(built.members())}
    return Groups(built, Members({0: number, **members}), seconds)


class Account(NamedTuple):
    """Message counts per group.

    Attributes
    ----------
    records : int64[n]
        Sent to each group.
    receipts : int64[n]
        By its members.
    wasted : int64[n]
        Receipts by uninterested members.
    unicasts : int
        Notifications sent by unicast.
    """

    records: I8
    receipts: I8
    wasted: I8
    unicasts: int


def account(batch: NotificationBatch, members: Members, route: I4) -> Account:
    """Return the delivery totals when each event takes its route in `route`."""
    chosen = batch.of_entries(route)
    goes_with = members.holds(chosen, batch.number)
    count = members.group_count
    records = np.bincount(route[route >= EVERYBODY], minlength=count).astype(np.int64)
    receipts = records * members.size[:count]
    useful = np.bincount(chosen[goes_with], minlength=count)
    return Account(records, receipts, receipts - useful, int(len(chosen) - goes_with.sum()))


class Outcome(NamedTuple):
    """Message and waste ratios of one configuration."""

    messages: float
    wasted: float

    @classmethod
    def of(cls, batch: NotificationBatch, found: Account) -> Outcome:
        """Compute the message and waste ratios."""
        records, receipts, wasted = (int(one.sum()) for one in found[:3])
        return cls((found.unicasts + records) / len(batch.event), wasted / (found.unicasts + receipts))

    def add_to(self, results: Results, setting: str) -> None:
        """Add both ratios as percentages."""
        for name, share in zip(TARGETS, self, strict=True):
            results.add(f"{setting}: {name}", "%", 100 * share)


def outcome(groups: Groups, stock: Stock, batch: NotificationBatch, events: int, threshold: float) -> Outcome:
    """Route the events that follow the sampled ones."""
    formed = groups.built.formed.groups
    cell = formed.grid.locate(stock.events(events, SAMPLE_EVENTS_MAX).raw())[batch.events]
    group = np.where((cell >= 0) & (formed.of_cell[cell] >= 0), 1 + formed.of_cell[cell], UNICAST)
    route = decide(batch, groups.members, group.astype(np.int32), threshold)
    return Outcome.of(batch, account(batch, groups.members, route))


def offline(results: Results, stock: Stock) -> None:
    """Form groups and route events without a cluster."""
    interest = interested(stock, SAMPLE_EVENTS_MAX, EVENTS)
    batch = interest.notifications()
    name = f"{stock.modes} mode{'s' * (stock.modes > 1)}" + (
        f", 1/{stock.narrowing:g} as wide" if stock.narrowing > 1 else ""
    )
    share = 100 * float(interest.counts.mean()) / stock.receivers
    results.add(f"{name}: interested in an event, of receivers", "%", share)
    for count in GROUPS:
        groups = groups_of(stock, GroupOptions(group_count=count))
        formed = groups.built.formed.groups
        shape = " x ".join(f"{one.attribute} {one.cell_count}" for one in formed.grid.dimensions)
        note(f"{name}: {len(formed.size)} groups over {shape}")
        results.add(f"{name}, {count} groups: formed, CPU", "s", groups.seconds)
        for threshold in THRESHOLDS if count == GROUPS_DEFAULT else (THRESHOLD,):
            found = outcome(groups, stock, batch, EVENTS, threshold)
            found.add_to(results, f"{name}, {count} groups, from {threshold:.0%} on")


@benchmark(
    "delivery",
    option("--offline", action="store_true", help="skip the cluster"),
    subscriptions=SUBSCRIPTIONS,
    receivers=RECEIVERS,
)
def main(options: Options) -> Iterator[Results]:
    """Run the offline sweep, then the cluster."""
    stock = Stock(subscriptions=options.subscriptions, receivers=options.receivers)
    default = f"{stock.modes} modes, {GROUPS_DEFAULT} groups, from {THRESHOLD:.0%} on"
    targets = {f"{default}: {name}": target for name, target in TARGETS.items()}
    results = Results("STOCK", stock.subscriptions, stock.seed, targets)
    for modes in MODES:
        offline(results, replace(stock, modes=modes))
    offline(results, replace(stock, narrowing=NARROWING, fraction_bits=8))
    if not options.offline:
        expected = interested(stock, SAMPLE_EVENTS_MAX, CLUSTER_EVENTS).is_interested
        live = deliver(
            stock, [receiver_name(number) for number in range(stock.receivers)], expected, THRESHOLD
        )
        setting = f"in a cluster, {live.groups} groups, from {THRESHOLD:.0%} on"
        Outcome(live.messages_share, live.wasted_share).add_to(results, setting)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
