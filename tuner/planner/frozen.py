"""Translates frozen tables, given by attribute name, into a layout's numbering."""

from collections.abc import Iterable

from pubsub_cluster.language.readings import shown_name
from pubsub_cluster.tuner.messages import FrozenTable
from pubsub_cluster.tuner.model.configuration import BY_CELL, BY_LABEL, Configuration, TableSchema
from pubsub_cluster.tuner.model.slices import equal_slices
from pubsub_cluster.tuner.model.work import BuildInput


def frozen_configuration(frozen: Iterable[FrozenTable], work: BuildInput) -> Configuration:
    """Return the configuration for tables that were chosen for an earlier layout.

    Schemas and slice counts are kept; slice boundaries are recomputed. A table is skipped while one of its
    attributes is unused or has too few labels to slice.

    Parameters
    ----------
    frozen : iterable of FrozenTable
    work : BuildInput
    """
    layout: dict[str, list[int]] = {}  # an attribute, and then the hidden one that has its ranges
    for number, name in sorted(enumerate(work.attribute_names), key=lambda one: one[1] != shown_name(one[1])):
        layout.setdefault(shown_name(name), []).append(number)
    first: list[tuple[int, ...]] = [()] * len(work.attribute_names)
    schemas = set()
    for table in frozen:
        if not all(name in layout for name in table.attributes):
            continue
        named = zip(table.attributes, table.slices, strict=True)
        parts = sorted({layout[name][-1 if count else 0]: count for name, count in named}.items())
        for attribute, count in parts:
            if count and not first[attribute]:
                begin, stop = work.spaces.label_start[attribute : attribute + 2].tolist()
                first[attribute] = tuple(
                    equal_slices(work.statistics.label[begin:stop].cumsum(), count).tolist()
                )
        if all(not count or len(first[attribute]) > 1 for attribute, count in parts):
            attributes = tuple(attribute for attribute, _ in parts)
            schemas.add(TableSchema(attributes, tuple(BY_CELL if count else BY_LABEL for _, count in parts)))
    used = {a for schema in schemas for a, cell in zip(*schema, strict=True) if cell == BY_CELL}
    cut = tuple(slices if attribute in used else () for attribute, slices in enumerate(first))
    return Configuration(tuple(sorted(schemas)), cut if used else ())
