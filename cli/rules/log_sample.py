"""Estimate each rule's cost per event for a dry run, using the tuner's cost model."""

from __future__ import annotations

import random
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.inputs import options_for, print_bad, print_note
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.rules.sigma_options import logsource_table

if TYPE_CHECKING:
    from pubsub_cluster.sigma_rules.rules import Rule
    from pubsub_cluster.tuner.statistics.selectivity import EventSample

SAMPLE_EVENTS = 16_384
BATCH_EVENTS = 1_024
SEED = 4_089


def expected_costs(rules: Sequence[Rule], sample: EventSample | None) -> list[float | None]:
    """Return the expected cost of each rule in nanoseconds per event; None for one a cluster would refuse.

    Parameters
    ----------
    rules : sequence of Rule
    sample : EventSample, optional
        See `pubsub_cluster.tuner.planner.subscription_cost.subscription_costs`.
    """
    from pubsub_cluster.base.limits import DEFAULT_LIMITS
    from pubsub_cluster.language.schema import EMPTY_SCHEMA
    from pubsub_cluster.language.syntax.json_form import expression_to_json
    from pubsub_cluster.registry.registry import Registry
    from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
    from pubsub_cluster.tuner.planner.subscription_cost import subscription_costs

    writer = CatalogueWriter.in_memory(max(len(rules), 1))
    registry = Registry(writer, EMPTY_SCHEMA, DEFAULT_LIMITS)
    places: list[int] = []
    with Progress("Estimating", len(rules), "rule") as bar:
        for place, rule in enumerate(rules):
            try:
                registry.stage_subscribe({"id": str(place), "expr": expression_to_json(rule.expression)})
            except PubSubError:
                continue
            registry.apply(1)  # one at a time, because staging reserves capacity pessimistically
            places.append(place)
            bar.advance(1)
        found: list[float | None] = [None] * len(rules)
        cost = subscription_costs(CatalogueReader.of(writer), writer.counts(), registry.version, sample)
        for place, each in zip(places, cost.tolist(), strict=True):
            found[place] = each
    return found


def sample_events(
    sources: Sequence[str], logsources_file: Path | None, plain_text: bool = False
) -> EventSample:
    """Return a seeded reservoir sample of normalised log events, skipping invalid lines."""
    from pubsub_cluster.protocol.batch import payload_from_dicts
    from pubsub_cluster.protocol.batch.decode import decode_payload
    from pubsub_cluster.readers import parse_line
    from pubsub_cluster.sigma_rules.events import Normaliser, with_sigma_names
    from pubsub_cluster.tuner.statistics.selectivity import BATCHES_HELD_MAX, EventSample

    table = logsource_table(logsources_file)
    normaliser = Normaliser(table.aliases)
    bad_count = 0

    events: list[dict[str, Any]] = []
    for line in _picked_lines(sources, plain_text):
        try:
            events.append(normaliser.normalise(with_sigma_names(parse_line(line) or {})))
        except PubSubError:
            bad_count += 1
    if bad_count:
        note(f"{counted(bad_count, 'line')} of the sample cannot be read.")
    sample = EventSample(max(BATCHES_HELD_MAX * BATCH_EVENTS, SAMPLE_EVENTS))
    for first in range(0, len(events), BATCH_EVENTS):
        payload = payload_from_dicts(events[first : first + BATCH_EVENTS])
        sample.add(decode_payload(payload.header, payload.buffers))
    return sample


def _picked_lines(sources: Sequence[str], plain_text: bool) -> list[bytes]:
    from pubsub_cluster.readers import Reader, ReadOptions

    chance = random.Random(SEED)
    picked: list[bytes] = []
    seen = 0
    reader = Reader(
        sources,
        options_for(ReadOptions(plain_text=plain_text), is_sigma=True),
        on_bad=print_bad,
        on_note=print_note,
    )
    with Progress("Sampling", reader.size_bytes(), "B") as bar:
        for block in reader.blocks():
            for line in block.lines:
                if not line.strip():
                    continue
                seen += 1
                if len(picked) < SAMPLE_EVENTS:
                    picked.append(line)
                elif (place := int(chance.random() * seen)) < SAMPLE_EVENTS:
                    picked[place] = line
            bar.advance(block.stored_bytes)
    return picked
