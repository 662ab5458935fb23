"""Ties a stream's output folder to its query, because another query would replace its micro-batches."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

import orjson

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.paths import local_path
from pubsub_cluster.pipeline.output_kinds import CHECKPOINT, STREAM
from pubsub_cluster.pipeline.outputs import check_output, check_outside
from pubsub_cluster.pipeline.storage.files import Location, create, highest_number, locate_table
from pubsub_cluster.pipeline.storage.remote import ConnectPath

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

QUERY_FILE = "_query_id"


def check_stream_outputs(
    output: str | Path, checkpoint: str | Path, inputs: list[str | Path], spark: SparkSession | None = None
) -> None:
    """Check both folders of a stream as `check_output` does, and that they belong together."""
    check_output(output, STREAM, inputs, spark)
    check_output(checkpoint, CHECKPOINT, inputs, spark)
    check_outside(output, inputs)
    if spark is not None or None not in (local_path(output), local_path(checkpoint)):
        _is_claimed(locate_table(output, spark), locate_table(checkpoint, spark))


def claim(output: Location, checkpoint: Location) -> None:
    """Record the running query in its output; raises `CallerError` if another one was first."""
    if isinstance(output, ConnectPath) or _is_claimed(output, checkpoint):
        return
    with contextlib.suppress(FileExistsError):
        create(output / QUERY_FILE, query_id(checkpoint).encode())
    _is_claimed(output, checkpoint)


def query_id(checkpoint: Location) -> str:
    """Return the id that Spark gave a checkpoint's query; empty before its first start."""
    try:
        return str(orjson.loads((checkpoint / "metadata").read_bytes())["id"])
    except FileNotFoundError:
        return ""
    except ValueError, KeyError, TypeError:
        raise StoreError(
            "the checkpoint is damaged",
            seen=str(checkpoint / "metadata"),
            remedy="Restore it, or give a new checkpoint and a new output.",
        ) from None


def has_begun(checkpoint: Location) -> bool:
    """Return whether a checkpoint has a micro-batch. Before that, a power loss may have torn its id."""
    return highest_number(checkpoint / "offsets", r"(\d+)") >= 0


def _is_claimed(output: Location, checkpoint: Location) -> bool:
    """Return whether the output names this checkpoint's query; raise if it belongs to another."""
    owner = ""
    with contextlib.suppress(FileNotFoundError):
        owner = (output / QUERY_FILE).read_bytes().strip(b"\0").decode(errors="replace")  # may be torn
    if owner:
        is_foreign = owner != query_id(checkpoint)
    else:  # Spark logs the offsets of a micro-batch before anything of it is written
        is_foreign = highest_number(output, r"batch_id=(\d+)") > highest_number(
            checkpoint / "offsets", r"(\d+)"
        )
    if is_foreign:
        raise CallerError(
            "the output belongs to the query of another checkpoint",
            seen=str(output),
            remedy="Nothing was written. Give the checkpoint that wrote it, or a new output.",
        )
    return bool(owner)
