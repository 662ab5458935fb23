"""Stores the schema with the subscriptions, whose meaning depends on it.

The stored schema is used when none is given or when it extends the given one. Any other schema is refused
while subscriptions created under the stored one exist.
"""

from dataclasses import replace

import orjson

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.schema.extensions import is_extension


def with_stored_schema(config: ClusterConfig, store: ChangeLog) -> ClusterConfig:
    """Return `config` with the effective schema, and store that schema.

    Raises
    ------
    StartError
        The given schema conflicts with that of the stored subscriptions.
    """
    stored = store.stored_schema()
    schema = None if stored is None else Schema.from_json(orjson.loads(stored))
    is_taken = schema is not None and (config.schema == EMPTY_SCHEMA or is_extension(schema, config.schema))
    if schema is None or (store.is_empty() and not is_taken):
        store.keep_schema(orjson.dumps(config.schema.to_json()).decode())
        return config
    if not is_taken:
        raise StartError(
            "the data directory's subscriptions were created with a different schema",
            seen=sorted(_differences(config.schema, schema)),
            limit="the stored schema, or none given",
            remedy="Start without a schema to use the stored one, or load into a new directory.",
        )
    return replace(config, schema=schema)


def _differences(given: Schema, stored: Schema) -> set[str]:
    """Return the names of the attributes that differ."""
    names = set(given.names) | set(stored.names)
    found = {name for name in names if given.get(name) != stored.get(name)}
    return found if given.closed == stored.closed else found | {"(closed)"}
