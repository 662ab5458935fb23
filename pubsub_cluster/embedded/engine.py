"""The public methods of `Engine`, which take turns under its lock."""

import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Self

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import CallerError, DuplicateIdError, PubSubError
from pubsub_cluster.base.flags import flag
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.calls.changes import (
    KEEP,
    Keep,
    Listed,
    Subscription,
    Validity,
    expression_json,
    replacement,
    replacing_without_id,
    subscription_from,
    subscriptions_from,
    whole_items,
    with_wire_values,
)
from pubsub_cluster.calls.explanation import Explanation, explain_event
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.calls.reporting import report_findings, report_refused_items
from pubsub_cluster.calls.splitting import split_batch
from pubsub_cluster.calls.timestamp_units import UnitCheck
from pubsub_cluster.embedded import saving
from pubsub_cluster.embedded.describing import describe
from pubsub_cluster.embedded.inputs import (
    Event,
    change_items,
    chunks_of,
    document_of,
    match_in_batches,
    timestamp_of,
    written_condition,
    written_form,
)
from pubsub_cluster.embedded.locks import Locks
from pubsub_cluster.embedded.matcher import Matcher
from pubsub_cluster.embedded.results import Subscribed
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.record import CHANGEABLE_KEYS, Name, name_text, standard_item, standard_update
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.subscription import decoded
from pubsub_cluster.preview.report import Preview
from pubsub_cluster.protocol.batch import Payload, check_payload
from pubsub_cluster.protocol.batch.payload import payload_from_documents, trimmed_to
from pubsub_cluster.protocol.batch.recent import decode_sample
from pubsub_cluster.protocol.batch.validation import has_only_numbers
from pubsub_cluster.protocol.messages import (
    SUBSCRIBE_ITEM_FIELDS,
    UPDATE_ITEM_FIELDS,
    Fields,
    Op,
)
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue.expiry import expired_among

PRIVATE_ROWS_MAX = 1 << 20
_UPDATE_FIELDS = UPDATE_ITEM_FIELDS._replace(optional=CHANGEABLE_KEYS)  # an engine has no revisions
_NOT_PICKLED = frozenset({"_locks", "_table", "_matcher", "_units", "_clock"})


