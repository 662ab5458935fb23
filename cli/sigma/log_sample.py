"""Samples log events for the cost estimates of a Sigma dry run."""

import random
from collections.abc import Iterator, Sequence
from pathlib import Path

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.cli.common import note
from pubsub_cluster.cli.inputs import options_for, print_bad, print_note
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.sigma.options import logsource_table
from pubsub_cluster.language.events import FlatEvent, event_reader
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.readers import Reader, ReadOptions, parse_line
from pubsub_cluster.readers.containers import Input
from pubsub_cluster.sigma_rules.events import Normaliser, with_sigma_names

SAMPLE_EVENTS = 16_384
SEED = 4_089


def sample_events(
    sources: Sequence[Input], logsources_file: Path | None, plain_text: bool
) -> Iterator[FlatEvent]:
    """Yield a seeded reservoir sample of normalised log events, skipping invalid lines."""
    normaliser = Normaliser(logsource_table(logsources_file).aliases, objects=None)
    reader = event_reader(EMPTY_SCHEMA, DEFAULT_LIMITS)
    bad_count = 0
    for line in _picked_lines(sources, plain_text):
        try:
            yield reader.flatten(normaliser.normalise(with_sigma_names(parse_line(line) or {})))
        except PubSubError:
            bad_count += 1
    if bad_count:
        note(f"{counted(bad_count, 'line')} of the sample cannot be read.")


def _picked_lines(sources: Sequence[Input], plain_text: bool) -> list[bytes]:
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
