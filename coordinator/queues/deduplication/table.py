"""The alert state as the poll loop sees it: the stored rows, and the updates that are being written.

Only tasks in a tenant's delivery task queue read its keys to decide, and replace their state. So no key
changes while such a task waits for the disk, except that a write may fail (`failure_count`) and that alerts
which no longer matter may be trimmed.
"""

import contextlib
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.packing import ALERT_SIZE_BYTES, Packs, pack, unpack
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.queues.store.state import reading
from pubsub_cluster.coordinator.queues.store.state.jobs import (
    MoveNewest,
    Page,
    Read,
    Removal,
    Reset,
    Tally,
    Trim,
    Update,
)
from pubsub_cluster.coordinator.queues.store.state.schema import Totals
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.system.memory import untouched_zeros

CACHE_SIZE_BYTES = 32 << 20
ENTRY_SIZE_BYTES = 250  # of a cached key's Python objects
CROWDED_SIZE_BYTES = 512  # of one key's packs, from which on comparing is cheaper than deciding
COMPARED_PER_DECIDED, KEY_SIZE_BYTES = 32, 64  # comparing a key is as much work as deciding so many bytes
READ_KEYS, READ_SIZE_BYTES = 1_024, 256 << 10  # of one job, for which other tenants' reads wait
STALE_BITS_MIN = 1 << 20  # of keys that are gone; the filter starts again once most bits are such

_Values = tuple[bytes, ...]
FILTER_SIZE_BYTES = 16 << 20  # with 20 million keys, one new key in seven is looked up in vain

_THREE, _SEVEN = np.uint64(3), np.uint64(7)
_BITS = (1 << np.arange(8)).astype(np.uint8)


class KeyFilter:
    """Says without the disk that a key has no state, as for a new listing or a normal sensor.

    Many keys share a bit, which is set if any of them has had state. A start does not read the keys. Each
    read of the disk lists some more, in the order of SQLite's index.

    Attributes
    ----------
    unlisted : int or None
        The signed key from which on the filter knows nothing, if any.
    bit_count : int
        About how many bits are set.
    """

    def __init__(self, is_empty: bool) -> None:
        self._bytes, self._mask = (
            untouched_zeros(FILTER_SIZE_BYTES, np.uint8),
            np.uint64(FILTER_SIZE_BYTES - 1),
        )
        self.unlisted: int | None = None if is_empty else INT64_MIN
        self.bit_count = 0

    def may_have(self, keys: U8) -> Mask:
        """Return False for keys that certainly have no state."""
        found: Mask = self._bytes[keys >> _THREE & self._mask] & _BITS[keys & _SEVEN] != 0
        return found if self.unlisted is None else found | (keys.view(np.int64) >= self.unlisted)

    def add(self, keys: Sequence[int]) -> None:
        """Take keys that have state, signed or not."""
        data, mask = self._bytes.data, len(self._bytes) - 1
        for key in keys:
            if not data[at := key >> 3 & mask] & (bit := 1 << (key & 7)):
                data[at] |= bit
                self.bit_count += 1

    def add_listed(self, keys: Sequence[int], are_last: bool) -> None:
        """Take the stored keys from `unlisted`, or an earlier value of it, on."""
        self.add(keys)
        if are_last or keys[-1] == INT64_MAX:
            self.unlisted = None
        elif self.unlisted is not None:
            self.unlisted = max(self.unlisted, keys[-1] + 1)


class Found(NamedTuple):
    """The packs of some keys, of which those of one key are adjacent, and whether `selection` would pay."""

    packs: Packs = Packs()
    is_crowded: bool = False

    def whole(self) -> Alerts:
        """Return the alerts."""
        return unpack(self.packs)