class Engine:
    """Holds subscriptions and matches events in this process, without a cluster.

    An engine maintains its index by itself. Threads may share an engine. It can be pickled and copied, and
    works in a forked child.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    rows_max : int
        The most subscriptions at one time; removed and replaced ones do not count.
    injected_clock : bool
        Judge validity by the ``at`` of each `match` and `publish` instead of the system's clock.
    sampling : bool
        Keep a sample of the events, to fit the index to them and for `preview`.
    """

    def __init__(
        self,
        schema: Schema = EMPTY_SCHEMA,
        limits: Limits = DEFAULT_LIMITS,
        rows_max: int = PRIVATE_ROWS_MAX,
        injected_clock: bool = False,
        sampling: bool = True,
    ) -> None:
        self._locks = Locks()
        self._table = SubscriptionTable(schema, limits, max(int(rows_max), 1), self._locks)
        injected_clock, sampling = flag("injected_clock", injected_clock), flag("sampling", sampling)
        self._clock = Clock(injected_clock)
        self._matcher = Matcher(self._table, self._clock, sampling)
        self._table.registry.linter.real_clock = not injected_clock
        self._units = UnitCheck(schema)
        self._checked_header: Mapping[str, Any] | None = None  # of the last batch, if that was all to check
        self._has_injected_clock = injected_clock
        self._sampling = sampling
        self._generation_offset = 0

    # -- changes -----------------------------------------------------------------------------------

    def subscribe(
        self,
        expression: Any,
        *,
        dialect: str | None = None,
        id: Name | None = None,
        owner: Name | None = None,
        valid_from: Validity | None = None,
        valid_until: Validity | None = None,
        metadata: Mapping[str, Any] | None = None,
        enabled: bool = True,
        clear_when: Any = None,
        queue: str | Sequence[str] | None = None,
        replace: bool = False,
    ) -> Subscribed:
        """Make a subscription; return its id, handle, number of clauses and whether it can never match.

        The arguments are those of `Client.subscribe`. An engine only stores `clear_when` and `queue`.

        Raises
        ------
        CallerError
            The expression is not well formed, or the id exists; nothing is changed.
        """
        item: dict[str, Any] = {"id": id, "expr": written_form(expression, dialect)}
        if valid_from is not None or valid_until is not None:
            item["valid_from"], item["valid_until"] = valid_from, valid_until
        if owner is not None:
            item["owner"] = owner
        if metadata is not None:
            item["metadata"] = metadata
        if enabled is not True:
            item["enabled"] = enabled
        if clear_when is not None:
            item["clear_when"] = written_condition(clear_when, dialect)
        if queue is not None:
            item["queue"] = queue
        return self._change(Registry.subscribe_now, standard_item(item), flag("replace", replace))

    def subscribe_many(
        self,
        items: Iterable[Any],
        on_progress: Callable[[int], None] | None = None,
        *,
        replace: bool = False,
        strict: bool = True,
    ) -> list[Subscription | PubSubError]:
        """Make many subscriptions; return a result for each. A refusal stops no other item.

        Parameters
        ----------
        items : iterable
            Each is an expression as for `subscribe`, or a mapping that has ``expr``, and may have ``id owner
            valid_from valid_until metadata enabled clear_when queue dialect``.
        on_progress : callable, optional
            Called with the number of items done so far, once per 2,000.
        replace : bool
            As for `Client.subscribe`.
        strict : bool
            If any item is refused, raise the first one's error after the others have taken effect; its
            ``results`` has the whole list. With False, return that list.
        """
        replace, strict = flag("replace", replace), flag("strict", strict)
        return self._change_many(
            Op.SUBSCRIBE, SUBSCRIBE_ITEM_FIELDS, whole_items(items), on_progress, strict, replace
        )

    def update(
        self,
        id: Name,
        expression: Any = KEEP,
        *,
        dialect: str | None = None,
        metadata: Mapping[str, Any] | Keep | None = KEEP,
        enabled: bool | Keep = KEEP,
        clear_when: Any = KEEP,
        queue: str | Sequence[str] | Keep | None = KEEP,
        **window: Validity | Keep | None,
    ) -> Subscribed:
        """Replace those fields of a subscription that are given; see `Client.update`."""
        item = {
            "id": name_text(id),
            "expr": KEEP if expression is KEEP else written_form(expression, dialect),
            "metadata": metadata,
            "enabled": enabled,
            "clear_when": KEEP if clear_when is KEEP else written_condition(clear_when, dialect),
            "queue": queue,
            **window,
        }
        given = {name: value for name, value in item.items() if value is not KEEP}
        return self._change(Registry.stage_update, standard_update(given))

    def update_many(
        self,
        items: Iterable[Mapping[str, Any]],
        on_progress: Callable[[int], None] | None = None,
        *,
        strict: bool = True,
    ) -> list[Subscription | PubSubError]:
        """Replace many subscriptions; items as in `subscribe_many`, with ``id`` and without ``owner``."""
        return self._change_many(Op.UPDATE, _UPDATE_FIELDS, items, on_progress, strict)

    def unsubscribe(self, id: Name) -> None:
        """Remove a subscription; raises `UnknownIdError`."""
        with self._locks.state:
            self._table.change(Registry.stage_unsubscribe, name_text(id))

    def unsubscribe_many(self, ids: Iterable[Name], *, strict: bool = True) -> list[PubSubError | None]:
        """Remove many subscriptions; see `Client.unsubscribe_many`."""
        results: list[PubSubError | None] = []
        for chunk in chunks_of(ids):
            with self._locks.state:
                answers = self._table.change_many(Op.UNSUBSCRIBE, list(map(name_text, chunk)))
            results += [answer if isinstance(answer, PubSubError) else None for answer in answers]
        return report_refused_items(results, strict, is_removal=True)

    def unsubscribe_expired(self) -> int:
        """Remove all subscriptions whose ``valid_until`` has passed; return their number."""
        with self._locks.state:
            ids = self._table.ids[self._rows(expired=True)].tolist()
            for chunk in chunks_of(ids):
                self._table.change_many(Op.UNSUBSCRIBE, chunk)
        return len(ids)

    def _rows(self, expired: bool) -> I8:
        rows, catalogue = self._table.live_rows().astype(np.int64), self._table.registry.catalogue
        if not expired:
            return rows
        return expired_among(catalogue.columns, catalogue.counts().windows, rows, self._clock.certain_us())

    def _change(
        self, stage: Callable[[Registry, Any], Any], item: dict[str, Any], replace: bool = False
    ) -> Subscribed:
        if replace and item["id"] is None:
            raise replacing_without_id()
        with self._locks.state:
            if replace and self._has(item["id"]):
                stage, item = Registry.stage_update, self._replacement(item)
            answer = self._table.change(stage, item)
        if "warnings" in answer:
            report_findings([subscription_from(answer)], set())
        return Subscribed(answer)

    def _change_many(
        self,
        op: Op,
        fields: Fields,
        items: Iterable[Mapping[str, Any]],
        on_progress: Callable[[int], None] | None,
        strict: bool,
        replace: bool = False,
    ) -> list[Subscription | PubSubError]:
        results: list[Subscription | PubSubError] = []
        for chunk in chunks_of(items, with_wire_values):  # iterator and callback run without the lock
            checked = change_items(chunk, fields)
            for at, given in enumerate(chunk if replace else ()):
                if given.get("id") is None:
                    checked[at] = replacing_without_id()
            usable = [item for item in checked if not isinstance(item, PubSubError)]
            with self._locks.state:
                answers = self._table.change_many(op, usable)
                if replace:
                    self._replace_existing(usable, answers)
            if len(usable) < len(checked):
                rest = iter(answers)
                answers = [item if isinstance(item, PubSubError) else next(rest) for item in checked]
            results += subscriptions_from(answers)
            if on_progress is not None:
                on_progress(len(results))
        report_findings(results, set())
        return report_refused_items(results, strict)

    def _replace_existing(self, items: list[Any], answers: list[Any]) -> None:
        """Update the subscriptions whose id was taken, and put the outcomes in `answers`."""
        updates = {}
        for at, answer in enumerate(answers):
            if isinstance(answer, DuplicateIdError):
                try:
                    updates[at] = self._replacement(items[at].body())
                except CallerError as error:
                    answers[at] = error.detached()
        for at, answer in zip(updates, self._table.change_many(Op.UPDATE, [*updates.values()]), strict=True):
            answers[at] = answer

    def _replacement(self, item: dict[str, Any]) -> dict[str, Any]:
        _, _, live = self._table.registry.live(item["id"])
        return replacement(item, live.owner)

    # -- events ------------------------------------------------------------------------------------

    def match(self, event: Event, *, at: datetime | int | None = None) -> list[str]:
        """Return the ids of the subscriptions that match one event, oldest first.

        Parameters
        ----------
        event : dict, pydantic model, dataclass, named tuple, or one JSON object as bytes or text
        at : datetime or int, optional
            Time of acceptance; only with an injected clock.

        Raises
        ------
        EventError, LimitError
            The event is refused.
        """
        format, document = document_of(event)
        if self._units.pending:
            self._units.look_at(payload_from_documents(format, [document]))
        if at is not None:
            at = timestamp_of(at)
            if not self._has_injected_clock:
                raise CallerError(
                    "this engine judges validity by the system's clock",
                    seen=at,
                    remedy="Leave out `at`, or create the Engine with injected_clock=True.",
                )
        with self._locks.state:
            rows = self._matcher.match_document(format, document, self._clock.at(at))
            ids: list[str] = self._table.ids[rows].tolist()
            return ids

    def publish(
        self, batch: Any, *, at: datetime | int | None = None, ids: bool = False, strict: bool = True
    ) -> Matches:
        """Match a batch. A refused event stops no other.

        Parameters
        ----------
        batch : events, columns, a frame or JSON
            As for `Client.publish`.
        at : datetime or int, optional
            Time of acceptance; it advances an injected clock, and otherwise applies to this call alone.
        ids : bool
            Return text ids too.
        strict : bool
            If any event is refused, raise the first one's error after the others are matched; its
            ``results`` has the `Matches`. With False, return them, with the errors in `Matches.refused`.
        """
        return match_in_batches(batch, self._table.limits, lambda one: self._publish(one, at, ids), strict)

    def _publish(self, payload: Payload, at: datetime | int | None, ids: bool) -> Matches:
        table = self._table
        payload = trimmed_to(payload, table.limits.batch_size_bytes_max)
        if payload.header != self._checked_header:
            check_payload(payload.header, payload.buffers, table.limits)
            self._checked_header = payload.header if has_only_numbers(payload.header) else None
        if self._units.pending:
            self._units.look_at(payload)
        if at is not None:
            at = timestamp_of(at)
        with self._locks.state:
            clock_us = self._clock.at(at if self._has_injected_clock else None)
            now_us = clock_us if at is None or self._has_injected_clock else at
            offsets, rows, refused = self._matcher.match_batch(payload, now_us)
            return Matches(
                len(offsets) - 1,
                len(rows),
                offsets,
                table.reader.columns.handle.take(rows),
                offsets[1:] - offsets[:-1],
                {**refused, **payload.refused},
                self.generation,
                self._table.registry.version,
                table.ids.take(rows).tolist() if ids else None,
            )

    def preview(
        self,
        expression: Any,
        events: Any = None,
        *,
        dialect: str | None = None,
        examples: int = 3,
        time_limit_s: float = 5.0,
    ) -> Preview:
        """Report how a subscription would behave on `events`, or on recent ones; see `Client.preview`."""
        from pubsub_cluster.preview.run import preview  # loads the tuner's cost model

        schema, limits = self._table.schema, self._table.limits
        if events is None:
            with self._locks.state:
                payloads = iter(decode_sample(self._matcher.recent.encoded()))
        else:
            payloads = split_batch(events, limits.batch_size_bytes_max, limits.events_per_batch_max)
        return preview(
            expression_json(in_dialect(expression, dialect)), payloads, schema, limits, examples, time_limit_s
        )

    def explain(self, id: Name, event: Event, *, at: int | datetime | None = None) -> Explanation:
        """Return why a subscription matches an event or does not, now or at the time `at`.

        Raises
        ------
        UnknownIdError, EventError, LimitError
        """
        table = self._table
        if at is not None:
            at = timestamp_of(at)
        format, document = document_of(event)
        payload = payload_from_documents(format, [document])
        with self._locks.state:
            _, row, _ = self._table.registry.live(name_text(id))
            tree = explain_event(table.expressions([row])[0], payload, table.schema, table.limits)
            in_window = table.is_in_window(row, self._clock.at(None) if at is None else at)
            return Explanation(name_text(id), in_window, tree, table.is_enabled(row))

    @property
    def generation(self) -> int:
        """How many times the index has been built; if assigned, it counts on from that value."""
        return self._matcher.generation + self._generation_offset

    @generation.setter
    def generation(self, value: int) -> None:
        self._generation_offset = value - self._matcher.generation

    def rebuild(self, partition_count: int = 1) -> int:
        """Build the index now and wait for it; return its generation. Never required."""
        with self._locks.state:
            self._matcher.rebuild(partition_count)
            return self.generation

    def costliest(self, top: int = 10) -> list[dict[str, Any]]:
        """Return ``id owner ns_per_event`` of the subscriptions whose tests took most time, costliest first.

        The time covers patterns, comparisons of two attributes and checks, on the events since the index was
        last built. A small, new engine has no index yet and returns nothing; `rebuild` gives it one.
        """
        if type(top) is not int or top < 1:
            raise CallerError("`top` must be a positive integer", seen=top)
        with self._locks.state:
            found, reader = self._matcher.costliest(top), self._table.reader
            return [
                {
                    "id": reader.subscription_id(row),
                    "owner": reader.owner_name(int(reader.columns.owner[row])),
                    "ns_per_event": round(ns, 1),
                }
                for row, ns in found
            ]

    # -- listing -----------------------------------------------------------------------------------

    def __len__(self) -> int:
        """Return the number of subscriptions."""
        return self._table.registry.live_count

    def __bool__(self) -> bool:
        """Return True even when empty, so that ``engine or Engine()`` keeps the engine."""
        return True

    def __contains__(self, id: object) -> bool:
        """Return whether a subscription has this id."""
        with self._locks.state:
            return self._has(id)

    def _has(self, id: object) -> bool:
        try:
            self._table.registry.live(name_text(id))
        except CallerError:
            return False
        return True

    def __iter__(self) -> Iterator[str]:
        """Iterate over the ids as of this call, oldest first."""
        with self._locks.state:
            ids: list[str] = self._table.ids[self._table.live_rows()].tolist()
        return iter(ids)

    def subscriptions(self, *, expired: bool = False) -> Iterator[Listed]:
        """Iterate over the subscriptions as (id, handle, expression), oldest first.

        Changes after this call do not appear. With `expired`, only expired subscriptions are listed.
        """
        table = self._table
        with self._locks.state:
            rows = self._rows(expired)
            ids, handles = table.ids[rows].tolist(), table.reader.columns.handle[rows].tolist()
            return map(Listed, ids, handles, map(decoded, table.sources.take(rows.tolist())))

    def describe(self, id: Name, *, expression: bool = False) -> dict[str, Any]:
        """Return ``id handle owner valid_from valid_until metadata enabled queue set``.

        `expression` adds ``expr``, and ``clear_when`` if there is one.

        Raises
        ------
        UnknownIdError
        """
        [found] = self._described([id], expression)
        if isinstance(found, PubSubError):
            raise found
        return found

    def describe_many(
        self, ids: Iterable[Name], *, expressions: bool = False
    ) -> list[dict[str, Any] | PubSubError]:
        """Return what `describe` returns or raises, for each id."""
        return [found for chunk in chunks_of(ids) for found in self._described(chunk, expressions)]

    def _described(self, ids: list[Name], expressions: bool) -> list[dict[str, Any] | PubSubError]:
        with self._locks.state:
            return describe(self._table, ids, expressions)

    # -- files -------------------------------------------------------------------------------------

    def save(self, path: str | os.PathLike[str], *, cache: bool = True) -> None:
        """Write the schema, limits and subscriptions to one file, atomically.

        With `cache`, a large engine adds its compiled subscriptions and an index, which speed up `load`.

        Raises
        ------
        StoreError
            The file cannot be written, or another kind of file has this name.
        """
        with self._locks.saving:
            with self._locks.state:
                snapshot = saving.snapshot_of(self._table, time.time_ns() // 1_000)
                compiled = (
                    saving.cache_of(self._table, self._matcher.sample) if flag("cache", cache) else None
                )
            saving.write(Path(path), snapshot, compiled)

    @classmethod
    def load(
        cls,
        path: str | os.PathLike[str],
        *,
        limits: Limits | None = None,
        rows_max: int | None = None,
        injected_clock: bool = False,
        sampling: bool = True,
        cache: bool = True,
        tenant: str | None = None,
    ) -> Self:
        """Return a new engine from a file of `save`, or from a cluster's backup with ``full=False``.

        `limits` and `rows_max` default to the saved ones. A saved expression is loaded even if it is larger
        than `limits` allow. Without `cache`, or if the file's cache is damaged or from another release, the
        expressions are compiled again. Of a backup, only the subscriptions of `tenant` are loaded. You
        must name it, unless the backup has only the default tenant.

        Raises
        ------
        CallerError
            The file has no subscriptions of the named tenant, or `tenant` is missing.
        StoreError, LimitError
            The file is missing, damaged or of an unknown format, or its subscriptions do not fit.
        """
        file, snapshot = saving.read(Path(path))
        saved = saving.settings_of(snapshot.facts)
        if saved.rows_max is None or tenant not in (None, DEFAULT_TENANT):  # a saved engine has no tenants
            snapshot, cache = saving.of_tenant(file, snapshot, tenant), False
        if rows_max is None:
            rows_max = saved.rows_max or max(PRIVATE_ROWS_MAX, 2 * snapshot.facts["subscriptions"])
        engine = cls(saved.schema, limits or saved.limits, rows_max, injected_clock, sampling)
        # Other limits may refuse some expressions.
        is_cached = flag("cache", cache) and limits in (None, saved.limits)
        engine._matcher.loaded_layout = saving.fill(engine._table, snapshot, file if is_cached else None)
        return engine

    def __getstate__(self) -> dict[str, Any]:
        """Return what `save` writes, the clock and all plain attributes, also those of a subclass."""
        with self._locks.state:
            facts, groups = saving.snapshot_of(self._table, self._clock.last_us)
        attributes = {name: value for name, value in vars(self).items() if name not in _NOT_PICKLED}
        attributes["_generation_offset"] = self.generation
        return {"facts": facts, "groups": list(groups), "attributes": attributes}

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Become an independent copy, which builds its own index."""
        facts, attributes = state["facts"], state["attributes"]
        schema, limits, rows_max = saving.settings_of(facts)
        assert rows_max is not None
        Engine.__init__(
            self, schema, limits, rows_max, attributes["_has_injected_clock"], attributes["_sampling"]
        )
        saving.fill(self._table, saving.Snapshot(facts, state["groups"]))
        self._clock.last_us = facts["clock_us"]
        vars(self).update(attributes)
