"""The policies of all tenants' queues, and the keys that they use."""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_KEY
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import Policy
from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.coordinator.queues.backlog.queues import MARKED_ORDER, Queue
from pubsub_cluster.coordinator.queues.deduplication.order_health import Overlaps, Standstills
from pubsub_cluster.coordinator.queues.store.state.schema import Totals, stable_hash
from pubsub_cluster.protocol.queues import Key


class KeySource(NamedTuple):
    """A key that some queues of one tenant share: its attributes, if any, and what enters its hashes."""

    key: Key | None
    salt: np.uint64
    mask: np.uint64
    queues: list[int]
    has_split_keys: bool  # see `Definition`

    def salted(self, keys: U8) -> U8:
        """Return `Alerts.key` for the hashes of events' keys."""
        return np.where(keys == NO_KEY, keys, mixed(keys ^ self.salt) ^ self.mask)


class Order(NamedTuple):
    """A `key` and an `order_by` that some queues of one tenant share; `salt` also identifies it."""

    key: Key
    attribute: str
    salt: np.uint64
    queues: list[int]
    forms: set[int]  # the scales in which it has had times; empty until `lateness` has read that
    is_marked: bool  # see `MARKED_ORDER`
    has_split_keys: bool
    overlaps: Overlaps
    standstills: Standstills


class Sharers(NamedTuple):
    """The queues of one tenant that share their keys' records, by what they watch; see `key_records`."""

    key: Key
    salt: int
    queues: dict[tuple[str, ...], list[int]]
    tokens: dict[str, str]  # see `Definition.watch_tokens`

    @property
    def first_queue(self) -> int:
        """It stands for all in `Lateness`."""
        return next(iter(self.queues.values()))[0]


class QueuePolicies(Policies):
    """`sources` lists the keys of each tenant, and `source` has each slot's index in its tenant's list.

    `orders` has those of each tenant by their salts, and `order` has each slot's salt, or 0. `sharers` is
    by tenant and salt too. `views` groups each tenant's queues by the events that they count, and `view` has
    each slot's index there, or -1; see `key_series`.
    """

    def __init__(self, queues: Iterable[Queue], totals: Totals) -> None:
        ordered = sorted(queues, key=lambda queue: queue.number)
        super().__init__(
            {one.number: Policy.of(one.defined.settings, one.defined.is_catching_up) for one in ordered}
        )
        self.sources: dict[str, list[KeySource]] = {}
        self.source = np.zeros(len(ordered) + 1, np.int64)
        self.definitions = {queue.number: queue.defined for queue in ordered}
        self.listening_tenants = {one.tenant for one in ordered if one.defined.settings.silence_s}
        self.orders: dict[str, dict[int, Order]] = {}
        self.sharers: dict[str, dict[int, Sharers]] = {}
        self.tenants_with_new = {one.tenant for one in ordered if one.defined.settings.notify_new}
        self.order = np.zeros(len(ordered) + 1, np.uint64)
        split = {(one.tenant, one.defined.settings.key) for one in ordered if one.defined.has_split_keys}
        self.views: dict[str, list[list[int]]] = {}
        self.view, views = np.full(len(ordered) + 1, -1), dict[object, int]()
        keeping = (one for one in ordered if self.of(one.number).keeps_events)
        self.tenants_keeping_events = {one.tenant for one in keeping}
        indexes: dict[tuple[str, Key | None, int], int] = {}
        for slot, queue in enumerate(ordered):
            own = self.sources.setdefault(queue.tenant, [])
            name = queue.tenant, queue.defined.settings.key, queue.defined.salt
            self.source[slot] = at = indexes.setdefault(name, len(own))
            if at == len(own):
                mask = totals.mask_of(queue.tenant)
                named = np.uint64(stable_hash(*name))
                own.append(KeySource(name[1], named, np.uint64(mask), [], name[:2] in split))
            own[at].queues.append(queue.number)
            settings = queue.defined.settings
            if settings.key is not None and (settings.notify_new or settings.watch):
                salt = stable_hash(totals.secret, queue.tenant, settings.key, settings.order_by)
                sharers = self.sharers.setdefault(queue.tenant, {}).setdefault(
                    salt, Sharers(settings.key, salt, {}, {})
                )
                sharers.queues.setdefault(settings.watched, []).append(queue.number)
                sharers.tokens.update(queue.defined.watch_tokens)
            if settings.key is not None and settings.order_by is not None:
                self.order[slot] = salt = stable_hash(totals.secret, queue.tenant, queue.defined.order_token)
                is_marked = queue.defined.order_token.startswith(MARKED_ORDER)
                order = Order(
                    settings.key,
                    settings.order_by,
                    np.uint64(salt),
                    [],
                    set(),
                    is_marked,
                    name[:2] in split,
                    Overlaps(),
                    Standstills(),
                )
                self.orders.setdefault(queue.tenant, {}).setdefault(salt, order).queues.append(queue.number)
            listed = self.views.setdefault(queue.tenant, [])
            kind = name, self.order.item(slot), self.of(queue.number).listens
            self.view[slot] = at = views.setdefault(kind, len(listed))
            listed += [[]] * (at == len(listed))
            listed[at].append(queue.number)
