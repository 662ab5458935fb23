"""Compiles the rules that a table's types change into layers of their own, in the driver's temporary folder.

Each stored layer is followed by its typed layers, which replace or remove rules by id and keep their handles.
So a stream binds only the rules that have changed, and its checkpoint does not depend on the columns.
"""

import dataclasses
import functools
import shutil
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import numpy as np
from pyspark.sql import SparkSession

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.schema import Attribute, Schema
from pubsub_cluster.language.subscription import ExpressionReader, decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.language.syntax.json_writer import expression_to_json
from pubsub_cluster.pipeline.building.fragments import column_linter
from pubsub_cluster.pipeline.directory import NO_ROW, REMOVED, map_directory, name_of
from pubsub_cluster.pipeline.layers import ADDED_FACT, LAYER_FACT, Layers, is_absent
from pubsub_cluster.pipeline.matching.column_types import ColumnTypes
from pubsub_cluster.pipeline.matching.local_times import LOCAL_TIMES_FACT
from pubsub_cluster.pipeline.reading.rows import Rules, expression_bytes, rows_of_changes
from pubsub_cluster.pipeline.rules.opening import PRIVATE_FACT, build_private
from pubsub_cluster.pipeline.rules.problems import InvalidRule, refused_rows
from pubsub_cluster.pipeline.storage.layouts import release, stored_changes
from pubsub_cluster.pipeline.typed.binding import Binder, Misfit, UnknownColumn
from pubsub_cluster.pipeline.typed.suspects import is_replaced, suspect_rows
from pubsub_cluster.storage.layout_folder import LayoutGeneration, map_part

Row = dict[str, Any]
_Declarations = dict[str, Attribute | None]
_TEXTS = ("expr", "clear_when")
_CODES: dict[type, str] = {Misfit: "type_mismatch", UnknownColumn: "unknown_attribute"}


class _Typed(NamedTuple):
    """The layers for one stored layout, its rules that they refuse, and those that its own build refused."""

    layouts: list[LayoutGeneration]
    misfits: list[InvalidRule]
    refused: list[InvalidRule]


_known: dict[tuple[Path, Any, ColumnTypes | None], _Typed] = {}
_lock = threading.Lock()


def typed_rules(
    rules: Layers, columns: ColumnTypes | None, spark: SparkSession | None, with_refused: bool = False
) -> tuple[Layers, list[InvalidRule]]:
    """Return the rules as they apply to some columns, and the invalid ones.

    The rules that `build` has refused count only `with_refused`, because it has reported them.
    """
    layouts: list[LayoutGeneration] = []
    invalid: list[InvalidRule] = []
    for at, layout in enumerate(rules.layouts):
        typed = _cached(layout, columns, rules.limits, spark)
        layouts += [layout, *typed.layouts]
        if own := typed.refused * (with_refused or not _is_from_build(layout)) + typed.misfits:
            names = np.array([name_of(one.id or "") for one in own], np.uint64)
            invalid += map(own.__getitem__, np.flatnonzero(is_absent(names, rules.directories_above(at))))
    named = {name for one in rules.part_facts() for name in one.attributes}
    replaced = frozenset(name for name in named if columns and is_replaced(name, columns, rules.schema))
    invalid.sort(key=lambda one: one.id or "")
    return rules._replace(layouts=tuple(layouts), replaced_names=replaced), invalid


def _is_from_build(layout: LayoutGeneration) -> bool:
    """Return whether `build` has made a layout, and so has told its caller which rules match nothing."""
    return LAYER_FACT not in layout.facts and PRIVATE_FACT not in layout.facts


def _cached(
    layout: LayoutGeneration, columns: ColumnTypes | None, limits: Limits, spark: SparkSession | None
) -> _Typed:
    with _lock:
        # A stream has deleted these layers, and with them rules that must leave the disk.
        for gone in [key for key in _known if not key[0].exists()]:
            for one in _known.pop(gone).layouts:
                release(one)
                shutil.rmtree(one.folder.parent, ignore_errors=True)
        known = _known.get(key := (layout.folder, layout.facts.get("build"), columns))
        if known is None or not all(one.folder.exists() for one in known.layouts):
            known = _known[key] = _typed(layout, columns, for_stored_rules(limits), spark)
        return known


