"""Tries an event without publishing it.

Matches come from the cluster's index and are complete. An index cannot find misses, so those come from a
time-limited scan with the naive matcher, which the user can continue.
"""

import asyncio
import contextlib
import time
from dataclasses import dataclass
from typing import Any

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice
from pubsub_cluster.base.errors import EventError, LimitError, UnknownIdError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.calls.highlighting import excerpts_of
from pubsub_cluster.calls.queue_outcomes import QueueOutcomes
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.api.subscriptions import present_state
from pubsub_cluster.gateway.console.expression_text import summary
from pubsub_cluster.gateway.console.listing import described, scan_step
from pubsub_cluster.language.dialects import filters_in
from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.expression import WORD_OPERATORS, And, Atom, Expression
from pubsub_cluster.language.places.passages import CONTEXT, PASSAGES
from pubsub_cluster.language.reference.explain import (
    Explained,
    atom_line,
    explain,
    miss_count,
    missed_predicates,
    tree_lines,
)
from pubsub_cluster.language.reference.highlights import Document, Highlight, marker_of
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.strings.spellings import NUMBER_END
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_documents
from pubsub_cluster.protocol.batch.previous import json_with_previous

MATCHES_SHOWN = 50
MISSES_SHOWN = 10
LINES_MAX = 60
SCAN_S_MAX = 1.5
ITEMS_PER_STEP = 500
SHORT_LIST = 16
"""If no attribute has more values than this, the cost of evaluation needs no check."""
FAILURES_SHOWN_MAX = 5


