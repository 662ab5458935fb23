"""Queues, and the registry that finds them.

A *named queue* has a `Definition` and leases notifications to any number of consumers (`leases`). A *durable
receiver* is the special case for one owner and one connection: it is pushed its notifications (`sender`),
and acknowledges them cumulatively.
"""

import secrets
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field

import msgspec

from pubsub_cluster.base.errors import UnknownQueueError
from pubsub_cluster.base.tenants import prefix_of, tenant_of
from pubsub_cluster.coordinator.queues.backlog.shares import DEAD, SETTLED, Share, ShareLog
from pubsub_cluster.protocol.queues import CATCHING_UP, KEY_TTL_S_DEFAULT, QueueSettings

NO_ACCOUNT = ""
"""Recorded as the account of the cluster's owner."""
NO_SECRET = "restored without its secret and header values; first rotate the secret and set the headers"
NO_URL = "restored without its secret and the path of its URL; put it again with the whole URL"
"""Why a webhook from a backup without credentials is suspended."""
ALL_WAITING = -1
"""As `moved_through`, until the start has read the queue's records and so knows its last sequence."""
MARKED_ORDER = "m"
"""Begins an `order_token` unless 0.4.0 made it, which did not store in which forms the times have come."""


class LastCommand(msgspec.Struct, frozen=True):
    """The latest ``put`` or ``rotate`` of a queue, so that it gets its first reply if resent after a restart.

    Attributes
    ----------
    digest : str
        Of the sender and the request, including its id.
    at : float
        Seconds since the epoch.
    """

    digest: str
    at: float
    created_queue: bool
    created_secret: bool


