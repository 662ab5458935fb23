"""What keyed digests and alarms need to know about the subscriptions."""

import contextlib
import logging
import secrets
import time
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import compress, islice
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.keys import event_keys, parts_to_hash, spellings_of
from pubsub_cluster.base.arrays import I4, U4, U8
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.tenants import qualified, tenant_of, unqualified
from pubsub_cluster.coordinator.events.clear_when import (
    TASK_SIZE_BYTES,
    ClearWhenService,
    PublishedConditions,
)
from pubsub_cluster.coordinator.events.event_keys import BatchKeys
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.queues.deduplication.retest import Named, Removed, StoredMatch
from pubsub_cluster.coordinator.queues.routing.endings import Endings
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.steps import Steps, slices_of
from pubsub_cluster.coordinator.subscriptions.rule_texts import RuleTextCache
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_documents
from pubsub_cluster.protocol.batch.stored_events import payload_of_stored, stored_events
from pubsub_cluster.protocol.queues import Key
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue.handle_rows import HandleRows
from pubsub_cluster.storage.change_groups import UNSUBSCRIBE, Change
from pubsub_cluster.workers.messages import CONDITION_FIELD, ClearTests

_TAGGED_INFINITY = b'"$float"'  # a stored event with one is not the event that was matched
TIMER_PUBLISHER = "timer"
STEP_MATCHES = 512
TASK_EVENTS = 128  # these tasks go ahead of all batches
EXPRESSION_WEIGHT = 16  # parsing a byte of an expression takes longer than reading a byte of an event
ROUNDS_MAX = 3  # of tests, for rules that are edited again meanwhile
SLOW_TASK_S = 0.1  # then its slowest rule is tested last
DEADLINES_MAX = 2  # for one receive, so that one slow rule leaves time for the others

log = logging.getLogger("pubsub_cluster.coordinator")


class _Test(NamedTuple):
    match: StoredMatch
    expression: bytes