@dataclass(frozen=True)
class Trial:
    """One event, and the caller's view of the cluster."""

    client: AsyncClient
    event_json: bytes
    payload: Payload
    values: FlatEvent
    schema: Schema
    limits: Limits

    @classmethod
    async def of(cls, client: AsyncClient, event_json: str) -> Trial:
        """Read an event as the cluster would; raises `EventError`."""
        schema, limits, _ = await client.sample()
        data = event_json.encode(errors="replace")
        if previous := await client.explain_previous(data):
            data = json_with_previous(data.rstrip(), previous)
        payload = payload_from_documents("json", [data])
        [values] = await asyncio.to_thread(lambda: list(flat_events(payload, schema, limits)))
        if isinstance(values, EventError):
            raise values
        return cls(client, data, payload, values, schema, limits)

    async def matches(self, after: int) -> dict[str, Any]:
        """Return the number of matches, and with reasons a page of those after the first `after`."""
        matches = await self.client.dry_run(self.payload)
        if matches.refused:
            raise matches.refused[0]
        ids = matches.ids_of(0)
        end = after + MATCHES_SHOWN
        items = await self._with_queues(await described(self.client, ids[after:end]))
        return {"count": len(ids), "items": items, "next": end if end < len(ids) else None}

    async def nearest(self, query: str, owner: str, after: int) -> dict[str, Any]:
        """Scan the next subscriptions that contain the query's words.

        The matches among them are returned too, for a named owner and for callers who may not publish.
        """
        misses: list[dict[str, Any]] = []
        matches: list[dict[str, Any]] = []
        misses_max, missed_count = MATCHES_SHOWN if owner else MISSES_SHOWN, 0
        following: int | None = after
        scanned, match_count, deadline_s = 0, 0, time.monotonic() + SCAN_S_MAX
        while following is not None and time.monotonic() < deadline_s:
            step = await scan_step(self.client, query, owner, following, ITEMS_PER_STEP)
            following, scanned = step["next"], scanned + step["scanned"]
            ranked = await asyncio.to_thread(self._ranked, step["items"])
            states = await self._states([item["id"] for item in ranked if not item["misses"]])
            valid = {id for id, state in states.items() if state == "active"}
            match_count, missed_count = match_count + len(valid), missed_count + len(ranked) - len(valid)
            matches = [*matches, *(item for item in ranked if item["id"] in valid)][:MATCHES_SHOWN]
            misses += [item for item in ranked if item["id"] not in valid]
            misses = sorted(misses, key=lambda item: (item["misses"], -item["conditions"]))[:misses_max]
        return {
            "misses": await self._with_queues(misses),
            "matches": await self._with_queues(matches),
            "match_count": match_count,
            "miss_count": missed_count,
            "next": following,
            "scanned": scanned,
        }

    async def _with_queues(self, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Explain some matches or misses, and add the state of each and what the queues would do with it."""
        results = await asyncio.to_thread(self._explained, items)
        states = await self._states([item["id"] for item in items])
        for result in results:
            result["state"] = states.get(result["id"], "active")
            with contextlib.suppress(UnknownIdError, LimitError):  # removed meanwhile, or too large to send
                holds = not result["misses"]
                queues = await self.client.explain_queues(result["id"], self.event_json, holds=holds)
                result |= (queues or QueueOutcomes()).to_json()
        return results

    async def _states(self, ids: list[str]) -> dict[str, str]:
        described = await self.client.describe_many(ids)
        return {one["id"]: present_state(one) for one in described if isinstance(one, dict)}

    def _ranked(self, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Add ``misses`` and ``conditions``: missing one condition of five is nearer than one of one."""
        return [
            item
            | {
                "misses": miss_count(tree, self.values, self.schema),
                "conditions": len(tree.children) if isinstance(tree, And) else 1,
            }
            for item, tree in zip(items, self._trees(items), strict=True)
        ]

    def _explained(self, items: list[dict[str, Any]]) -> list[dict[str, Any]]:
        results, trees = [], self._trees(items)
        for item, tree in zip(items, trees, strict=True):
            explained = explain(tree, self.values, self.schema)
            lines = tree_lines(explained)
            if len(lines) > LINES_MAX:
                lines[LINES_MAX:] = ["... `pubsub-cluster explain` shows the rest"]
            results.append(
                {name: item.get(name) for name in ("id", "owner", "misses", "conditions")}
                | {"lines": lines, "failures": failures(explained), "passages": []}
                | {"expression": summary(item["expr"], self.limits)}
                | {"has_search": any(one["dialect"] == "search" for one in filters_in(item["expr"]))}
            )
        event = decode_json(self.event_json)
        document = Document(event, self.schema, self.limits)
        with contextlib.suppress(OutOfTime), TimeSlice(SCAN_S_MAX):  # the others still have their lines
            for result, tree in zip(results, trees, strict=True):
                result["passages"] = passages(event, document.highlights([marker_of(tree, self.schema)]))
        return results

    def _trees(self, items: list[dict[str, Any]]) -> list[Expression]:
        """Parse expressions; raise `LimitError` if evaluating them would hold up other callers."""
        longest = max(map(len, self.values.values()), default=0)
        if longest <= SHORT_LIST:
            return [expression_from_any(item["expr"], self.limits) for item in items]
        from pubsub_cluster.preview.run import STEPS_PER_S, Candidate  # slow: loads the tuner's cost model

        candidates = [
            Candidate(expression_json(item["expr"]), self.schema, self.limits, is_stored=True)
            for item in items
        ]
        steps = sum(candidate.steps(longest) for candidate in candidates)
        remedy = "Shorten the event's lists, or use `pubsub-cluster explain`."
        check_limit(
            "explain_steps_max", steps, int(STEPS_PER_S * SCAN_S_MAX), "comparisons to explain", remedy
        )
        return [candidate.tree for candidate in candidates]


def passages(event: Any, highlights: list[Highlight]) -> list[dict[str, Any]]:
    """Return excerpts as pieces, of which every second is marked; the page never parses HTML."""
    return [
        {"attribute": attribute, "pieces": pieces}
        for attribute, pieces in excerpts_of(event, highlights, None, CONTEXT, PASSAGES, FAILURES_SHOWN_MAX)
    ]


def failures(explained: Explained) -> list[str]:
    """Return a line for each of the first conditions that would have to change."""
    return [_failure(one) for one in missed_predicates(explained)[:FAILURES_SHOWN_MAX]]


def _failure(node: Explained) -> str:
    atom = node.expression
    if not (isinstance(atom, Atom) and atom.operator in WORD_OPERATORS):
        return f"{'NOT ' if node.holds else ''}{atom_line(node)}"
    words = str(atom.value).removesuffix(NUMBER_END)
    return (
        f"“{words}” is excluded: {''.join(node.found.values())}" if node.holds else f"“{words}” is not found"
    )