class Definition(msgspec.Struct, frozen=True):
    """What is stored of a named queue besides its progress.

    Attributes
    ----------
    token : str
        Random; keeps the receipts of an earlier queue from settling this one's notifications.
    secret, previous_secret : str or None
        Of the webhook. The previous one is valid until `previous_until`, in seconds since the epoch.
    suspended : str or None
        Why the webhook gets no requests.
    sole_owner : str or None
        The only owner that it has ever taken, whose accounts may therefore use it.
    url_account, secret_account : str or None
        Who chose the webhook's URL, and who was shown its secret. None if an earlier release stored them.
    headers_account : str or None
        Who gave the webhook's header values. If None, it was `url_account`.
    key_changes : int
        How often `QueueSettings.subject` has changed. What was remembered before must not count again.
    is_bound : bool
        An account that is bound to `sole_owner` has made or changed it. Unset if 0.2.0 or earlier stored it.
    moved_through : int
        The last sequence from before the outbox was moved to another change log, whose handles differ.
        Notifications up to it are not retested; `full_queues` uses that too.
    has_foreign_pairs : bool
        It may remember alerts from another change log.
    order_token : str
        Names the newest values of `order_by`. Queues with the same `QueueSettings.order` share them.
    has_indexed_alarms : bool
        It has had `notify_cleared` since this release made it, so `alarm_index` has all its open alarms.
    is_catching_up : bool
        A start has suspended it, with its timers. This is apart from `suspended`, because
        a ``put`` must not end it, and its end must not resume a revoked account's webhook.
    is_on_full_chosen : bool
        ``drop_oldest`` was asked for. Up to 0.8.0 it was also the default of a webhook (`full_queues`).
    is_key_ttl_chosen : bool
        Any `key_ttl_s` was asked for. Up to 0.8.0 the default was stored as if it had been.
    has_split_keys : bool
        It may have state from 0.8.0 or earlier, which hashed 7 and "7" apart; see `Spelling`.
    shared_salt : (int, int) or None
        The `key_changes` at which it took over the `salt` of a queue with the same key, and that salt.
    watch_tokens : tuple of (str, str)
        For each watched attribute, what names its stored values. They count only while some queue watches it.
    """

    number: int
    tenant: str
    token: str
    settings: QueueSettings
    secret: str | None = None
    previous_secret: str | None = None
    previous_until: float = 0.0
    suspended: str | None = None
    sole_owner: str | None = None
    url_account: str | None = None
    secret_account: str | None = None
    last_command: LastCommand | None = None
    key_changes: int = 0
    is_bound: bool | msgspec.UnsetType = msgspec.UNSET
    moved_through: int = 0
    has_foreign_pairs: bool = False
    order_token: str = ""
    has_indexed_alarms: bool = False
    is_catching_up: bool = False
    is_on_full_chosen: bool = False
    headers_account: str | None = None
    is_key_ttl_chosen: bool = False
    has_split_keys: bool = True
    shared_salt: tuple[int, int] | None = None
    watch_tokens: tuple[tuple[str, str], ...] = ()

    @property
    def salt(self) -> int:
        """What enters its keys' hashes. Alerts can move only between queues with the same."""
        if self.shared_salt is None:
            return self.key_changes
        key_changes, salt = self.shared_salt
        return salt if key_changes == self.key_changes else self.number << 32 | self.key_changes

    def migrated(self) -> Definition:
        """Return what a stored definition means today."""
        if self.is_key_ttl_chosen or self.settings.key_ttl_s != KEY_TTL_S_DEFAULT:
            return self
        return msgspec.structs.replace(self, settings=msgspec.structs.replace(self.settings, key_ttl_s=None))

    @property
    def suspension(self) -> str | None:
        """Why the queue hands out nothing."""
        return CATCHING_UP if self.is_catching_up else self.suspended

    @property
    def headers_holder(self) -> str:
        """The account that knows the webhook's header values."""
        return (self.url_account or NO_ACCOUNT) if self.headers_account is None else self.headers_account

    def following(self, before: Definition | None, neighbours: Iterable[Queue]) -> Definition:
        """Set the fields that depend on its earlier definition, and on its tenant's queues."""
        settings, token = self.settings, ""
        others = list(filter(None, [before, *[one.definition for one in neighbours]])) if settings.key else []
        if settings.order_by is not None:
            alike = (one for one in others if one.settings.order == settings.order)
            token = next((one.order_token for one in alike), None) or MARKED_ORDER + secrets.token_hex(8)
        is_indexed = settings.notify_cleared and (before is None or before.has_indexed_alarms)
        shared_salt = self.shared_salt
        if before is None or (before.key_changes == 0 and before.settings.key != settings.key):
            # It has never had this key, so none of its old alerts can count again.
            salts = (one.salt for one in others if one.settings.key == settings.key)
            shared_salt = next(((self.key_changes, salt) for salt in salts), shared_salt)
        source = settings.key, settings.order_by
        watched = dict(
            pair
            for one in others
            if (one.settings.key, one.settings.order_by) == source
            for pair in one.watch_tokens
        )
        return msgspec.structs.replace(
            self,
            watch_tokens=tuple((one, watched.get(one) or secrets.token_hex(8)) for one in settings.watched),
            shared_salt=shared_salt,
            order_token=token,
            has_indexed_alarms=is_indexed,
            is_key_ttl_chosen=True,
            # Queues with the same key share their hashes.
            has_split_keys=any(one.has_split_keys and one.settings.key == settings.key for one in others),
        )

    def safe_to_clear(self) -> Definition:
        """Forget foreign alerts if the queue goes by their handles alone, which may now be others'."""
        settings = self.settings
        trusts_handles = settings.notify_cleared or settings.notify_once or settings.holds
        if not (self.has_foreign_pairs and trusts_handles):
            return self
        return msgspec.structs.replace(self, key_changes=self.key_changes + 1, has_foreign_pairs=False)

    def __repr__(self) -> str:
        return f"Definition({self.number})"  # it has secrets


