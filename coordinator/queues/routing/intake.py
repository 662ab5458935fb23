"""Turns a publication's matches into a record: finds the queues of each owner, and builds the chunks.

A record has a *row* for each notification, and each queue gets a *share* that points to rows instead of
copying them. Queues that take every match use the same rows. A queue that deduplicates has rows of its own,
because they list fewer subscriptions. The rows are divided into small *chunks*, so that a consumer reads only
the chunks that it needs, and a stuck notification does not keep its whole publication on disk.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from datetime import tzinfo
from itertools import accumulate, compress, pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.alerts.ordering import Positions
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.grouping import (
    distinct,
    distinct_by_queue,
    is_uniform,
    lengths_of,
    mixed,
    run_starts,
    with_end,
)
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.base.tenants import prefix_of, tenant_of, unqualified
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.listeners.rows import build_rows
from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk, cut_rows, texts_of
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.backlog.stored import StoredMember, StoredShare
from pubsub_cluster.coordinator.queues.routing.endings import Endings
from pubsub_cluster.coordinator.queues.routing.routes import Routes
from pubsub_cluster.coordinator.queues.routing.takers import Takers
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch.stored_events import SEPARATOR
from pubsub_cluster.protocol.pushes import split_text
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.shm.buffers.match_runs import MatchRuns
from pubsub_cluster.shm.buffers.results import check_match_count
from pubsub_cluster.shm.catalogue import CatalogueReader

RECORD_SIZE_BYTES_MAX = 256 << 20  # an event for a million owners with UUID names and ids takes a third
PERSONAL_TEXT_BYTES_MAX = 64 << 20  # of one record, for the `include` of personal queues
CHUNK_SIZE_BYTES = 8 << 10  # what reading one notification costs, and what a dead letter keeps on the disk
MATCH_SIZE_BYTES = 32
# An event with more owners than this is spread over chunks, if its rows in each are that many times its size.
SPLIT_ROWS, SPLIT_SIZE_RATIO = 1_024, 16
BASES_MAX, TAKEN_SIZE_BYTES = 1 << 15, 8 << 20  # of one tenant; see `MatchRuns`
_INCLUDED = ("metadata", "expr")  # in the order of `RuleTexts`
AT_ONCE_MATCHES_MAX = 1 << 15  # a publication that is more work than this is a large batch
# These take about as long as one match: a row's places in so many queues, and so many bytes of events.
PLACES_PER_MATCH, EVENT_BYTES_PER_MATCH = 16, 64
_INTEGER_BOUNDS, _INTEGER_SIZES = np.array([1 << 7, 1 << 8, 1 << 16]), np.array([1, 2, 3, 5])  # MessagePack
RuleTexts = Callable[[CatalogueReader, I4, bool], Iterable[tuple[bytes | None, bytes | None] | None]]
"""Yields the metadata and the expression of catalogue rows, and None at the end of a step of reading."""


def _no_keys(*_: object) -> Steps[U8]:
    yield from ()
    return np.zeros(0, np.uint64)


class Member(NamedTuple):
    """One of several publications that are delivered together, and the index of its first event among all."""

    publisher: str
    batch_id: str
    fingerprint: int
    first_event: int


class Watched(NamedTuple):
    """What a publication's watched values mean; see `read_watched`.

    Attributes
    ----------
    previous : sequence of dict
        What each event gains.
    changes : mapping of (int, str) to (int64[2, events], bool[events])
        By `Sharers.salt` and attribute: the stamp of its last change in each event's key, or zeros, and which
        events change it.
    records : mapping of int to bytes
        See `Update.values`.
    """

    previous: Sequence[Mapping[str, Any]] = ()
    changes: Mapping[tuple[int, str], tuple[I8, npt.NDArray[np.bool_]]] = {}
    records: Mapping[int, bytes] = {}
    is_resent: bool = False


class Matched(NamedTuple):
    """A matched publication.

    Attributes
    ----------
    publisher : str
        Qualified.
    fingerprint : int
        Of the batch's content. Other content under a used batch id is a new publication.
    owner_count : int
        Of the catalogue.
    events_json : callable
        Returns events by their indices, as `stored_events` does.
    version : int
        Of the catalogue.
    keys_of : callable
        Returns a hash of each event's key, or 0; see `BatchKeys`.
    size_bytes : int
        Of all events, as they were published.
    members : sequence of Member
        If it stands for several publications of one tenant. It is then named after the first.
    positions_of : callable
        Does `ordering.positions_of` for the values of an attribute.
    values_of : callable
        Returns each event's value of an attribute, or None.
    runs : MatchRuns or None
        All matches. If they are given, `matches` may have only those of queues that do not deduplicate.
    match_count_max : int
        Of a batch whose matches are listed one by one.
    """

    publisher: str
    batch_id: str
    fingerprint: int
    matched_at: int
    matches: Merged
    catalogue: CatalogueReader
    owner_count: int
    events_json: Callable[[list[int]], list[bytes]]
    version: int = 0
    keys_of: Callable[..., Steps[U8]] = _no_keys
    size_bytes: int = 0
    endings: Endings | None = None
    members: Sequence[Member] = ()
    positions_of: Callable[[str, int, tzinfo, bool], Steps[Positions]] | None = None
    schema: Schema = EMPTY_SCHEMA
    values_of: Callable[[str], Steps[list[Any]]] | None = None
    watched: Watched = Watched()
    runs: MatchRuns | None = None
    match_count_max: int = DEFAULT_LIMITS.matches_per_batch_max

    def every_match(self, chosen: I8 | None = None) -> Merged:
        """Return all matches one by one, or those of some `runs`; raises `LimitError`."""
        if self.runs is None:
            return self.matches
        runs = self.runs if chosen is None else self.runs.take(chosen)
        self.check_count(int(runs.counts().sum()))
        return Merged(*runs.matches(self.catalogue.columns.handle))

    def check_count(self, count: int) -> None:
        """Raise `LimitError` if so many matches are too many to list."""
        check_match_count(count, self.match_count_max)

    def publications(self) -> Sequence[Member]:
        """Return the members, or the one publication as such."""
        return self.members or [Member(*self[:3], 0)]

    def first_events(self) -> I8:
        """Return the first event of each member."""
        return np.array([one.first_event for one in self.members], np.int64)

    def members_of(self, events: I8) -> I8:
        """Return the index of each event's member."""
        return self.first_events().searchsorted(events, "right") - 1


