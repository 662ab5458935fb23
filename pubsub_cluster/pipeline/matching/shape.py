"""Decides on the driver which columns a matching result has."""

from typing import NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T
from pyspark.sql.pandas.types import to_arrow_type

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.layers import Indexed, layers_of
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    ID_COLUMN,
    KEY_COLUMN,
    PLURALS,
    REJECT_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    TALLY_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.matching.rule_metadata import read_metadata
from pubsub_cluster.protocol.envelopes import check_envelope

_ADDED_BY_STREAMS = ("outcome", "batch_id", "generation")


class Shape(NamedTuple):
    """The optional columns of a result; see `match_events`. `tally` adds the rows of `TALLY_COLUMN`.

    A result that `is_bare` is for `match`. It has no event ids, no rejects, and no handles beside ids.
    """

    ids: bool = False
    owners: bool = False
    metadata: bool = False
    per_event: bool = False
    entries: bool = False
    tally: bool = False
    is_keyed: bool = False
    is_bare: bool = False

    @property
    def details(self) -> tuple[str, ...]:
        """The keys of `PLURALS` that the result has."""
        has_handles = not (self.is_bare and self.ids)
        wanted = {"handle": has_handles, "id": self.ids, "owner": self.owners, "metadata": self.metadata}
        return tuple(name for name in PLURALS if wanted[name])

    @property
    def detail_columns(self) -> dict[str, str]:
        """The `details` by the names of their columns."""
        return {PLURALS[name] if self.per_event else name: name for name in self.details}

    def result_type(self, events: EventInput, generation: Indexed) -> T.StructType:
        """Return the result's columns; raises `CallerError` if a kept column has the name of another."""
        fields = [T.StructField(ID_COLUMN, events.id_type)] * (not self.is_bare)
        if self.entries:
            fields.append(T.StructField(ENTRY_COLUMN, T.IntegerType()))
        for name in self.details:
            kind = T.LongType() if name == "handle" else T.StringType()
            # Handles change with each build. Spark stores a column's metadata in the Parquet footer.
            origin = {"generation": generation.generation} if name == "handle" else None
            if self.per_event:
                fields.append(T.StructField(PLURALS[name], T.ArrayType(kind), metadata=origin))
            else:
                fields.append(T.StructField(name, kind, metadata=origin))
        if self.is_keyed:
            fields += [T.StructField(name, T.StringType()) for name in (KEY_COLUMN, STATE_COLUMN)]
            fields.append(T.StructField(SEQUENCE_COLUMN, T.LongType()))
        for source, name in events.needs.keep.items():
            taken = {
                *(field.name.lower() for field in fields),
                REJECT_COLUMN,
                *_ADDED_BY_STREAMS * self.tally,
            }
            if name.lower() in taken:
                raise CallerError(
                    "a kept column has the same name as a column of the result",
                    seen=name,
                    remedy=f'Rename it: keep={{"{source}": "its_{name}"}}, or --keep '
                    + shell_word(f"{source}=its_{name}"),
                )
            fields.append(T.StructField(name, events.kept_types.get(source, T.StringType())))
        fields += [T.StructField(REJECT_COLUMN, T.StringType())] * (not self.is_bare)
        return T.StructType(fields + [T.StructField(TALLY_COLUMN, T.LongType())] * self.tally)

    def rows(self, events: EventInput, generation: Indexed) -> ResultRows:
        """Return the object with which workers make rows of `result_type`."""
        schema = arrow_schema(self.result_type(events, generation))
        metadata = (
            read_metadata(layers_of(generation), events.feeds[0].frame.sparkSession) if self.metadata else ()
        )
        return ResultRows(schema, self.details, self.per_event, metadata)

    def merged(self, result: DataFrame) -> DataFrame:
        """Merge the rows that an event has from each bundle of a catalogue into one."""
        if result.isStreaming:
            raise CallerError(
                "`per_event` on a streaming DataFrame needs a catalogue that fits into a host's memory",
                remedy="Use `match_stream`, or raise `room_bytes`.",
            )
        arrays = [PLURALS[name] for name in self.details]
        keys = [ID_COLUMN, *[ENTRY_COLUMN] * self.entries]
        others = [name for name in result.columns if name not in (*keys, *arrays)]
        apart = F.when(F.col(ID_COLUMN).isNull(), F.monotonically_increasing_id())  # also rejects and tallies
        groups = result.withColumn("__psc_apart", apart).groupBy(*keys, "__psc_apart")
        zipped = F.sort_array(F.flatten(F.collect_list(F.arrays_zip(*arrays)))).alias("__psc_all")
        merged = groups.agg(zipped, *(F.first(column_named(name)).alias(name) for name in others))
        return merged.select(
            [
                F.when(F.size("__psc_all") > 0, F.col(f"__psc_all.{field.name}")).alias(
                    field.name, metadata=field.metadata
                )
                if field.name in arrays
                else column_named(field.name)
                for field in result.schema
            ]
        )


def arrow_schema(columns: T.StructType) -> pa.Schema:
    """Return the schema in which a worker returns these columns."""
    return pa.schema([(field.name, to_arrow_type(field.dataType, timezone="UTC")) for field in columns])


def opens_envelopes(events: EventInput, envelope: str | None) -> bool:
    """Return whether the option `envelope` opens any; raises `CallerError` if it cannot apply."""
    check_envelope(envelope)
    if envelope in (None, "none"):
        return False
    if events.columns is not None:
        raise CallerError(
            "envelopes are opened only in JSON events, and these events are the rows of a table",
            seen=envelope,
            remedy="Read the files as NDJSON, or name a column of JSON text with `json`.",
        )
    return True