@dataclass(slots=True)
class Backlog:
    """What a tenant's personal queues hold together, or what its other queues do.

    Attributes
    ----------
    count, size_bytes : int
        The sums of `Queue.held_count` and `Queue.size_bytes`.
    refusing_bytes, refusing_shares : int
        Sums over the refusing queues. An event counts once for each queue that has it.
    pinned_bytes : int
        Of the records in which a refusing queue has a share; each counts once.
    holders : dict of Queue to None
        Includes every queue that has a share.
    """

    count: int = 0
    size_bytes: int = 0
    refusing_bytes: int = 0
    refusing_shares: int = 0
    pinned_bytes: int = 0
    holders: dict[Queue, None] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class Queue:
    """A named queue or a durable receiver.

    Attributes
    ----------
    number : int
        Never reused.
    owner : str
        Of a receiver, qualified; empty for a named queue.
    version : int
        Differs for each definition of any queue since the start.
    acked : int
        The last sequence that a receiver has acknowledged.
    head, kept, next : int
        No sequence below `head` is held; the last committed one; the next to assign.
    kept_at_start : int
        The last sequence that an earlier run has committed.
    waiting_count, size_bytes : int
        Committed notifications that are not settled, including `dead_count` dead letters.
    is_open : bool
        Whether the queue is stored and takes notifications.
    identity : bytes or None
        A receiver's connection. `window` limits its unacknowledged notifications, `pushed` is the next
        sequence to send, `is_blocked` signals backpressure, and `takes_bulk` selects the format.
    is_bound : bool
        Whether an account that is bound to the owner has used this receiver.
    """

    number: int
    owner: str
    name: str
    definition: Definition | None = None
    version: int = 0
    acked: int = 0
    head: int = 1
    kept: int = 0
    kept_at_start: int = 0
    next: int = 1
    dropped: int = 0
    waiting_count: int = 0
    dead_count: int = 0
    size_bytes: int = 0
    shares: ShareLog = field(default_factory=ShareLog)
    is_open: bool = False
    identity: bytes | None = None
    window: int = 0
    pushed: int = 1
    is_blocked: bool = False
    takes_bulk: bool = False
    is_bound: bool = False
    tenant_backlog: Backlog = field(default_factory=Backlog)
    refusing_backlog: Backlog = field(default_factory=Backlog)  # its `tenant_backlog` while it refuses

    @property
    def tenant(self) -> str:
        """Its tenant."""
        return tenant_of(self.owner) if self.definition is None else self.definition.tenant

    @property
    def defined(self) -> Definition:
        """The definition of a named queue."""
        assert self.definition is not None
        return self.definition

    @property
    def refuses(self) -> bool:
        """Whether it refuses publications when it is full, instead of dropping notifications."""
        return not self.is_bound if self.definition is None else self.definition.settings.on_full == "refuse"

    @property
    def title(self) -> str:
        """How an error names it. A receiver's owner is left out, because publishers may not know owners."""
        return f"the {'durable receiver' if self.definition is None else 'queue'} `{self.name}`"

    @property
    def filters(self) -> bool:
        """Whether it deduplicates its matches."""
        return self.definition is not None and self.definition.settings.filters

    @property
    def is_keyed_digest(self) -> bool:
        """Whether a key's later event replaces its waiting notification."""
        return self.filters and self.defined.settings.is_digest and self.defined.settings.key is not None

    @property
    def sole_owner(self) -> str | None:
        """The only owner that it has ever taken, qualified."""
        if self.definition is None:
            return self.owner
        return self.definition.sole_owner and prefix_of(self.tenant) + self.definition.sole_owner

    @property
    def is_personal(self) -> bool:
        """Whether it is one owner's own, and so loses notifications rather than get a publication refused."""
        if self.definition is None:
            return self.is_bound
        return self.definition.is_bound is True and not self.refuses

    def state(self, sequence: int) -> int:
        """Return a notification's entry in `Share.states`."""
        share = self.shares.find(sequence) if sequence >= self.head else None
        return SETTLED if share is None else share.state(sequence)

    def deliverable(self, sequence: int) -> Share | None:
        """Return a notification's share, unless it is settled or dead."""
        share = self.shares.find(sequence) if sequence >= self.head else None
        return share if share is not None and share.state(sequence) < DEAD else None

    def first_waiting(self, start: int) -> tuple[Share, int] | None:
        """Return the share and sequence of the first committed notification from `start` on that waits."""
        for share in self.shares.waiting_since(start := max(start, self.head)):
            if share.first > self.kept:
                break
            if (sequence := share.first_waiting(start)) is not None:
                return share, sequence
        return None

    @property
    def held_count(self) -> int:
        """Unsettled notifications, including those that are being written."""
        return self.waiting_count + self.next - 1 - self.kept