class Reports(NamedTuple):
    """What the queues that deduplicate get. Of one event and state, handles ascend.

    A queue gets them in the order of `place`, which is `event` unless `order_by` has sorted the publication.
    """

    event: I8
    row: I4
    queue: U4
    is_cleared: npt.NDArray[np.bool_]
    place: I8

    def joined(self, others: Reports) -> Reports:
        """Return these reports, followed by others."""
        return Reports._make(np.append(getattr(self, one), getattr(others, one)) for one in self._fields)


class Routed(NamedTuple):
    """The notifications of a publication that some queue takes, and each queue's part.

    The parts in `left_out` are too large to store, and count as dropped. `report_offsets` has, for each
    report, the place of its notification in its queue's part.
    """

    chunks: list[Chunk]
    shares: list[StoredShare]
    left_out: Sequence[StoredShare] = ()
    report_offsets: I8 = np.zeros(0, np.int64)
    members: Sequence[StoredMember] = ()
    may_overfill: bool = False  # a refusing queue takes them even if it is full


class QueueIntake:
    """Routes matches to queues.

    Queues that take every match share one row for each event and owner. A queue that deduplicates has rows
    of its own, because they list fewer subscriptions.
    """

    def __init__(self, queues: Queues, rule_texts: RuleTexts) -> None:
        self._queues, self._rule_texts = queues, rule_texts
        self.named: Callable[[str, CatalogueReader], RowSummaries | None] = lambda *_: None  # see `Takers`
        self._taken = RecentCache[npt.NDArray[np.bool_]](BASES_MAX, TAKEN_SIZE_BYTES)  # the rows of bases
        self._routes = Routes(queues, lambda owner: tuple(q for q in queues.taking(owner) if not q.filters))
        self._filtering = Routes(queues, lambda owner: tuple(q for q in queues.taking(owner) if q.filters))

    def takers(self, matched: Matched, filters: bool) -> Takers:
        """Return the publisher's queues that deduplicate or, without `filters`, the others."""
        queues, tenant = self._queues, tenant_of(matched.publisher)
        count, named = queues.filtering_count(tenant), self.named(tenant, matched.catalogue)
        count = count if filters else len(queues.of_tenant(tenant)) - count
        of_all = [one.number for one in queues.taking_all(tenant) if one.filters == filters]
        return Takers(
            count=count,
            of_all=[] if named else of_all,
            selects=len(of_all) < count,
            routes=self._filtering if filters else self._routes,
            catalogue=matched.catalogue,
            owner_count=matched.owner_count,
            tenant=tenant,
            filters=filters,
            named=named,
            state=(queues.revision, filters, named is None),
        )

    def _with_own_rows(self, matched: Matched, plain: I8, reports: Reports | None) -> Reports | None:
        """Return the matches `plain` as reports ahead of the others, if any of them names a queue.

        One owner's subscriptions may then go to different queues, which so cannot share their rows.
        """
        named, rows = self.named(tenant_of(matched.publisher), matched.catalogue), matched.matches.rows
        if named is None or not named.queues.take(rows[plain]).any():
            return None
        at, queue = self.takers(matched, filters=False).of(rows[plain])
        is_open = np.isin(queue, [one for one in distinct(queue).tolist() if self._queues[one].is_open])
        at, queue = plain[at[is_open]], queue[is_open]
        event = matched.matches.events_of(at)
        own = Reports(event, rows[at], queue, np.zeros(len(at), np.bool_), event)
        return own if reports is None else own.joined(reports)

    def unrouted_count(self, matched: Matched) -> int:
        """Return how many matches no queue or receiver takes, if the publisher's tenant has named queues."""
        tenant = tenant_of(matched.publisher)
        if self._queues.taking_all(tenant) or not self._queues.named_count_of(tenant):
            return 0
        both, rows = (
            [self.takers(matched, filters) for filters in (True, False)],
            matched.matches.rows[:AT_ONCE_MATCHES_MAX],
        )
        if matched.runs is None:
            return len(rows) - int(np.count_nonzero(both[0].counts(rows) + both[1].counts(rows)))
        is_taken = np.logical_or.reduce([self._are_taken(one, matched.runs) for one in both if one.count])
        return 0 if is_taken.all() else int(matched.runs.take((~is_taken).nonzero()[0]).counts().sum())

    def with_plain_matches(self, matched: Matched) -> Matched:
        """Give a publication that has only runs the `matches` of the queues that do not deduplicate."""
        if matched.runs is None or not (takers := self.takers(matched, filters=False)).count:
            return matched
        return matched._replace(
            matches=matched.every_match(self._are_taken(takers, matched.runs).nonzero()[0])
        )

    def _are_taken(self, takers: Takers, runs: MatchRuns) -> npt.NDArray[np.bool_]:
        parts = []
        for token, _, rows in runs.bases():
            if (found := self._taken.get(name := (token, takers.state))) is None:
                self._taken.add(takers.tenant, name, found := takers.counts(rows) > 0, len(rows))
            parts.append(found)
        return np.concatenate([*parts, takers.counts(runs.rows[runs.bounds[len(parts)] :]) > 0])

    def measure(self, matched: Matched, plain: I8, reports: Reports) -> tuple[int, dict[int, int]]:
        """Return a close lower bound of the bytes of some matches' rows, without building them.

        Also return the notifications of each queue.
        """
        matches, catalogue, tenant = matched.matches, matched.catalogue, tenant_of(matched.publisher)
        if (own := self._with_own_rows(matched, plain, reports)) is not None:
            plain, reports = plain[:0], own
        plain = plain[self.takers(matched, filters=False).counts(matches.rows[plain]) > 0]
        size_bytes, skip_bytes = 0, len(prefix_of(tenant))
        for event, rows in (reports[:2], (matches.events_of(plain), matches.rows[plain])):
            key = np.sort((event << 32) + catalogue.columns.owner.take(rows))
            key = key[run_starts(key)]
            numbers = np.append(key >> 32, catalogue.columns.handle.take(rows).view(np.int64))
            size_bytes += int(_INTEGER_SIZES[_INTEGER_BOUNDS.searchsorted(numbers, "right")].sum())
            size_bytes += int(catalogue.id_sizes(rows).sum()) + (1 - skip_bytes) * len(rows)
            size_bytes += int(catalogue.columns.owner_name_size.take(key & 0xFFFFFFFF).sum())
            size_bytes += (4 - skip_bytes) * len(key)
        counts = dict.fromkeys(self._plain_of_all(tenant), len(key))
        if len(key) and len(self._queues.of_tenant(tenant)) - self._queues.filtering_count(tenant) > len(
            counts
        ):
            route = self._routes.of_owners(key.astype(np.int32), catalogue, matched.owner_count)
            numbers, selected = np.unique(self._routes.expand(route)[1], return_counts=True)
            counts.update(zip(numbers.tolist(), selected.tolist(), strict=True))
        notification = (
            2 * ((reports.event << 32) + catalogue.columns.owner.take(reports.row)) + reports.is_cleared
        )
        return size_bytes, counts | distinct_by_queue(reports.queue, notification)

    def _plain_of_all(self, tenant: str) -> list[int]:
        return [one.number for one in self._queues.taking_all(tenant) if one.is_open and not one.filters]

    def has_personal_texts(self, matched: Matched) -> bool:
        """Return whether any personal queue of the publisher's tenant has `include`."""
        queues = self._queues.of_tenant(tenant_of(matched.publisher))
        return any(one.definition and one.definition.settings.include and one.is_personal for one in queues)

    def route(self, matched: Matched, reports: Reports | None = None) -> Steps[Routed | None]:
        """Return what is to be stored, if anything; raises `LimitError`."""
        if not (len(matched.matches.rows) or (reports and len(reports.row))):
            return None
        queues, tenant, text_bytes = self._queues, tenant_of(matched.publisher), dict[str | None, int]()
        has_plain = len(queues.of_tenant(tenant)) > queues.filtering_count(tenant)
        everything = np.arange(len(matched.matches.rows) * has_plain)
        routed = yield from self.route_some(matched, everything, reports, (), text_bytes)
        if text_bytes and (excluded := too_large(text_bytes)):
            routed = yield from self.route_some(matched, everything, reports, excluded, {})
        return routed

    def route_some(
        self,
        matched: Matched,
        plain: I8,
        reports: Reports | None,
        excluded: Collection[str | None],
        text_bytes: dict[str | None, int],
    ) -> Steps[Routed | None]:
        """Route the matches `plain` to the queues that take every match, and `reports` to their own.

        Personal queues with `include` are left out if their owner is `excluded`. For the others, the size of
        their texts is added to `text_bytes`, by owner.
        """
        matches, catalogue, tenant = matched.matches, matched.catalogue, tenant_of(matched.publisher)
        queues, report_count = self._queues, 0 if reports is None else len(reports.row)
        if (own := self._with_own_rows(matched, plain, reports)) is not None:
            plain, reports = plain[:0], own
        plain_count = len(queues.of_tenant(tenant)) - queues.filtering_count(tenant)
        reports = reports if reports is not None and len(reports.row) else None
        if not (reports or (plain_count and len(plain))):
            return None
        of_all = self._plain_of_all(tenant)
        chosen, route = plain if of_all else plain[:0], None
        if plain_count > len(of_all):
            owner = catalogue.columns.owner.take(matches.rows[plain])
            route = self._routes.of_owners(owner, catalogue, matched.owner_count)
            if not of_all:
                chosen, route = plain[route > 0], route[route > 0]
        plain_size = len(chosen)
        is_one_queue = reports is not None and not plain_size and is_uniform(reports.queue)
        is_cleared, places = None, None
        if reports is not None and (reports.place != reports.event).any():
            places = np.append(matches.events_of(chosen), reports.place)
        if reports is not None and reports.is_cleared.any():
            is_cleared = np.append(np.zeros(plain_size, np.bool_), reports.is_cleared)
        if reports is not None and is_one_queue:  # it has all rows, as a queue that takes every match does
            event, rows, of_all, route, reports = (
                reports.event,
                reports.row,
                [reports.queue.item(0)],
                None,
                None,
            )
        else:
            event, rows = matches.events_of(chosen), matches.rows[chosen]
        if reports is not None:
            event, rows = np.concatenate((event, reports.event)), np.concatenate((rows, reports.row))
            route = None if route is None else np.append(route, np.zeros(len(reports.row), np.int32))
        if not len(rows):
            return None
        owner = catalogue.columns.owner.take(rows)
        key = (event << 32) + owner
        if is_cleared is not None:  # an event's clearings precede its matches, in a notification of their own
            key = 2 * key - is_cleared
        turn = key if places is None else places * len(key) + np.unique(key, return_inverse=True)[1]
        if reports is None:
            order = turn.argsort(kind="stable")  # so that handles stay ascending
            first = run_starts(key[order])
        else:
            queue_of = np.append(np.zeros(plain_size, np.uint32), reports.queue)  # 0 for the shared rows
            order = np.lexsort((queue_of, turn))
            first = run_starts(key[order], queue_of[order])
        event, offsets, rows = event[order[first]], with_end(first, len(rows)), rows[order]

        starts = run_starts(event)
        indices, counts = event[starts].tolist(), lengths_of(with_end(starts, len(event)))
        texts, member = matched.events_json(indices), np.zeros(len(starts), np.int64)
        if matched.members:  # from here on, events are numbered within their own publications
            member = matched.members_of(event[starts])
            event = event - matched.first_events()[member].repeat(counts)
            indices = event[starts].tolist()
        event_bytes = np.fromiter(map(len, texts), np.int64, len(texts))
        match_counts = lengths_of(offsets)
        row_bytes = MATCH_SIZE_BYTES * match_counts
        totals = event_bytes + np.add.reduceat(row_bytes, starts)
        hashes = mixed(
            event.astype(np.uint64) + np.add.reduceat(mixed(catalogue.columns.handle.take(rows)), first)
        )
        size_bytes, content_hash = int(totals.sum()), int(hashes.sum())
        shares = [StoredShare(number, len(event), size_bytes, None, content_hash) for number in of_all]
        row_offsets = np.arange(len(first)) if is_one_queue else None
        if route is not None or reports is not None:
            sizes = np.repeat(event_bytes, counts) + row_bytes
            route = None if route is None else route[order[first]]
        if reports is not None:
            row_queue = queue_of[order[first]]
            shares, row_offsets = _shares_by_queue(row_queue, of_all, sizes, hashes, size_bytes)
        report_offsets = np.empty(0 if row_offsets is None else len(order), np.int64)
        if row_offsets is not None:
            report_offsets[order] = row_offsets.repeat(match_counts)
        if route is not None and route.any():
            shares += self._selected(route, sizes, hashes, size_bytes)
        if not shares:
            return None

        skip_bytes = len(prefix_of(tenant))
        built = build_rows(event, owner[order[first]], offsets, rows, catalogue, skip_bytes)
        origins = [(unqualified(one[0]), one[1], matched.matched_at) for one in matched.publications()]
        # Within a chunk, events must ascend.
        sections = member if places is None else member + (np.diff(indices, prepend=0) < 0).cumsum()
        chunks = [
            Chunk(
                *origins[member.item(events.start)],
                dict(zip(indices[events], texts[events], strict=True)),
                *cut_rows(*built, some),
                version=matched.version,
            )
            for events, some in _chunks(starts, counts, event_bytes, totals, sections)
        ]
        if SEPARATOR in b"".join(texts):
            _set_cells_apart(chunks)
        if is_cleared is not None:
            handles = catalogue.columns.handle.take(rows)
            _mark_cleared(chunks, is_cleared[order].nonzero()[0], offsets, event, handles)
            row_key = key[order[first]]
            beside_clearings = (~is_cleared[order[first]] & np.isin(row_key - 1, row_key)).nonzero()[0]
            _mark_matched(chunks, beside_clearings, event, handles[first])
        left_out = yield from self._include(
            chunks, shares, catalogue, rows, skip_bytes, offsets, excluded, text_bytes
        )
        members = (
            _stored_members(matched.members, shares, member.repeat(counts), hashes) if matched.members else ()
        )
        return Routed(chunks, shares, left_out, report_offsets[len(report_offsets) - report_count :], members)

    def _selected(self, route: I4, sizes: I8, hashes: np.ndarray, size_bytes_max: int) -> list[StoredShare]:
        """Return the shares of the queues that select owners, given each notification's route."""
        order = np.argsort(route, kind="stable")
        starts = run_starts(route[order])
        places = order.astype(np.uint32).tobytes()
        by_queue: dict[Queue, list[tuple[bytes, int, int]]] = {}
        for number, (start, stop), size_bytes, content_hash in zip(
            route[order[starts]].tolist(),
            pairwise([*(4 * starts).tolist(), len(places)]),
            np.add.reduceat(sizes[order], starts).tolist(),
            np.add.reduceat(hashes[order], starts).tolist(),
            strict=True,
        ):
            for queue in self._routes[number]:
                by_queue.setdefault(queue, []).append((places[start:stop], size_bytes, content_hash))
        shares = []
        for queue, parts in by_queue.items():
            own, size_bytes, content_hash = parts[0]
            if len(parts) > 1:
                own = np.sort(np.frombuffer(b"".join([part[0] for part in parts]), np.uint32)).tobytes()
                size_bytes = sum(part[1] for part in parts)
                content_hash = sum(part[2] for part in parts) % 2**64
            if queue.is_open:
                shares.append(
                    StoredShare(
                        queue.number, len(own) // 4, min(size_bytes, size_bytes_max), own, content_hash
                    )
                )
        return shares

    def _include(
        self,
        chunks: list[Chunk],
        shares: list[StoredShare],
        catalogue: CatalogueReader,
        rows: I4,
        skip_bytes: int,
        offsets: I8,
        excluded: Collection[str | None],
        text_bytes: dict[str | None, int],
    ) -> Steps[list[StoredShare]]:
        """Add the texts that queues include; return the excluded shares, which are removed from `shares`."""
        including, left_out, personal = [], {}, dict[str | None, int]()
        for share in shares if self._queues.named_count else ():
            queue = self._queues[share.queue]
            if queue.definition is None or not (include := queue.definition.settings.include):
                continue
            if queue.is_personal and queue.sole_owner in excluded:
                left_out[share.queue] = share
            else:
                including.append((share, include))
        if left_out:
            shares[:] = [share for share in shares if share.queue not in left_out]
        if including:
            added = yield from self._add_texts(chunks, including, catalogue, rows, skip_bytes, offsets)
            for share, _ in including:
                share.size_bytes += (size_bytes := int(added[_places(share)].sum()))
                if (queue := self._queues[share.queue]).is_personal:  # one owner's queues share their texts
                    personal[queue.sole_owner] = max(personal.get(queue.sole_owner, 0), size_bytes)
            for owner, size_bytes in personal.items():
                text_bytes[owner] = text_bytes.get(owner, 0) + size_bytes
        return list(left_out.values())

    def _add_texts(
        self,
        chunks: list[Chunk],
        including: Sequence[tuple[StoredShare, Sequence[str]]],
        catalogue: CatalogueReader,
        rows: I4,
        skip_bytes: int,
        offsets: I8,
    ) -> Steps[I8]:
        """Put the texts into the chunks; return the bytes that each notification has added."""
        match_counts = np.diff(offsets)
        wanted = np.zeros((len(_INCLUDED), len(match_counts)), np.bool_)  # by field and notification
        for share, include in including:
            for field in include:
                wanted[_INCLUDED.index(field), _places(share)] = True
        needs_expr = bool(wanted[_INCLUDED.index("expr")].any())
        wanted = wanted.repeat(match_counts, axis=1)  # now by match
        id_bounds, id_text = catalogue.subscription_ids(rows, skip_bytes)
        ids = split_text(id_bounds.tolist(), id_text)
        match, read = np.flatnonzero(wanted.any(axis=0)), []
        for one in self._rule_texts(catalogue, rows[match], needs_expr):
            if one is None:
                yield None
            else:
                read.append(one)
        chunk_of_match, added = _chunks_of(chunks, offsets, match).tolist(), [0] * len(rows)
        for index, field in enumerate(_INCLUDED):
            kept: list[dict[str, bytes]] = [{} for _ in chunks]
            found = zip(match.tolist(), chunk_of_match, read, strict=True)
            for at, chunk, texts in compress(found, wanted[index, match].tolist()):
                if (text := texts[index]) is not None and ids[at] not in kept[chunk]:
                    kept[chunk][ids[at]] = text
                    added[at] += len(text)
            for holder, own in zip(chunks, kept, strict=True):
                setattr(holder, field, texts_of(own))
        return np.add.reduceat(np.array(added, np.int64), offsets[:-1])