class RuleFacts:
    """Checks stored matches against the present subscriptions. Only workers evaluate an expression."""

    def __init__(
        self, resources: Resources, registry: Registry, texts: RuleTextCache, workers: ClearWhenService
    ) -> None:
        self._resources, self._registry, self._texts, self._workers = resources, registry, texts, workers
        self._testing: set[str] = set()  # tenants; each may keep one fork of a worker busy

    def publication(self, tenant: str, events: Sequence[bytes], now_us: int) -> Matched:
        """Return stored events as a new publication without matches.

        It has a name of its own: their first one may have notified the same owners, who detect repeats by it.
        """
        publisher, catalogue = qualified(tenant, TIMER_PUBLISHER), self._resources.catalogue_reader
        counts, version = self._registry.catalogue.counts(), self._registry.version
        moment, untested = (catalogue, counts, version, now_us), payload_from_documents("json", [])
        return Matched(
            publisher,
            secrets.token_hex(8),
            0,
            now_us,
            Merged(np.zeros(len(events) + 1, np.int64), np.zeros(0, np.int32)),
            catalogue,
            counts.owners,
            lambda indices: [events[at] for at in indices],
            version,
            endings=Endings(PublishedConditions(self._workers, publisher, untested, 0, *moment)),
        )

    def trial(self, tenant: str, event: Payload, now_us: int) -> Matched:
        """Return one valid event as a publication without matches, whose keys and endings can be read."""
        matched = self.publication(tenant, stored_events(event.header, event.buffers, [0]), now_us)
        moment = matched.catalogue, self._registry.catalogue.counts(), matched.version, now_us
        conditions = PublishedConditions(
            self._workers, matched.publisher, event, len(event.buffers[1]), *moment
        )
        keys = BatchKeys(event.header, event.buffers, ())
        return matched._replace(
            keys_of=keys,
            positions_of=keys.positions,
            values_of=keys.values,
            endings=Endings(conditions),
            schema=self._registry.schema,
        )

    def _rows_of(self, handles: U4) -> I4:
        catalogue = self._resources.catalogue_reader
        index = self._workers.indexes.setdefault(catalogue, HandleRows())
        return index.last_rows(catalogue.columns.handle[: self._registry.catalogue.counts().rows], handles)

    @property
    def version(self) -> int:
        """See `Rules`."""
        return self._registry.version

    def are_removed(self, handles: U4, version: int | None = None) -> Mask:
        """See `Rules`."""
        rows, columns = self._rows_of(handles), self._resources.catalogue_reader.columns
        removed = columns.removed_version.take(rows, mode="clip")
        found: Mask = (rows < 0) | (removed != 0) & (version is None or removed <= version)
        return found

    def names(self, tenant: str, handles: U4) -> list[tuple[str, str] | None]:
        """Return the id and the owner for the low half of each handle; None if it is removed."""
        catalogue, found = self._resources.catalogue_reader, {}
        columns, rows = catalogue.columns, self._rows_of(handles).tolist()
        for row in set(rows) - {-1}:
            if (
                not columns.removed_version[row]
                and tenant_of(name := catalogue.subscription_id(row)) == tenant
            ):
                found[row] = unqualified(name), unqualified(catalogue.owner_name(columns.owner.item(row)))
        return list(map(found.get, rows))

    @property
    def replaced_count(self) -> int:
        """See `Rules`."""
        return self._registry.removed_count

    def find_removed(self, tenant: str, handles: U4, removed: Removed) -> Steps[None]:
        """See `Rules`. After a restart or a compaction of the catalogue, only the log has them."""
        catalogue, handles = self._resources.catalogue_reader, np.unique(handles)
        columns, rows = catalogue.columns, self._rows_of(handles)
        found = [
            Change(
                0,
                UNSUBSCRIBE,
                columns.handle.item(row),
                catalogue.subscription_id(row),
                catalogue.owner_name(columns.owner.item(row)),
                None,
                None,
                None,
            )
            for row in rows[rows >= 0].tolist()
        ]
        while True:
            own = (one for one in found if one.operation == UNSUBSCRIBE and tenant_of(one.owner) == tenant)
            removed.by_handle.update((one.handle % 2**32, one) for one in own)
            if removed.by_handle.keys() >= set(handles.tolist()):
                return
            yield None
            found, removed.following = self._texts.store.changes_from(removed.following, STEP_MATCHES)
            if not found:
                return

    def are_current(self, versions: set[int]) -> bool:
        """Return whether no subscription has changed since any of some versions."""
        return versions <= {self._registry.version}

    def any_changed(self, tenant: str, named: Iterable[Named], versions: set[int]) -> Steps[bool]:
        """Return whether any of some subscriptions is gone, or has been edited after any of the versions."""
        if self.are_current(versions):
            return False
        version = min(versions)
        matches = (
            StoredMatch(name, handle, version, b"", 0)
            for own in sorted(named)
            for handle, name in zip(*own, strict=True)
        )
        while some := list(islice(matches, STEP_MATCHES)):
            _, is_gone, is_edited = self._look_up(tenant, some)
            if (is_gone | is_edited).any():
                return True
            if len(some) == STEP_MATCHES:
                yield None
        return False

    def stale(self, tenant: str, matches: Sequence[StoredMatch]) -> Steps[list[StoredMatch]]:
        """Return the matches whose subscriptions are gone, paused, or edited and not matching.

        One that cannot be tested is not among them: a stale notification is better than a missing one.
        """
        end_s = time.monotonic() + DEADLINES_MAX * self._workers.deadline_s
        version, failed_last, answers = self._registry.version, dict[StoredMatch, bool](), dict[_Test, bool]()
        gone, tests = yield from self._compare(tenant, matches)
        for _ in range(ROUNDS_MAX):
            if not (untried := [one for one in tests if one not in answers]):
                break
            failed = dict.fromkeys((yield from self._test_in_turn(tenant, untried, end_s)))
            if version == self._registry.version and not answers:
                return gone + [one.match for one in failed]
            answers |= {one: one in failed for one in untried}
            failed_last |= {one.match: answers[one] for one in tests}
            gone, tests = yield from self._compare(tenant, matches)
        # The present rule's answer counts. If that has been edited yet again, its last tested form decides.
        return gone + [one.match for one in tests if answers.get(one, failed_last.get(one.match))]

    def _compare(
        self, tenant: str, matches: Sequence[StoredMatch]
    ) -> Steps[tuple[list[StoredMatch], list[_Test]]]:
        """Return the matches of removed or paused subscriptions, and a test for those of edited ones."""
        gone, tests = list[StoredMatch](), list[_Test]()
        for first in range(0, len(matches), STEP_MATCHES):
            if first:
                yield None
            some = matches[first : first + STEP_MATCHES]
            rows, is_gone, is_edited = self._look_up(tenant, some)
            gone += compress(some, is_gone.tolist())
            if is_edited.any():
                with contextlib.suppress(PubSubError):
                    tests += yield from self._tests_of(compress(some, is_edited.tolist()), rows[is_edited])
        return gone, tests

    def _test_in_turn(self, tenant: str, tests: list[_Test], end_s: float) -> Steps[list[_Test]]:
        yield lambda: tenant not in self._testing or time.monotonic() >= end_s
        if tenant in self._testing:
            _warn(tenant, "other tests took too long")
            return []
        self._testing.add(tenant)
        try:
            return (yield from self._failing(tenant, tests, end_s - time.monotonic()))
        finally:
            self._testing.remove(tenant)

    def _look_up(self, tenant: str, matches: Sequence[StoredMatch]) -> tuple[I4, Mask, Mask]:
        """Return the present row of each subscription, which are gone or paused, and which are edited."""
        registry, (ids, handles, versions, *_) = self._registry, zip(*matches, strict=True)
        rows = np.array(registry.rows_of(names := [qualified(tenant, one) for one in ids]), np.int32)
        is_live = (rows >= 0) & (registry.catalogue.columns.handle[rows] == np.array(handles, np.uint64))
        is_edited = is_live.copy()
        is_edited[is_live] = registry.row_versions.versions_of(rows[is_live]) > np.array(versions)[is_live]
        is_paused = is_live & np.array([name in registry.details.paused for name in names])
        return rows, ~is_live | is_paused, is_edited & ~is_paused

    def _tests_of(self, matches: Iterator[StoredMatch], rows: I4) -> Steps[list[_Test]]:
        tests = []
        for texts in self._texts.of(self._resources.catalogue_reader, rows):
            if texts is None:
                yield None
            elif _TAGGED_INFINITY not in (match := next(matches)).event:
                tests.append(_Test(match, texts[1] or b""))
        return tests

    def _failing(self, tenant: str, tests: list[_Test], left_s: float) -> Steps[list[_Test]]:
        """Return the tests whose events do not satisfy their expressions, as far as `left_s` allows."""
        workers, failing = self._workers, list[_Test]()
        while tests and left_s > 0:
            some = next(slices_of(tests, _weight, TASK_EVENTS, TASK_SIZE_BYTES))
            task, tests = _task_of(some), tests[len(some) :]
            try:
                answers = yield from workers.run(task, tenant, 0)
            except PubSubError as error:
                _warn(tenant, error.code)
                if (number := error.fields.get(CONDITION_FIELD)) is not None:  # the others can be tested
                    tests = [one for one in some + tests if one.expression != task.conditions[number]]
                    left_s -= workers.deadline_s
                continue
            failing += compress(some, (answers[:-2] < 0).tolist())
            left_s -= (took_s := answers.item(-2) / 1e6)
            if took_s > SLOW_TASK_S:
                tests.sort(key=partial(_has_expression, task.conditions[answers.item(-1)]))
        if tests:
            _warn(tenant, "its tests took too long")
        return failing

    def keys(self, events: Sequence[bytes], key: Key) -> U8:
        """Return the hashes of the keys of stored events, in every `Spelling`."""
        header, buffers, _ = payload_of_stored(list(events))
        parts = [[event_keys(header, buffers, (), *one) for one in part] for part in parts_to_hash(key)]
        return np.concatenate(spellings_of(parts))


def _warn(tenant: str, cause: str) -> None:
    log.warning("a queue in the tenant %s keeps matches from before an edit: %s", tenant, cause)


def _has_expression(expression: bytes, test: _Test) -> bool:
    return test.expression == expression


def _weight(test: _Test) -> int:
    return len(test.match.event) + EXPRESSION_WEIGHT * len(test.expression)


def _task_of(tests: Sequence[_Test]) -> ClearTests:
    events, expressions = dict[bytes, int](), dict[bytes, int]()
    start = [events.setdefault(one.match.event, len(events)) for one in tests]
    numbers = [expressions.setdefault(one.expression, len(expressions)) for one in tests]
    header, buffers, _ = payload_of_stored(list(events))
    return ClearTests(
        header, list(map(bytes, buffers)), list(expressions), numbers, start, [at + 1 for at in start]
    )
