"""Records the layout generation and evaluation time of each micro-batch.

Spark's checkpoint fixes the events of a replay. Identical matches also need the same catalogue and time, so
both are written durably before matching, to files such as::

    CHECKPOINT/pubsub_cluster/batch-000000000007.json

The outcome is added afterwards for progress reporting.
"""

from typing import Any, NamedTuple

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.storage.files import Location, highest_number, load_json, remove, store_json
from pubsub_cluster.pipeline.storage.layouts import open_generation
from pubsub_cluster.storage.layout_folder import LayoutGeneration

RECORDS_DIR = "pubsub_cluster"
GOING_BACK = (
    "in the checkpoint, delete their files in `offsets` and `commits` and their "
    f"`{RECORDS_DIR}/batch-*.json`, and start with a new output."
)
REJECTS_RECORDED_MAX = 20
RECORDS_KEPT = 1_000
"""Only the newest record is needed for a replay."""


class BatchRecord(NamedTuple):
    """The inputs and outcome of a micro-batch.

    Attributes
    ----------
    batch_id : int
        Spark's micro-batch id.
    layout : str
        The layout folder.
    generation : int
        The layout generation used.
    at_us : int
        Time of acceptance of its events, microseconds since the epoch.
    events, matches, rejected_rows : int
        0 while it is not finished.
    seconds : float
        Duration.
    finished : bool
        Its result is written. Spark's own commit follows: it may yet be replayed, with the same result.
    rejects : tuple of dict
        The first rejects, by file and reason (`pipeline.results`).
    notes : tuple of str
        Warnings about the input, such as attributes without a column.
    state_bytes : int or None
        With a key, the size of the alert state after it.
    invalid_rules : int
        All that were invalid during it. `rejects` has only those that it was the first to find.
    late_events : int or None
        With a key, those of the `rejected_rows` that were late.
    """

    batch_id: int
    layout: str
    generation: int
    at_us: int
    events: int = 0
    matches: int = 0
    rejected_rows: int = 0
    seconds: float = 0.0
    finished: bool = False
    rejects: tuple[dict[str, Any], ...] = ()
    notes: tuple[str, ...] = ()
    state_bytes: int | None = None
    invalid_rules: int = 0
    late_events: int | None = None

    def as_json(self) -> dict[str, Any]:
        """Return the fields that apply."""
        return {name: value for name, value in self._asdict().items() if value is not None}


def has_own_rules(layout: object) -> bool:
    """Return whether a layout folder is the one inside a checkpoint, wherever that was then."""
    return str(layout).endswith(f"/{RECORDS_DIR}/rules")


def summed(record: BatchRecord, parts: list[BatchRecord]) -> BatchRecord:
    """Return the record of a micro-batch that was matched in parts."""
    rejects = {repr(reject): reject for one in parts for reject in one.rejects}  # each part has the rules'
    return record._replace(
        events=sum(one.events for one in parts),
        matches=sum(one.matches for one in parts),
        rejected_rows=sum(one.rejected_rows for one in parts),
        invalid_rules=max((one.invalid_rules for one in parts), default=0),
        rejects=tuple(rejects.values())[:REJECTS_RECORDED_MAX],
        notes=tuple(dict.fromkeys(text for one in parts for text in one.notes)),
    )


def begin_batch(
    checkpoint: Location, batch_id: int, layout: Location, at_us: int, number: int | None = None
) -> tuple[BatchRecord, LayoutGeneration]:
    """Return a micro-batch's record and generation; a new batch records the active generation.

    A new batch gets the time `at_us`, and the generation `number` if that is given. Raises `StoreError` if
    the layout folder or the recorded generation is missing, or the record is damaged.
    """
    record = read_batch(checkpoint, batch_id)
    if record is None:
        generation = open_generation(layout, number)
        record = BatchRecord(batch_id, str(layout), generation.generation, at_us)
        write_batch(checkpoint, record)
        if batch_id >= RECORDS_KEPT:
            remove(batch_path(checkpoint, batch_id - RECORDS_KEPT))
        return record, generation
    if record.layout != str(layout) and not (has_own_rules(layout) and has_own_rules(record.layout)):
        raise StoreError(
            f"micro-batch {batch_id} was started with another layout folder",
            seen=str(layout),
            limit=record.layout,
            remedy="Use the original folder with this checkpoint. A different folder needs a new "
            "checkpoint and a new output.",
        )
    try:
        return record, open_generation(layout, record.generation)
    except StoreError as error:
        raise StoreError(
            f"micro-batch {batch_id} was started with generation {record.generation} of the layout, which "
            "is no longer usable; replaying with another generation could change results already read",
            seen=error.seen,
            remedy="Restore that generation's folder. Or, to use the active generation for "
            f"this micro-batch, remove {batch_path(checkpoint, batch_id)} and restart the stream.",
        ) from None


class FinishedBatches:
    """Polls a checkpoint for newly finished micro-batches.

    Batches that had already finished are not reported unless they are replayed.
    """

    def __init__(self, checkpoint: Location) -> None:
        self._checkpoint = checkpoint
        self._next = highest_number(checkpoint / RECORDS_DIR, r"batch-(\d+)\.json", default=0)
        self._known = read_batch(checkpoint, self._next)

    def take(self) -> list[BatchRecord]:
        """Return what has finished since the last time."""
        found: list[BatchRecord] = []
        while (record := read_batch(self._checkpoint, self._next)) is not None:
            if record != self._known:
                if not record.finished:
                    break
                found.append(record)
            elif read_batch(self._checkpoint, self._next + 1) is None:
                break  # not replayed, or not yet
            self._next, self._known = self._next + 1, None
        return found


def write_batch(checkpoint: Location, record: BatchRecord) -> None:
    """Write a record; durable when this returns."""
    store_json(batch_path(checkpoint, record.batch_id), record.as_json())


def read_batch(checkpoint: Location, batch_id: int) -> BatchRecord | None:
    """Return the record of a micro-batch; None when it was never begun.

    Raises
    ------
    StoreError
        It is damaged.
    """
    path = batch_path(checkpoint, batch_id)
    try:
        record = BatchRecord(**load_json(path))
        return record._replace(rejects=tuple(record.rejects), notes=tuple(record.notes))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError) as error:
        raise StoreError(
            f"the record of micro-batch {batch_id} cannot be read",
            seen=f"{path}: {error}",
            remedy="Remove it: the micro-batch is then matched with the active generation.",
        ) from None


def batch_path(checkpoint: Location, batch_id: int) -> Location:
    """Return where the record of a micro-batch is."""
    return checkpoint / RECORDS_DIR / f"batch-{batch_id:012d}.json"