class Queues:
    """All queues: by number, by name, by the owners they take, and by connection.

    Attributes
    ----------
    revision : int
        Changes whenever `taking` may give another answer.
    filter_revision : int
        Changes whenever one of the `filtering` queues does.
    named_count : int
    deleted : dict of int to Queue
        By number, those whose shares are still being closed.
    """

    def __init__(self) -> None:
        self._by_number: dict[int, Queue] = {}
        self.deleted: dict[int, Queue] = {}
        self._by_name: dict[tuple[str, str, str], Queue] = {}
        self._by_tenant: dict[str, dict[Queue, None]] = {}
        self._named_counts: Counter[str] = Counter()
        self._owner_counts: Counter[tuple[str | None, bool]] = Counter()  # see `count_of_owner`
        self._backlogs: defaultdict[tuple[str, bool], Backlog] = defaultdict(Backlog)
        self._by_owner: dict[str, dict[Queue, None]] = {}
        self._by_prefix: dict[tuple[str, str], dict[Queue, None]] = {}  # by tenant and qualified prefix
        self._prefix_lengths: set[int] = set()
        self._of_all: dict[str, dict[Queue, None]] = {}
        self._by_identity: dict[bytes, dict[Queue, None]] = {}
        self._filtering: dict[str, dict[Queue, None]] = {}
        self._keyed: dict[str, dict[str | None, dict[Queue, None]]] = {}  # by tenant and `order_by`
        self.revision = self.filter_revision = self.named_count = 0

    def __len__(self) -> int:
        return len(self._by_number)

    def __iter__(self) -> Iterator[Queue]:
        """Yield the queues in creation order."""
        return iter(self._by_number.values())

    def __contains__(self, queue: Queue) -> bool:
        """Return whether a queue still exists."""
        return queue.number in self._by_number

    def __getitem__(self, number: int) -> Queue:
        """Return a queue that exists, or still has a share."""
        return self._by_number.get(number) or self.deleted[number]

    def get(self, number: int) -> Queue | None:
        """Return the queue of a number."""
        return self._by_number.get(number)

    def find(self, owner: str, name: str) -> Queue | None:
        """Return a receiver, open or not yet."""
        return self._by_name.get((tenant_of(owner), owner, name))

    def named(self, tenant: str, name: str) -> Queue | None:
        """Return a named queue, open or not yet."""
        return self._by_name.get((tenant, "", name))

    def error_if_deleted(self, queue: Queue) -> UnknownQueueError | None:
        """Return the error for a request whose queue has gone meanwhile."""
        return None if queue in self else unknown_queue(queue.name)

    def naming(self, owner: str) -> list[Queue]:
        """Return a qualified owner's receivers, and the queues that list that owner."""
        return list(self._by_owner.get(owner, ()))

    def has_receivers(self, owner: str) -> bool:
        """Return whether an owner has durable receivers."""
        return any(one.definition is None for one in self._by_owner.get(owner, ()))

    def of_tenant(self, tenant: str) -> Collection[Queue]:
        """Return a tenant's queues in creation order."""
        return self._by_tenant.get(tenant, ())

    def backlog_of(self, tenant: str, is_personal: bool = False) -> Backlog:
        """Return the running totals of a tenant's personal queues, or of its other ones."""
        return self._backlogs[tenant, is_personal]

    def count_of_owner(self, owner: str, is_named: bool) -> int:
        """Return how many named queues, or receivers, have a qualified owner as their sole owner."""
        return self._owner_counts[owner, is_named]

    def named_count_of(self, tenant: str) -> int:
        """Return how many of a tenant's queues are named ones."""
        return self._named_counts[tenant]

    def by_tenant(self) -> Collection[Collection[Queue]]:
        """Return the queues of each tenant that has any."""
        return self._by_tenant.values()

    def taking_all(self, tenant: str) -> Collection[Queue]:
        """Return the queues that take every owner of a tenant."""
        return self._of_all.get(tenant, ())

    def filtering(self) -> Iterator[Queue]:
        """Yield the queues of all tenants that deduplicate."""
        return (queue for own in self._filtering.values() for queue in own)

    def filtering_count(self, tenant: str) -> int:
        """Return how many of a tenant's queues deduplicate."""
        return len(self._filtering.get(tenant, ()))

    def orders_of(self, tenant: str) -> list[str | None]:
        """Return the distinct ``order_by`` of a tenant's queues that have a key."""
        return list(self._keyed.get(tenant, ()))

    def taking(self, owner: str) -> tuple[Queue, ...]:
        """Return the queues that select a qualified owner by its name or a prefix."""
        found = tuple(self._by_owner.get(owner, ()))
        if self._prefix_lengths:
            tenant = tenant_of(owner)
            for length in self._prefix_lengths:
                if length <= len(owner):
                    found += tuple(self._by_prefix.get((tenant, owner[:length]), ()))
        return found

    def connected(self) -> list[Queue]:
        """Return the receivers that have a connection."""
        return [receiver for attached in self._by_identity.values() for receiver in attached]

    def enter(self, queue: Queue) -> None:
        """Add a queue of a new number and a new name."""
        self._by_number[queue.number] = queue
        queue.tenant_backlog = self.backlog_of(queue.tenant, queue.is_personal)
        queue.refusing_backlog = self.backlog_of(queue.tenant)
        self._by_name[queue.tenant, queue.owner, queue.name] = queue
        _add(self._by_tenant, queue.tenant, queue)
        self._count_named(queue, 1)
        self._select(queue, on=True)

    def remove(self, queue: Queue) -> None:
        """Take a queue out."""
        self.disconnect(queue, queue.identity)
        del self._by_number[queue.number], self._by_name[queue.tenant, queue.owner, queue.name]
        _discard(self._by_tenant, queue.tenant, queue)
        self._count_named(queue, -1)
        self._select(queue, on=False)

    def redefine(self, queue: Queue, definition: Definition) -> None:
        """Replace a named queue's definition."""
        self._select(queue, on=False)
        queue.definition = definition
        self._select(queue, on=True)

    def _count_named(self, queue: Queue, change: int) -> None:
        if queue.definition is not None:
            self.named_count += change
            self._named_counts[queue.tenant] += change

    def _select(self, queue: Queue, on: bool) -> None:
        queue.version = self.revision = self.revision + 1
        change, kind = _add if on else _discard, (queue.sole_owner, queue.definition is not None)
        self._owner_counts[kind] += 1 if on else -1
        if not self._owner_counts[kind]:
            del self._owner_counts[kind]
        if queue.definition is None:
            change(self._by_owner, queue.owner, queue)
            return
        settings, prefix = queue.definition.settings, prefix_of(queue.tenant)
        if settings.filters:
            change(self._filtering, queue.tenant, queue)
            self.filter_revision += 1
        if settings.key is not None:
            change(self._keyed.setdefault(queue.tenant, {}), settings.order_by, queue)
            if not self._keyed[queue.tenant]:
                del self._keyed[queue.tenant]
        if settings.owners is not None:
            for owner in set(settings.owners):
                change(self._by_owner, prefix + owner, queue)
        elif settings.owner_prefix:
            change(self._by_prefix, (queue.tenant, prefix + settings.owner_prefix), queue)
            self._prefix_lengths.add(len(prefix + settings.owner_prefix))  # a stale one is harmless
        else:
            change(self._of_all, queue.tenant, queue)

    def connect(self, receiver: Queue, identity: bytes, window: int) -> bytes | None:
        """Attach a connection to a receiver and rewind to its first unacknowledged notification.

        Returns the connection it replaces, if any.
        """
        before = receiver.identity
        self.disconnect(receiver, before)
        receiver.identity, receiver.window = identity, window
        receiver.pushed, receiver.is_blocked = receiver.head, False
        _add(self._by_identity, identity, receiver)
        return None if before == identity else before

    def disconnect(self, receiver: Queue, identity: bytes | None) -> None:
        """Detach a connection from a receiver; idempotent."""
        if identity is not None and receiver.identity == identity:
            receiver.identity = None
            _discard(self._by_identity, identity, receiver)

    def gone(self, identity: bytes) -> None:
        """Detach a closed connection from all its receivers."""
        for receiver in list(self._by_identity.get(identity, ())):
            self.disconnect(receiver, identity)


def unknown_queue(name: str) -> UnknownQueueError:
    """Return the error for a name that no queue has."""
    return UnknownQueueError(
        "no queue has this name", seen=name, remedy="Create it first, or see `pubsub-cluster queue list`."
    )


def _add[Key](index: dict[Key, dict[Queue, None]], key: Key, queue: Queue) -> None:
    index.setdefault(key, {})[queue] = None


def _discard[Key](index: dict[Key, dict[Queue, None]], key: Key, queue: Queue) -> None:
    del index[key][queue]
    if not index[key]:
        del index[key]