class AlertTable:
    """The alerts of all queues. `run` carries out a job of the store; `totals` returns the committed ones.

    Attributes
    ----------
    counts : Counter of int
        Committed alerts by queue; `size` is their sum.
    pending_bytes : Counter of int
        By queue, its part of the committed rows that keep an event.
    added_count : int
        Alerts that commits have added since the start.
    failure_count : int
        Grows when updates are taken back, which outdates what was read before.
    """

    def __init__(
        self,
        run: Callable[[Read | MoveNewest | Removal], Steps[None]],
        totals: Callable[[], Totals],
        counts: Counter[int],
        pending_bytes: Counter[int],
    ) -> None:
        self.pending_bytes = pending_bytes
        self.run, self.totals, self.counts, self.size = run, totals, counts, counts.total()
        self.added_count = self.failure_count = self._trim_count = self._cached_bytes = 0
        self._filter = KeyFilter(is_empty=not totals().row_count)
        self._cache: OrderedDict[int, _Values] = OrderedDict()  # committed; the least recently used first
        self._staged: dict[int, tuple[Update, _Values]] = {}  # the latest of each key
        self._partly_staged: set[int] = set()  # keys of which only some rows are being replaced
        self._last_read: dict[int, tuple[int, bytes]] = {}  # see `Update.known`; any change empties it
        self._last_reset_count = self._trimming_count = 0

    # ---- reading; each call raises `StoreError` ------------------------------------------------

    def find(self, keys: U8, count_max: int) -> Steps[Found | None]:
        """Return the alerts of distinct keys, or None if they are more work than deciding `count_max`."""
        if not (wanted := keys[self._filter.may_have(keys)].tolist()):
            return Found()
        if self._partly_staged and (awaited := self._partly_staged.intersection(wanted)):
            yield lambda: self._partly_staged.isdisjoint(awaited)
        found_keys, values, left_bytes = list[int](), list[bytes](), count_max * ALERT_SIZE_BYTES
        total_bytes = largest_bytes = 0
        for first in range(0, len(wanted), READ_KEYS):
            if first:
                yield None
            known, missing = self._look_up(wanted[first : first + READ_KEYS])
            if missing:
                trim_count, reset_count = self._trim_count, self.totals().reset_count
                page = yield from self.read(Read(missing, COMPARED_PER_DECIDED * left_bytes))
                if page.following is not None:
                    return None
                known |= (read := _by_key(missing, page.packs))
                if trim_count == self._trim_count:
                    self._keep(read.items())
                    self._note_rows(page, read, reset_count)
            for key, own in known.items():
                size_bytes = len(own[0]) if len(own) == 1 else sum(map(len, own))
                found_keys += [key] * len(own)
                values += own
                left_bytes -= min(size_bytes, KEY_SIZE_BYTES + size_bytes // COMPARED_PER_DECIDED)
                total_bytes, largest_bytes = total_bytes + size_bytes, max(largest_bytes, size_bytes)
            if left_bytes < 0:
                return None
        is_crowded = largest_bytes >= CROWDED_SIZE_BYTES or total_bytes > count_max * ALERT_SIZE_BYTES
        return Found(Packs(found_keys, values), is_crowded)

    def _note_rows(self, page: Page, read: dict[int, _Values], reset_count: int) -> None:
        """Spare the next update from reading the rows that it replaces once more."""
        if not self._trimming_count:
            rows, self._last_reset_count = zip(page.numbers, *page.packs, strict=True), reset_count
            self._last_read = {key: (number, value) for number, key, value in rows if len(read[key]) == 1}

    def _look_up(self, keys: list[int]) -> tuple[dict[int, _Values], list[int]]:
        known, missing, cache = {}, [], self._cache
        for key in keys:
            if key in self._staged:
                known[key] = self._staged[key][1]
            elif key in cache:
                known[key] = cache[key]
                cache.move_to_end(key)
            else:
                missing.append(key)
        return known, missing

    def have_alerts(self, keys: U8) -> Steps[Mask]:
        """Return which of some distinct keys have alerts, without reading these."""
        known, missing = self._look_up(keys[self._filter.may_have(keys)].tolist())
        unread = np.array(missing, np.uint64)
        stored = unread[(yield from self.count_bounds(unread)) > 0]
        cached = np.array([key for key, values in known.items() if values], np.uint64)
        return np.isin(keys, np.append(stored, cached))

    def count_bounds(self, keys: U8) -> Steps[I8]:
        """Return a close upper bound of each key's committed alerts."""
        sizes = np.zeros(len(keys), np.int64)
        for at in self._candidates(keys):
            page = yield from self.read(Read(some := keys[at].tolist(), 0))
            sizes[at] = [page.sizes.get(key, 0) for key in some]
        return sizes // ALERT_SIZE_BYTES

    def visit(self, keys: U8, take: Callable[[Page], Steps[None]], size_bytes: int = 0) -> Steps[None]:
        """Pass all committed rows of some keys to `take`, a page at a time."""
        for at in self._candidates(keys):
            after: int | None = 0
            while after is not None:
                page = yield from self.read(Read(keys[at].tolist(), size_bytes or READ_SIZE_BYTES, after))
                yield from take(page)
                after = page.following

    def _candidates(self, keys: U8) -> list[I8]:
        at = self._filter.may_have(keys).nonzero()[0]
        return [at[first : first + READ_KEYS] for first in range(0, len(at), READ_KEYS)]

    def read(self, job: Read) -> Steps[Page]:
        """Read a page from the disk. What is damaged is left out, so that its keys are reported again."""
        key_filter, reset = self._filter, Reset(self.totals().reset_count)
        job.list_from = key_filter.unlisted
        yield from self.run(job)
        if (page := job.page).is_malformed:
            # Rows that could not be read must never be read again: this event may end their match.
            yield from self.run(reset)
        elif job.list_from is not None:
            key_filter.add_listed(page.listed, len(page.listed) < reading.LISTED_KEYS)
        if page.damaged:
            with contextlib.suppress(StoreError):  # deleting them also reports them
                yield from self.run(Trim(dict.fromkeys(page.damaged), {}))
        return page

    # ---- changing ------------------------------------------------------------------------------

    def stage(self, update: Update) -> None:
        """Let `find` see an update that is being written."""
        self._filter.add(update.packs.keys)
        read, self._last_read = self._last_read, {}
        if read and not update.rows:
            update.known = {key: read[key] for key in update.keys if key in read}
            update.reset_count = self._last_reset_count
        if update.rows:
            self._partly_staged.update(update.keys)
            self._evict(update.keys)
            return
        for key, values in _by_key(update.keys, update.packs).items():
            self._staged[key] = update, values

    def committed(self, update: Update) -> None:
        """Move a staged update to the cache."""
        if update.rows:
            self._partly_staged.difference_update(update.keys)
            return
        staged = self._staged
        self._keep([(key, staged.pop(key)[1]) for key in update.keys if staged[key][0] is update])

    def failed(self) -> None:
        """Take back all staged updates. Failures are reported in order, so none of them can succeed."""
        self._evict(self._staged)
        self._staged, self._partly_staged = {}, set()
        self.failure_count += 1

    def written_ahead(self, update: Update) -> None:
        """Take note of a large batch's rows."""
        self._last_read = {}
        self._filter.add(update.packs.keys)
        self._evict(update.keys)

    def trim(
        self,
        page: Page,
        is_needed: Callable[[Alerts], Mask],
        revised: Callable[[Alerts], Alerts] = lambda alerts: alerts,
    ) -> Steps[None]:
        """Delete some alerts of a page's rows; raises `StoreError`. The callables get row numbers as keys.

        `revised` may give others another `Alerts.alarm` or `Alerts.told`, as long as each row stays one pack.
        """
        before = unpack(Packs(page.numbers, page.packs.values))
        is_kept, alerts = is_needed(before), revised(before)
        is_changed = ~is_kept | (alerts.alarm != before.alarm) | (alerts.told != before.told)
        if not len(numbers := distinct(alerts.key[is_changed])):
            return
        values: dict[int, bytes | None] = dict.fromkeys(numbers.tolist())
        values.update(zip(*pack(alerts.take(is_kept & is_among(alerts.key, numbers))), strict=True))
        job = Trim(values, dict(zip(page.numbers, page.packs.values, strict=True)))
        self._last_read, self._trimming_count = {}, self._trimming_count + 1
        try:
            yield from self.run(job)
        finally:
            self._trimming_count -= 1
            self._trim_count += 1
        self._evict(
            key for number, key in zip(page.numbers, page.packs.keys, strict=True) if number in values
        )
        if job.has_conflict:
            keys = distinct(np.array(page.packs.keys, np.uint64))
            yield from self.visit(keys, lambda again: self.trim(again, is_needed, revised))

    def count(self, tally: Tally) -> None:
        """Take what a transaction has done."""
        if tally.is_reset:
            self.counts, self.size, self._cache, self._cached_bytes = Counter(), 0, OrderedDict(), 0
            self.pending_bytes = Counter()
            self._trim_count += 1
        self.pending_bytes.update(tally.pending_bytes)
        for queue, count in tally.alerts.items():
            self.size += count
            self.added_count += max(count, 0)
            self.counts[queue] += count
            if not self.counts[queue]:
                del self.counts[queue]
                del self.pending_bytes[queue]  # the size of a damaged row is unknown, so it may have stayed
        if self._filter.bit_count > 2 * (self.totals().row_count + len(self._staged)) + STALE_BITS_MIN:
            self._filter = KeyFilter(is_empty=False)
            self._filter.add(list(self._staged))

    def _keep(self, entries: Iterable[tuple[int, _Values]]) -> None:
        cache = self._cache
        for key, values in entries:
            if key in cache:
                self._cached_bytes -= _size_of(cache.pop(key))
            cache[key] = values
            self._cached_bytes += _size_of(values)
        while self._cached_bytes > CACHE_SIZE_BYTES:
            self._cached_bytes -= _size_of(cache.popitem(last=False)[1])

    def _evict(self, keys: Iterable[int]) -> None:
        for key in keys:
            if key in self._cache:
                self._cached_bytes -= _size_of(self._cache.pop(key))


def _size_of(values: _Values) -> int:
    return sum(map(len, values), ENTRY_SIZE_BYTES)


def _by_key(keys: Sequence[int], packs: Packs) -> dict[int, _Values]:
    found: dict[int, _Values] = dict.fromkeys(keys, ())
    for key, value in zip(*packs, strict=True):
        found[key] += (value,)
    return found
