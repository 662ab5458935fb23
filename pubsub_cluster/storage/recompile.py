"""Compiles a catalogue again from the stored changes.

The compiled form of rules may differ between releases, but the format of changes does not depend on the
release. A layout folder that another release wrote can therefore still be used.
"""

from collections.abc import Iterable

from pubsub_cluster.base.progress import Progress
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import PAUSED, ExpressionReader
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_catalogue
from pubsub_cluster.storage.change_groups import Change, new_rows

CAPACITY_ROWS_MIN = 1 << 24
"""Generous because rows may have many literals and untouched pages cost no memory."""


def recompile(groups: Iterable[list[Change]], row_count: int, schema: Schema) -> PackedCatalogue:
    """Return the catalogue of `row_count` subscribe changes, sorted by handle."""
    writer = CatalogueWriter.in_memory(max(row_count, CAPACITY_ROWS_MIN))
    reader = ExpressionReader(schema)
    progress = Progress("compiling the rules of a layout folder", row_count)
    for changes in groups:
        forms = [
            reader.stored_form_of(one.expression or b"") if one.enabled else PAUSED
            for one in progress.over(changes)
        ]
        writer.append_rows(new_rows(changes, forms))
    return pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 0)
