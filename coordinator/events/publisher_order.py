"""Delivers each publisher's batches in the order in which they were sent, whatever order they are matched in.

Queues with a key or a cooldown depend on that order. A publication takes a *turn* when it is accepted. Once
matched, it is held until the publisher's earlier turns have ended.

A refused batch comes again later, so the order of arrival is not enough. A request may therefore name the
batch that it comes `after`. If that earlier batch is missing or fails, the request is refused too, and the
client resends it (`client.transport.send_order`). A publication thus waits only for work that the cluster has
accepted, never for a client, and an idle publisher needs neither a timer nor any state. Sequence numbers
would need both, because a client may give up a batch.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import chain, dropwhile, islice
from operator import attrgetter

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.events.publish_queue import BUSY_RETRY_AFTER_S, Publication
from pubsub_cluster.coordinator.runner import ENTRY_SIZE_BYTES, check_waiting_size
from pubsub_cluster.coordinator.transport.reply_cache import REPLIES_MAX, Key, Reply

KEPT_ID_LENGTH_MAX = 1_024  # a longer one is not recognised, which only causes another resend


@dataclass(slots=True, eq=False)
class _Turn:
    tenant: str
    batch_id: str
    after: _Turn | None
    has_failed: bool = False
    delivery: Callable[[], None] | None = None  # starts it; set while it is held
    size_bytes: int = 0
    is_in_task_queue: bool = False  # its delivery has been started


class PublisherOrder:
    """The turns of unanswered publications. `has_succeeded` says whether a batch had a good reply."""

    def __init__(self, has_succeeded: Callable[[Key], bool]) -> None:
        self._has_succeeded = has_succeeded
        self._turns: dict[Key, _Turn] = {}
        self._undelivered: dict[str, OrderedDict[_Turn, None]] = {}  # by publisher
        self._latest: dict[str, tuple[int, str]] = {}  # of these: the newest version delivered, and its batch
        self._due: deque[_Turn] = deque()
        self._held_bytes: Counter[str] = Counter()  # by tenant
        self._behind: OrderedDict[Key, Key] = OrderedDict()  # repeated batches, and what they came after

    def __bool__(self) -> bool:
        return bool(self._turns)

    def __contains__(self, publication: Publication) -> bool:
        return publication.key in self._turns

    def add(self, publication: Publication, after: str | None) -> None:
        """Give a publication the next turn; raise `BusyError` if it is early, or too much is held."""
        kind, publisher, batch_id = publication.key
        earlier = None
        if after is not None:
            earlier = self._turns.get(key := (kind, publisher, after))
            if earlier is None and not self._has_succeeded(key):
                raise _out_of_order(after)
            if self._awaited_by(key) not in (None, publication.key):
                raise _out_of_order(after)
        if publisher in self._undelivered:
            check_waiting_size(self._held_bytes[publication.tenant])
        self._behind.pop(publication.key, None)
        turn = self._turns[publication.key] = _Turn(publication.tenant, batch_id, earlier)
        self._undelivered.setdefault(publisher, OrderedDict())[turn] = None

    def repeated(self, key: Key, after: str | None) -> None:
        """Note a batch that gets no new turn. The next must still wait for the one that this comes after."""
        self._behind.pop(key, None)
        turn = self._turns.get(key)
        if after is None or (turn is not None and turn.after is not None and turn.after.batch_id == after):
            return
        earlier = (*key[:2], after[:KEPT_ID_LENGTH_MAX])
        self._behind[key] = self._awaited_by(earlier) or earlier
        if len(self._behind) > REPLIES_MAX:
            self._behind.popitem(last=False)

    def _awaited_by(self, key: Key) -> Key | None:
        earlier = self._behind.get(key)
        return None if earlier is None or self._has_succeeded(earlier) else earlier

    def enter_task_queue(self, group: Sequence[Publication]) -> bool:
        """Note that publications enter their tenant's task queue in this order, unless one would overtake."""
        turns: dict[str, list[_Turn]] = {}
        for publication in group:
            if (turn := self._turns.get(publication.key)) is not None:
                turns.setdefault(publication.key[1], []).append(turn)
        for publisher, own in turns.items():
            outside = dropwhile(attrgetter("is_in_task_queue"), self._undelivered[publisher])
            if own != list(islice(outside, len(own))):
                return False
        for turn in chain.from_iterable(turns.values()):
            turn.is_in_task_queue = True
        return True

    def refusal(self, publication: Publication) -> BusyError | None:
        """Return the error for a publication that comes after one that has failed."""
        turn = self._turns.get(publication.key)
        if turn is None or turn.after is None or not turn.after.has_failed:
            return None
        return _out_of_order(turn.after.batch_id)

    def begin(self, publication: Publication, version: int) -> None:
        """Note that a publication, matched at this version of the rules, is to count now; raises `BusyError`.

        One whose group has failed is matched again, perhaps after an edit. If the next then counted with
        older rules, it could clear an alarm that the edit has raised.
        """
        _, publisher, batch_id = publication.key
        latest_version, latest_id = self._latest.get(publisher, (version, batch_id))
        if version < latest_version:
            raise BusyError(
                "an earlier batch of this publisher was matched against newer subscriptions",
                remedy="Retry.",
                retry_after_s=BUSY_RETRY_AFTER_S,
                after=latest_id,
            )
        self._latest[publisher] = version, batch_id

    def hold(self, publication: Publication, delivery: Callable[[], None], size_bytes: int) -> None:
        """Keep the delivery of one that cannot `enter_task_queue`; raise `BusyError` if too much is held."""
        turn = self._turns[publication.key]
        check_waiting_size(self._held_bytes[turn.tenant])
        turn.delivery, turn.size_bytes = delivery, size_bytes
        self._held_bytes[turn.tenant] += size_bytes + ENTRY_SIZE_BYTES

    def start_due(self) -> bool:
        """Start the held deliveries whose turn has come; return False if there were none."""
        if not self._due:
            return False
        while self._due:
            turn = self._due.popleft()
            delivery, turn.delivery = turn.delivery, None
            if delivery is not None:
                self._held_bytes[turn.tenant] -= turn.size_bytes + ENTRY_SIZE_BYTES
                turn.is_in_task_queue = True
                delivery()
        return True

    def end(self, publication: Publication, reply: Reply | None) -> None:
        """End a publication's turn, if it has one; without a reply, it was not accepted after all.

        The next need not wait for its commit, because a commit that fails takes the later ones with it.
        """
        key = publication.key
        if (turn := self._turns.get(key)) is None:
            return
        turn.after, turn.has_failed = None, reply is None or reply.error is not None
        if reply is None or not reply.waits_for:
            del self._turns[key]
        if (turns := self._undelivered.get(key[1])) is not None:
            turns.pop(turn, None)
            if not turns:
                del self._undelivered[key[1]]
                self._latest.pop(key[1], None)
            elif (first := next(iter(turns))).delivery is not None:
                self._due.append(first)


def _out_of_order(after: str) -> BusyError:
    return BusyError(
        "an earlier batch of this publisher has not been accepted",
        remedy="Retry that batch first, then this one.",
        retry_after_s=BUSY_RETRY_AFTER_S,
        after=after,
    )
