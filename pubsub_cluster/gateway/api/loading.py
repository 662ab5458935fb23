"""Loads the subscriptions of a bulk request, a few thousand at a time so that other requests get their turn.

An invalid item is reported and does not affect the others. The load stops only if invalid items far outnumber
the rest, because the body is then probably the wrong file.
"""

import asyncio
import hashlib
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    PubSubError,
    error_from_dict,
)
from pubsub_cluster.calls.changes import ITEMS_PER_REQUEST, Subscription, replacing_without_id
from pubsub_cluster.calls.plans import joining
from pubsub_cluster.gateway.api.documents import subscriptions_of
from pubsub_cluster.gateway.http.conditional import ConditionalClient
from pubsub_cluster.gateway.http.responses import REPORTED_MAX, problem_of
from pubsub_cluster.language.lint.findings import COST_CODE
from pubsub_cluster.protocol.batch.payload import json_bytes

INVALID_EXCESS_MAX = 20_000
"""A load stops once it has this many more invalid items than others: it is probably the wrong file."""
COST_WARNINGS_MAX = 100
"""Warnings about speed stop once a reply has so many of any kind, which leaves room for mistakes."""


@dataclass
class LoadReport:
    """The response to a bulk load."""

    loaded: int = 0
    replaced: int = 0
    refused: int = 0
    errors: list[dict[str, Any]] = field(default_factory=list)
    warnings: list[dict[str, Any]] = field(default_factory=list)
    assigned: list[dict[str, Any]] = field(default_factory=list)

    def skip(self, reason: str) -> None:
        """Note exported rules that are left out."""
        if len(self.warnings) < REPORTED_MAX:
            self.warnings.append({"code": "skipped", "message": str(reason)})

    def add(
        self, index: int, result: Subscription | PubSubError, existed: bool = False, *, had_id: bool = True
    ) -> None:
        """Count one item."""
        if isinstance(result, PubSubError):
            self.refused += 1
            if len(self.errors) < REPORTED_MAX:
                self.errors.append({**problem_of(result), "index": index})
            return
        self.loaded += 1
        self.replaced += existed
        if not had_id and len(self.assigned) < REPORTED_MAX:
            self.assigned.append({"index": index, "id": result.id})
        for code, message in result.warnings:
            if len(self.warnings) < (COST_WARNINGS_MAX if code == COST_CODE else REPORTED_MAX):
                self.warnings.append({"code": code, "message": message, "index": index, "id": result.id})


async def load_body(
    client: ConditionalClient,
    body: bytes,
    owner: str | None,
    dialect: str | None,
    replace: bool,
    seed: str | None,
    set_name: str | None = None,
) -> LoadReport:
    """Load the items of a body, a few thousand at a time; raise the first error if none is valid.

    With a `seed`, missing ids are derived from it, so that a retry after a crash creates no duplicates.
    """
    report = LoadReport()
    size_bytes_max = (await client.hello())["limits"]["batch_size_bytes_max"]
    if not json_bytes(body).strip():
        raise CallerError("the body is empty", remedy="Send a JSON array, or one subscription per line.")
    as_it_is = set_name is None  # a member's digest must not depend on the layout of its JSON
    documents, duplicate_count = (
        enumerate(subscriptions_of(body, owner, dialect, size_bytes_max, report.skip, as_it_is)),
        0,
    )
    while part := list(islice(documents, ITEMS_PER_REQUEST)):
        if report.refused - duplicate_count > report.loaded + duplicate_count + INVALID_EXCESS_MAX:
            raise _stopped(report, part[0][0])
        items, had_id, replaceable = {}, {}, set()
        for index, (document, item) in part:
            if isinstance(item, PubSubError):
                report.add(index, item)
                continue
            if item is None:
                continue
            had_id[index] = item.get("id") is not None
            if replace and not had_id[index]:
                report.add(index, replacing_without_id())
                continue
            if seed is not None and not had_id[index]:
                item["id"] = "s-" + hashlib.sha256(f"{seed}/{index}/".encode() + document).hexdigest()[:24]
                replaceable.add(item["id"])
            elif replace and isinstance(item.get("id"), str):
                replaceable.add(item["id"])
            items[index] = item if set_name is None else joining(item, set_name)
        for index, outcome in zip(items, await client.store(list(items.values()), replaceable), strict=True):
            report.add(index, *outcome, had_id=had_id[index])
            duplicate_count += isinstance(
                outcome[0], DuplicateIdError
            )  # a load may be sent again to finish it
        await asyncio.sleep(0)  # a part without valid items has not yielded to other requests
    report.errors.sort(key=lambda error: error["index"])
    if report.errors and not report.loaded:
        raise error_from_dict({**report.errors[0], "refused": report.refused})
    return report


def _stopped(report: LoadReport, read_count: int) -> PubSubError:
    """Return the first error of a load that was given up, with what it has done."""
    first = min(report.errors, key=lambda error: error["index"])
    condition = (
        f"the load was stopped after {read_count:,} items, as the invalid ones outnumber the rest by more "
        f"than {INVALID_EXCESS_MAX:,}; {report.loaded:,} were loaded. The first error: {first['condition']}"
    )
    counts = {"loaded": report.loaded, "refused": report.refused, "stopped_at": read_count}
    error = error_from_dict(first | counts | {"condition": condition})
    del error.fields["detail"]  # it would hide the new condition
    return error
