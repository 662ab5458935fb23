"""Creates registries and describes their content."""

from typing import Any

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.store import _SYMBOLS
from pubsub_cluster.shm.segments.column_plan import length_in

EXPR = {"attr": "x", "op": "=", "value": 1}


def content(registry: Registry) -> list[Any]:
    """Return all columns of the catalogue, each as far as it is filled."""
    columns, counts = CatalogueReader.of(registry.catalogue).columns, registry.catalogue.counts()
    lengths = counts._asdict()
    named = zip(columns._fields, columns, strict=True)
    return [
        counts,
        *((name, column[: length_in(_SYMBOLS[name], lengths)].tolist()) for name, column in named),
    ]


def new_registry() -> Registry:
    return Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