def is_large_batch(takers: Takers, rows: I4, places_per_match: int = 1) -> bool:
    """Return whether some matches are too many for one step. A *place* is a match in one queue."""
    if len(rows) * takers.count <= AT_ONCE_MATCHES_MAX:
        return False
    if len(rows) > AT_ONCE_MATCHES_MAX:
        return True
    return bool(takers.counts(rows).sum() > AT_ONCE_MATCHES_MAX * places_per_match)


def _chunks_of(chunks: Sequence[Chunk], offsets: I8, match: I8) -> I8:
    """Return the chunk of each of some matches, given the first match of each row."""
    return offsets[list(accumulate([one.row_count for one in chunks]))].searchsorted(match, "right")


def _set_cells_apart(chunks: list[Chunk]) -> None:
    """Leave in `events` only what receivers may see."""
    for chunk in chunks:
        for index, stored in chunk.events.items():
            if (at := stored.find(SEPARATOR)) >= 0:
                chunk.events[index], chunk.cells[index] = stored[:at], stored[at:]


def _mark_cleared(chunks: Sequence[Chunk], match: I8, offsets: I8, event: I8, handles: U8) -> None:
    """Enter some matches as clearings, given each row's first match and event, and each match's handle."""
    columns = (
        _chunks_of(chunks, offsets, match),
        event[offsets.searchsorted(match, "right") - 1],
        handles[match],
    )
    for chunk, index, handle in zip(*[one.tolist() for one in columns], strict=True):
        chunks[chunk].cleared.setdefault(index, set()).add(handle)


