"""A subscription's record as the columns of a table."""

from __future__ import annotations

from typing import Any

import msgspec

from pubsub_cluster.language.record import Record


def columns_of(record: Record) -> dict[str, Any]:
    """Return the fields by name, with the metadata as JSON text."""
    return msgspec.structs.asdict(record) | {"metadata": record.metadata and record.metadata.decode()}
