"""Collects the workers' reports on lookup methods and matching cost.

Workers occasionally sample a few events and count probes, clusters and candidates per table. Summed over
shards and weighted by the tuner's cost constants, these give an observed cost to compare with the estimate.
"""

from dataclasses import dataclass, field
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.workers.messages import AttributeLookup, Observed

KINDS = 3
"""Probes, places (clusters found), candidates."""
NEGLIGIBLE_NS = 100.0  # less than reading an event


def _prices(constants: dict[str, float]) -> F8:
    return np.array([constants["probe_ns"], constants["cluster_ns"], constants["entry_ns"]])


def cost_ratio_of(work: F8, summary: dict[str, Any]) -> float | None:
    """Return the cost of one event's work, by kind, divided by a layout's expected cost if that is known."""
    if not summary.get("constants"):
        return None
    cost_ns = float(work @ _prices(summary["constants"]))
    return cost_ns / max(float(summary["expected_cost_per_event"]), NEGLIGIBLE_NS)


@dataclass(slots=True)
class _Shard:
    """Sums of one shard."""

    event_count: int
    work: F8  # [T + 1, KINDS]; the last line is that of the slots
    latest: F8  # [KINDS], per event of the last report


@dataclass(slots=True)
class LayoutReports:
    """Reports on the active generation, and on one that is being attached.

    Attributes
    ----------
    generation : int
        Of `lookups`.
    lookups : list of AttributeLookup
        Label lookup method per attribute; truncated if there are many.
    """

    generation: int = 0
    lookups: list[AttributeLookup] = field(default_factory=list)
    _observed: dict[int, dict[int, _Shard]] = field(default_factory=dict)  # by generation and shard

    def attached(self, generation: int, lookups: list[AttributeLookup]) -> None:
        """A worker has mapped a generation; every worker looks values up in the same way."""
        # A worker that still compiles reports no lookups, and reports again when it has them.
        if generation > self.generation or (generation == self.generation and lookups):
            self.generation, self.lookups = generation, lookups
            self._observed = {
                number: found for number, found in self._observed.items() if number >= generation - 1
            }

    def observed(self, shard_idx: int, message: Observed) -> None:
        """Add what a worker has counted."""
        work = np.array(message.work, np.float64).reshape(-1, KINDS)
        shards = self._observed.setdefault(message.generation, {})
        sums = shards.get(shard_idx)
        latest = work.sum(axis=0) / max(message.event_count, 1)
        if sums is None or sums.work.shape != work.shape:
            shards[shard_idx] = _Shard(message.event_count, work, latest)
        else:
            sums.event_count += message.event_count
            sums.work += work
            sums.latest = latest

    def cost_ratio(self, summary: dict[str, Any]) -> float | None:
        """Return the latest observed cost of a layout divided by its expected cost, if both are known."""
        shards = self._observed.get(summary.get("generation", -1))
        if not shards:
            return None
        return cost_ratio_of(np.sum([shard.latest for shard in shards.values()], axis=0), summary)

    def forget_observed(self) -> None:
        """Discard the observations after the shard count changes."""
        self._observed.clear()

    def encoder(self) -> dict[str, str]:
        """Describe each attribute's lookup method for ``status``."""
        words = {}
        for name, numbers, number_count, texts, text_count in self.lookups:
            kinds = [("numbers", numbers, number_count), ("texts", texts, text_count)]
            words[name] = (
                ", ".join(f"{kind} by {method} ({count:,})" for kind, method, count in kinds if count)
                or "presence"
            )
        return words

    def priced(self, summary: dict[str, Any]) -> dict[str, Any]:
        """Return a layout's summary with what was observed of it, nanoseconds per event.

        Parameters
        ----------
        summary : dict
            Of `tuner.report.summarise`, with ``constants``; without a report on it, it is returned as it is.
        """
        shards = self._observed.get(int(summary.get("generation", -1)), {})
        constants = summary.get("constants")
        if not shards or not constants:
            return summary
        per_event = np.sum([found.work / max(found.event_count, 1) for found in shards.values()], axis=0)
        cost = per_event @ _prices(constants)
        tables = [
            {
                **found,
                "observed_cost": round(float(cost[found["table"]]), 2),
                "observed_probes": round(float(per_event[found["table"], 0]), 3),
                "observed_places": round(float(per_event[found["table"], 1]), 3),
                "observed_candidates": round(float(per_event[found["table"], 2]), 3),
            }
            for found in summary.get("tables", [])
            if found["table"] < len(cost) - 1
        ]
        return {
            **summary,
            "observed_events": max(found.event_count for found in shards.values()),
            "observed_cost_per_event": round(float(cost.sum()), 2),
            "observed_cost_of_slots": round(float(cost[-1]), 2),
            "tables": tables,
        }