def _typed(
    layout: LayoutGeneration, columns: ColumnTypes | None, limits: Limits, spark: SparkSession | None
) -> _Typed:
    refused = refused_rows(layout, spark)
    if columns is None:
        return _Typed([], [], list(map(InvalidRule.of, refused)))
    admitted = [] if _is_from_build(layout) else list(_admitted(refused, layout, columns))
    groups: list[tuple[_Declarations, set[str], list[Row]]] = []
    for row in [*_suspects(layout, columns, limits, spark), *admitted]:
        bound, binder = _bound(row, columns, layout.schema, limits)
        if bound == row and not binder.needs_layer and "code" not in row:
            continue
        # Rules share a layer unless they need different declarations of one attribute, or different events.
        for declarations, names, rows in groups:
            fits = all(declarations.get(name, it) == it for name, it in binder.declarations.items())
            if fits and bool(names) == bool(binder.local_times):
                declarations |= binder.declarations
                names |= binder.local_times
                rows.append(bound)
                break
        else:
            groups.append((binder.declarations, binder.local_times, [bound]))
    layouts: list[LayoutGeneration] = []
    for declarations, names, rows in groups:
        attributes = (*layout.schema.attributes, *filter(None, declarations.values()))
        facts: dict[str, Any] = {LAYER_FACT: True, ADDED_FACT: 0 if layouts else len(admitted)}
        facts |= {LOCAL_TIMES_FACT: [columns.zone, *names]} if names else {}
        schema = dataclasses.replace(layout.schema, attributes=attributes)
        layouts.append(build_private(Rules(rows, schema, limits), facts, is_delta=True)[0])
    misfits = [row for one in layouts for row in refused_rows(one, spark)]
    ids = {row["id"] for row in admitted}
    remaining = [row for row in refused if row["id"] not in ids]
    return _Typed(layouts, list(map(InvalidRule.of, misfits)), list(map(InvalidRule.of, remaining)))


def _suspects(
    layout: LayoutGeneration, columns: ColumnTypes, limits: Limits, spark: SparkSession | None
) -> Iterator[Row]:
    def is_unchanged(condition: bytes) -> bool:
        bound, binder = _bound(row := {"expr": condition.decode()}, columns, layout.schema, limits)
        return bound == row and not (binder.declarations or binder.local_times)

    handles: set[int] = set()
    for path in layout.paths:
        catalogue = map_part(path).catalogue
        rows = suspect_rows(catalogue, map_directory(path), columns, layout.schema, is_unchanged)
        handles.update(catalogue.columns.handle[rows].tolist())
    for file in stored_changes(layout, spark) if handles else ():
        for _, changes in file.groups:
            yield from rows_of_changes(one for one in changes if one.handle in handles and one.enabled)


def _bound(row: Row, columns: ColumnTypes, schema: Schema, limits: Limits) -> tuple[Row, Binder]:
    """Return a rule for these columns, or with its error, and the binder that knows what it needs."""
    binder, bound = Binder(columns, schema), dict(row)
    for key in filter(row.get, _TEXTS):
        try:
            tree = expression_from_any(decoded(written := expression_bytes(row[key])), limits)
            if (rewritten := binder.bind(tree, written)) != tree:
                bound[key] = msgspec.json.encode(expression_to_json(rewritten)).decode()
        except CallerError as error:
            code = _CODES.get(type(error), error.code)
            refused = row | {"error": f"{'in clear_when, ' * (key != 'expr')}{error}", "code": code}
            return refused, Binder(columns, schema)
    return bound, binder


def _admitted(refused: list[Row], layout: LayoutGeneration, columns: ColumnTypes) -> Iterator[Row]:
    """Yield the refused rules that are right once the columns count as declared, as `shipped = placed` is."""
    directories = functools.cache(lambda: list(map(map_directory, layout.paths)))
    handle, reader = layout.facts.get("next_handle", 1), ExpressionReader(layout.schema)
    linter = column_linter(layout.schema, (name for name, _ in columns.types))
    for row in refused:
        if row["code"] != ExpressionError.code or row["id"] is None or row["expr"] is None:
            continue
        name = np.array([name_of(row["id"])], np.uint64)
        found = ((one, one.rows_of(name)[0]) for one in directories() if one is not None)
        if any(at != NO_ROW and one.status[at] != REMOVED for one, at in found):
            continue  # a valid rule has the same id
        with suppress(CallerError):
            for text in (expression_bytes(row[key]) for key in _TEXTS if (row[key] or "").strip()):
                linter.check(reader.form_of(text), text, row["valid_from"], row["valid_until"])
            yield row | {"handle": handle, "error": None, "code": None}
            handle += 1
