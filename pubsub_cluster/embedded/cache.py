"""The optional part of a saved engine: its compiled catalogue and an index, which spare `load` making them.

The expressions stay the source of truth. A cache is used only by the code that wrote it, so it has no format
to migrate, and a corrected compiler takes effect at the next load.
"""

import importlib
import logging
import re
import sys
import unicodedata
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.base.errors import PubSubError, StoreError
from pubsub_cluster.base.installation import are_unchanged
from pubsub_cluster.embedded.sources import Sources
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.shm.catalogue.rows import live_rows
from pubsub_cluster.shm.index.layout import LayoutView, freeze_layout
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.layout_folder import add_part, catalogue_in, layout_in
from pubsub_cluster.storage.packed_file import PackedFile, PackedWriter
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.kernels._sources import imported_sources, source_digest

log = logging.getLogger("pubsub_cluster.engine")

# The builder would import this without the engine's lock, and a child forked then could never import it.
importlib.import_module("numpy.ma")

_NAMED_ZONE = re.compile(rb'"zone":"(?!UTC"|[+-])')


def can_be_cached(schema: Schema) -> bool:
    """Return False if constants depend on the rules of a time zone, which the system may update."""
    return not _NAMED_ZONE.search(orjson.dumps(schema.to_json()))


def compiler_key() -> list[str]:
    """Return what compiled subscriptions depend on; raises `StoreError` or `OSError`."""
    source = Path(__file__)  # this module imports the compiler and the builder
    if not are_unchanged(imported_sources(source)):
        raise StoreError("the package has changed since this process started", remedy="Restart the process.")
    return [source_digest(source), unicodedata.unidata_version, sys.byteorder]


class CacheWriter:
    """A snapshot of a table; `write` needs no lock."""

    def __init__(self, table: SubscriptionTable, sample: PayloadSample) -> None:
        registry = table.registry
        self._columns, self._counts, self._version = (
            table.reader.columns,
            registry.catalogue.counts(),
            registry.version,
        )
        self._sources, self._details, self._sample = (
            table.sources.copy(),
            registry.details.copy(),
            sample.copy(),
        )

    def write(self, file: PackedWriter) -> dict[str, Any] | None:
        """Append the cache to a file and return its facts; None if it cannot be made."""
        try:
            key = compiler_key()
            packed = pack_catalogue(self._columns, self._counts, self._version)
            reader, counts = CatalogueReader.over(packed), packed.counts
            layout = build_layout(reader, counts, self._version, self._sample.decoded(reader, counts), 1, 1)
            sources = Sources(self._sources.each(live_rows(self._columns, self._counts.rows, self._version)))
        except (PubSubError, MemoryError, OSError) as error:  # a frozen application has no source files
            log.warning("the engine is saved without a cache, so loading it will be slow: %r", error)
            return None
        add_part(file, packed, layout)
        file.add("sources", np.frombuffer(sources.encoded(), np.uint8))
        self._details.write(file)
        return {"key": key, "counts": list(counts)}


def read_cache(file: PackedFile, table: SubscriptionTable) -> LayoutView | None:
    """Fill an empty table from a file's cache and return its layout; None, with no change, if unusable."""
    facts = file.facts["cache"]
    try:
        if facts is None or facts.get("key") != compiler_key():
            log.info("%s has no cache of this release, so its expressions are compiled", file.path)
            return None
        packed, layout = catalogue_in(file, facts["counts"]), layout_in(file)
        sources, details = Sources.decoded(file.column("sources").data), Details.read(file)
    except (StoreError, OSError) as error:
        log.warning("the cache in %s is unusable, so its expressions are compiled: %s", file.path, error)
        return None
    if not table.adopt(packed, sources, details):
        return None
    # Copied, because a mapped file that is later overwritten in place would change answers.
    return freeze_layout(LayoutView._make(column.copy() for column in layout))
