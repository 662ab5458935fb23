"""Keeps subscriptions and queues consistent, and lets alerts outlast a change that is no edit.

A subscription may name only queues that exist and accept its owner, and such a queue must stay so.
"""

import contextlib
import time
from functools import cache
from itertools import compress

import numpy as np
from msgspec.structs import replace

from pubsub_cluster.base.errors import CallerError, PubSubError, UnknownQueueError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import tenant_of, unqualified
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.storage.summary_reader import SummaryReader
from pubsub_cluster.language.compiler.meaning import have_same_meaning
from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.subscription import Form, owned_form
from pubsub_cluster.protocol.queues import QueueSettings
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.row_summaries import checksums_of
from pubsub_cluster.registry.row_table import LiveSubscription
from pubsub_cluster.storage.change_groups import Change

STEP_ROWS, COUNTING_S_MAX = 2_048, 2.0


class Addressing:
    """Takes part in the registry's staging.

    Attributes
    ----------
    coming : dict of Queue to QueueSettings or None
        The settings that are being stored, or None for a deletion. New subscriptions must fit these too.
    """

    def __init__(self, registry: Registry, summaries: SummaryReader, queues: Queues) -> None:
        self._registry, self._summaries, self._queues = registry, summaries, queues
        self.coming: dict[Queue, QueueSettings | None] = {}
        registry.staging.check_queues, registry.staging.carry_over = self.check_queues, self.carry_over

    def check_queues(self, owner: str, names: tuple[str, ...]) -> None:
        """Raise unless these queues accept a qualified owner. One error serves both causes, so none leaks."""
        for name in names:
            queue = self._queues.named(tenant_of(owner), name)
            if queue is None or not (queue.is_open and self._accepts(queue, owner)):
                raise UnknownQueueError(
                    "no queue with this name accepts the subscription's owner",
                    seen=name,
                    remedy="Create the queue first, or see its `owners` and `owner_prefix`.",
                )

    def _accepts(self, queue: Queue, owner: str) -> bool:
        if queue in self.coming and not _accepted(self.coming[queue], {unqualified(owner)}):
            return False
        return queue in self._queues.taking_all(queue.tenant) or queue in self._queues.taking(owner)

    def check_change(self, queue: Queue, settings: QueueSettings | None) -> None:
        """Raise `CallerError` if new settings, or a deletion, would take a queue from a subscription."""
        before = queue.defined.settings
        if settings and (settings.owners, settings.owner_prefix) in (
            (None, None),
            (before.owners, before.owner_prefix),
        ):
            return
        if not _accepted(settings, self._owners_naming(queue)):
            raise CallerError(
                "subscriptions name this queue, and would lose it",
                seen=queue.name,
                remedy="Give them another `queue` first, or remove them.",
            )

    def _owners_naming(self, queue: Queue) -> set[str]:
        registry = self._registry
        owners = {one.owner for one in registry.staged_changes() if queue.name in one.queue}
        if (counts := registry.details.queue_counts.get(queue.tenant)) and counts[queue.name]:
            columns, size, summaries = (
                registry.catalogue.columns,
                registry.catalogue.counts().rows,
                registry.summaries(),
            )
            has_name = np.array([queue.name in names for names in summaries.queue_lists])
            chosen = has_name[summaries.queues[:size]] & (columns.removed_version[:size] == 0)
            owners.update(map(registry.reader.owner_name, np.unique(columns.owner[:size][chosen]).tolist()))
        return {unqualified(one) for one in owners if tenant_of(one) == queue.tenant}

    def count_taken(self, queue: Queue) -> Steps[dict[str, int]]:
        """Return how many subscriptions name a queue, and how many more it takes because they name none.

        Nothing indexes the latter, so they are counted for a limited time. Then ``is_complete`` is false.
        """
        registry, end_s = self._registry, time.monotonic() + COUNTING_S_MAX
        reader, size, first, count = registry.reader, registry.catalogue.counts().rows, 0, 0

        @cache
        def accepts(number: int) -> bool:
            owner = reader.owner_name(number)
            return tenant_of(owner) == queue.tenant and self._accepts(queue, owner)

        while first < size and reader is registry.reader and time.monotonic() < end_s:
            columns, rows = registry.catalogue.columns, slice(first, min(first + STEP_ROWS, size))
            chosen = (registry.summaries().queues[rows] == 0) & (columns.removed_version[rows] == 0)
            owners, counts = np.unique(columns.owner[rows][chosen], return_counts=True)
            first, count = rows.stop, count + sum(compress(counts.tolist(), map(accepts, owners.tolist())))
            yield None
        naming = registry.details.queue_counts.get(queue.tenant)
        return {"naming": naming[queue.name] if naming else 0, "others": count, "is_complete": first == size}

    def carry_over(self, change: Change, form: Form, live: LiveSubscription, staged: Change | None) -> Change:
        """Return an update with the `checksum` and `since` that it inherits if its rule stays the same."""
        if not self._queues.filtering_count(tenant_of(change.owner)):
            return change
        registry = self._registry
        with contextlib.suppress(PubSubError):  # what cannot be read counts as edited: a repeat beats a miss
            rows = np.array(registry.rows_of([change.subscription_id]), np.int32)
            if staged is None and live.enabled:
                before = registry.reader.normal_form(rows.item())
            else:
                expression = registry.expression_of(rows.item()) if staged is None else staged.expression
                stored = registry.staging.expressions.stored_form_of(expression or b"")
                before = unnumbered(owned_form(stored, change.owner))
            if not have_same_meaning(before, unnumbered(owned_form(form, change.owner))):
                return change
            if staged is None:
                summaries = registry.summaries()
                self._summaries.read(rows[summaries.checksum[rows] == 0])
                checksum, since = summaries.checksum[rows].item(), summaries.since[rows].item()
            else:
                checksum, since = checksums_of([staged])[0], staged.since or staged.version
            until_us = INT64_MAX if live.valid_until is None else live.valid_until
            was_on = live.enabled and registry.linter.clock_us() < until_us
            return replace(change, checksum=checksum, since=since * was_on)
        return change


def _accepted(settings: QueueSettings | None, owners: set[str]) -> bool:
    if settings is None or settings.owners is not None:
        return owners.issubset(settings.owners or () if settings else ())
    return all(one.startswith(settings.owner_prefix or "") for one in owners)