def _mark_matched(chunks: Sequence[Chunk], rows: I8, event: I8, handles: U8) -> None:
    """Exempt those of some rows that would pass for clearings, given each row's event and first handle."""
    firsts = list(accumulate([one.row_count for one in chunks], initial=0))
    for row, chunk in zip(rows.tolist(), np.searchsorted(firsts[1:], rows, "right").tolist(), strict=True):
        if handles.item(row) in (cleared := chunks[chunk].cleared.get(event.item(row), set())):
            cleared.add(~(row - firsts[chunk]))


def too_large(text_bytes: Mapping[str | None, int]) -> set[str | None]:
    """Return the owners to exclude, so that personal queues add at most `PERSONAL_TEXT_BYTES_MAX`.

    One owner's queue must not make a publication too large to store.
    """
    excess, excluded = sum(text_bytes.values()) - PERSONAL_TEXT_BYTES_MAX, set[str | None]()
    for owner in sorted(text_bytes, key=text_bytes.__getitem__, reverse=True) if excess > 0 else ():
        excluded.add(owner)
        if (excess := excess - text_bytes[owner]) <= 0:
            break
    return excluded


def rows_per_copy(event_bytes: int) -> int:
    """Return for how many rows it is worth storing an event once more."""
    return max(SPLIT_ROWS, SPLIT_SIZE_RATIO * event_bytes // MATCH_SIZE_BYTES)


def _shares_by_queue(
    row_queue: U4, of_all: Sequence[int], sizes: I8, hashes: U8, size_bytes_max: int
) -> tuple[list[StoredShare], I8]:
    """Return the shares of rows by their queue, where 0 is `of_all`; and each row's place in its share."""
    order = np.argsort(row_queue, kind="stable")
    starts = run_starts(row_queue[order])
    places, shares = order.astype(np.uint32), []
    for number, (start, stop), size_bytes, content_hash in zip(
        row_queue[order[starts]].tolist(),
        pairwise([*starts.tolist(), len(order)]),
        np.minimum(np.add.reduceat(sizes[order], starts), size_bytes_max).tolist(),
        np.add.reduceat(hashes[order], starts).tolist(),
        strict=True,
    ):
        own = places[start:stop].tobytes() if len(starts) > 1 else None
        for queue in [number] if number else of_all:
            shares.append(StoredShare(queue, stop - start, size_bytes, own, content_hash))
    offsets = np.empty(len(order), np.int64)
    offsets[order] = np.arange(len(order)) - starts.repeat(lengths_of(with_end(starts, len(order))))
    return shares, offsets


def _stored_members(
    members: Sequence[Member], shares: Sequence[StoredShare], member: I8, hashes: U8
) -> list[StoredMember]:
    """Return what recognises each member if it is resent alone, given each row's member and hash."""
    stored, every = [StoredMember(*one[:3], []) for one in members], np.arange(len(member), dtype=np.uint32)
    places = np.frombuffer(b"".join([one.places or every.tobytes() for one in shares]), np.uint32)
    queue = np.array([one.queue for one in shares]).repeat([one.count for one in shares])
    starts = run_starts(queue, member[places])
    columns = member[places[starts]], queue[starts], np.add.reduceat(hashes[places], starts)
    for at, number, content_hash in zip(*[column.tolist() for column in columns], strict=True):
        stored[at].content_hashes.append((number, content_hash))
    return stored


def _places(share: StoredShare) -> slice | np.ndarray:
    """Return the index of a share's notifications among those of its record."""
    return slice(None) if share.places is None else np.frombuffer(share.places, np.uint32)


def _chunks(starts: I8, counts: I8, event_bytes: I8, totals: I8, member: I8) -> Iterator[tuple[slice, slice]]:
    """Yield the events and rows of each chunk, given each event's first row, row count, sizes and member."""
    cuts = [*run_starts((totals.cumsum() - totals) // CHUNK_SIZE_BYTES, member).tolist(), len(starts)]
    bounds = [*starts.tolist(), int(starts[-1] + counts[-1])]
    for first, stop in pairwise(cuts):
        last, start, end = stop - 1, bounds[first], bounds[stop]  # a large event ends its chunk
        step = rows_per_copy(int(event_bytes[last]))
        for cut in range(bounds[last] + step, end, step):
            yield slice(first, stop), slice(start, cut)
            first, start = last, cut
        yield slice(first, stop), slice(start, end)


def check_record_size(size_bytes: int) -> None:
    """Raise `LimitError` if a record of at least this size cannot be stored."""
    if size_bytes > RECORD_SIZE_BYTES_MAX:
        raise LimitError(
            "the batch's durable notifications exceed the size limit",
            seen=size_bytes,
            limit=RECORD_SIZE_BYTES_MAX,
            remedy="Publish fewer events at a time. What queues `include` counts too.",
            limit_name="RECORD_SIZE_BYTES_MAX",
        )
