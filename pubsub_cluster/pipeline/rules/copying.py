"""Writes a layout folder from `CompiledRules`, on the driver. It holds only some of the texts at once."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from pyspark.sql import SparkSession

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.building import generations
from pubsub_cluster.pipeline.building.fragments import FRAGMENT_ROWS, FRAGMENT_SIZE_BYTES
from pubsub_cluster.pipeline.building.job import part_count_for
from pubsub_cluster.pipeline.building.parts import index_part, merge
from pubsub_cluster.pipeline.layers import LAYER_FACT
from pubsub_cluster.pipeline.rules.changes import Form
from pubsub_cluster.pipeline.rules.compiled import CompiledRules
from pubsub_cluster.pipeline.storage.files import Location, writing_into
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.rows import clause_ranges
from pubsub_cluster.storage.change_groups import Change, text_size_bytes
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.layout_folder import ChangesInfo, LayoutGeneration, map_changes, write_changes
from pubsub_cluster.storage.recompile import recompile

_NO_ROWS = np.zeros(0, np.int32)


class _Run(NamedTuple):
    """A file of changes, the cluster's rows of its rules, and the rules that had to be compiled instead."""

    file: ChangesInfo
    rows: I4
    expired: PackedCatalogue | None


def copy_rules(
    rules: CompiledRules,
    form: Form,
    root: Location,
    spark: SparkSession,
    keep: Callable[[list[Change]], None],
) -> int:
    """Write a layer's layout, pass all its rules to `keep`, and count them; raises `NotSharedError`."""
    number, target = generations.begin(root)
    with writing_into(target) as folder:
        runs, groups, next_handle = list[_Run](), rules.groups(form.limits), 1
        while some := _next_groups(groups):
            for _, changes in some:
                keep(changes)
                next_handle = changes[-1].handle + 1
            runs.append(_write_run(rules, some, folder / f"changes-{len(runs):05d}.packed", form.schema))
            del some  # before the next ones are read
        count, parts, summaries = sum(one.file.subscriptions for one in runs), [], []
        for at, (own, packed) in enumerate(_parts(rules, runs, spark)):
            stored = (group for one in own for _, group in map_changes(folder / one.file.file).groups)
            part, summary = index_part(packed, stored, folder / f"part-{at:05d}.packed", count)
            parts.append(part)
            summaries.append(summary)
    facts = generations.facts_of(count, next_handle, form.limits, summaries)
    facts |= {LAYER_FACT: True, "parts_by": "ranges of handles"}
    files = tuple(one.file for one in runs)
    generations.publish(root, LayoutGeneration(folder, number, form.schema, tuple(parts), facts, files))
    return count


def _next_groups(groups: Iterator[tuple[I4, list[Change]]]) -> list[tuple[I4, list[Change]]]:
    """Take the groups for one file."""
    taken, count, size_bytes = [], 0, 0
    for rows, changes in groups:
        taken.append((rows, changes))
        count, size_bytes = count + len(rows), size_bytes + sum(map(text_size_bytes, changes))
        if count >= FRAGMENT_ROWS or size_bytes >= FRAGMENT_SIZE_BYTES:
            break
    return taken


def _write_run(
    rules: CompiledRules, groups: Sequence[tuple[I4, list[Change]]], path: Path, schema: Schema
) -> _Run:
    columns, rows = rules.catalogue.columns, np.concatenate([rows for rows, _ in groups])
    changes, details = [one for _, group in groups for one in group], Details()
    details.follow(changes)
    file = write_changes(path, (group for _, group in groups), columns.handle[rows], details)
    # A cluster drops the clauses of expired rules, but a stream may match at an earlier time.
    is_expired = np.array([one.enabled and one.valid_until is not None for one in changes])
    is_expired &= clause_ranges(columns, rows)[1] == 0
    expired = list(itertools.compress(changes, is_expired))
    return _Run(file, rows[~is_expired], recompile([expired], len(expired), schema) if expired else None)


def _parts(
    rules: CompiledRules, runs: Sequence[_Run], spark: SparkSession
) -> Iterator[tuple[Sequence[_Run], PackedCatalogue]]:
    """Yield the runs and the catalogue of each part. There are several if an executor cannot hold all."""
    whole = _catalogue_of(rules, runs)
    count = min(part_count_for(spark, sum(one.nbytes for one in whole.columns.values())), len(runs))
    if count <= 1:
        yield runs, whole
        return
    del whole
    for at in range(count):
        own = runs[at * len(runs) // count : (at + 1) * len(runs) // count]
        yield own, _catalogue_of(rules, own)


def _catalogue_of(rules: CompiledRules, runs: Sequence[_Run]) -> PackedCatalogue:
    copied = rules.packed(np.concatenate([_NO_ROWS, *[one.rows for one in runs]]))
    expired = [one.expired for one in runs if one.expired is not None]
    return merge([(one, None) for one in (copied, *expired)]) if expired else copied
