"""Messages between the coordinator and the tuner: small, typed, MessagePack on the socket."""

from dataclasses import dataclass
from typing import Annotated, Any, TypeAlias

import msgspec

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.health.feeds.messages import CheckFeeds, FeedFaults

Counts: TypeAlias = tuple[int, ...]
SampledEvents: TypeAlias = tuple[dict[str, Any], list[bytes]]  # a payload's header and buffers

REPORT_BYTES_MAX = 1 << 16  # fits a datagram

STATISTICS_KIND, STATISTICS_FORMAT = "statistics", 1
"""Kind and format version of a statistics file (`tuner.statistics.frequencies_file`)."""

CREATED, REMOVED, REDISTRIBUTED = "table created", "table removed", "redistributed"
"""The kinds of decision."""

STATISTICS_FILE = "statistics.packed"
"""File name within the output folder of ``pipeline statistics``."""


class TunerHello(msgspec.Struct, tag="tuner_hello", frozen=True):
    """Tuner: started; requests `TunerSetup`."""

    pid: int


class TunerSetup(msgspec.Struct, tag="tuner_setup", frozen=True):
    """Coordinator: the configuration, the slab to read and the owner of new segments."""

    slab_segment: str
    cluster_id: str
    owner_pid: int
    owner_start_ticks: int
    schema: dict[str, Any]
    limits: dict[str, int]
    partition_count: int


class SchemaExtended(msgspec.Struct, tag="schema", frozen=True):
    """Coordinator: decode later batches with this extended schema."""

    schema: dict[str, Any]


class TunerReady(msgspec.Struct, tag="tuner_ready", frozen=True):
    """Tuner: mapped and waiting."""


class Measured(msgspec.Struct, tag="measured", frozen=True):
    """Tuner: the constants of the cost model on this machine, nanoseconds."""

    constants: dict[str, float]


class Check(msgspec.Struct, frozen=True):
    """A self-check request: the rows that one event matched, and the catalogue state at that time.

    The tuner verifies `row_count` of the `total_rows` rows, using the first `window_count` validity windows.
    """

    event_idx: int
    rows: list[int]
    total_rows: int
    window_count: int
    version: int
    now_us: int
    row_count: int
    catalogue_segment: str


class Difference(msgspec.Struct, frozen=True):
    """A self-check mismatch: a missed match if `expected`, otherwise a false one."""

    subscription_id: str
    handle: int
    expected: bool
    event: dict[str, Any]


class Sample(msgspec.Struct, tag="sample", frozen=True):
    """Coordinator: sample the batch in this chunk, which stays valid until `SampleTaken`."""

    chunk_idx: int
    check: Check | None = None


class SampleTaken(msgspec.Struct, tag="sample_taken", frozen=True):
    """Tuner: the chunk is free; `event_count` events were added and the sample holds `held_count`.

    `checked_rows` and `differences` are the result of the self-check, if one was requested, and
    `check_cpu_s` is its cost.
    """

    chunk_idx: int
    event_count: int
    held_count: int
    checked_rows: int = 0
    differences: list[Difference] = []
    check_cpu_s: float = 0.0
    has_feed_doubts: bool = False  # so `CheckFeeds` is worth sending


class ReaderReport(msgspec.Struct, frozen=True):
    """A `SharedIndex`, to the coordinator: its matching times since its last report, and a few events."""

    base_us: Annotated[int, msgspec.Meta(ge=0)]
    delta_us: Annotated[int, msgspec.Meta(ge=0)]
    tenant_key: Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
    events: SampledEvents | None


class SampleReports(msgspec.Struct, tag="sample_reports", frozen=True):
    """Coordinator: sample the events of these reports, which nobody has checked."""

    reports: list[ReaderReport]


class ReportsTaken(msgspec.Struct, tag="reports_taken", frozen=True):
    """Tuner: `event_count` events of the reports were added, and the sample holds `held_count`."""

    event_count: int
    held_count: int
    has_feed_doubts: bool = False


class BuildLayout(msgspec.Struct, tag="fold", frozen=True):
    """Coordinator: build `generation` from this catalogue as of (counts, version), merging the delta.

    Rows removed by `version` or expired by `now_us` are left out. With an `epoch`, compact the catalogue too.
    With `can_wait`, build at the lowest CPU priority. With `has_drifted`, choose the tables from scratch.
    With `is_asked`, do not keep them unexamined.
    """

    generation: int
    counts: Counts
    version: int
    catalogue_segment: str
    epoch: int = 0
    now_us: int = INT64_MIN
    can_wait: bool = False
    has_drifted: bool = False
    horizon_us: int = INT64_MAX  # as for `build_layout`
    is_asked: bool = False


class Built(msgspec.Struct, tag="built", frozen=True):
    """Tuner: the generation is complete; ownership of `segment` passes to the coordinator.

    With a new epoch, `counts` describe the new catalogue and `moved_segment` holds the renumbering maps.
    """

    generation: int
    segment: str
    counts: Counts
    version: int
    partition_cost: list[float]
    summary: dict[str, Any]
    catalogue_segment: str = ""
    moved_segment: str = ""


class BuildFailed(msgspec.Struct, tag="build_failed", frozen=True):
    """Tuner: the build failed; the previous generation stays active."""

    generation: int
    error: dict[str, Any]


@dataclass(frozen=True)
class Thresholds:
    """Operator overrides of the dynamic algorithm's thresholds; None means adaptive.

    Attributes
    ----------
    bm_max : float, optional
        Expected checks per event.
    b_min, rp_min : float, optional
        Subscriptions; `b_min` may not be above `rp_min`, or a new table would be removed at once.

    Raises
    ------
    LimitError
        A threshold is negative, or `b_min` exceeds `rp_min`.
    """

    bm_max: float | None = None
    b_min: float | None = None
    rp_min: float | None = None

    def __post_init__(self) -> None:
        for name in ("bm_max", "b_min", "rp_min"):
            value = getattr(self, name)
            if value is not None and not value >= 0.0:
                raise LimitError(
                    f"`{name}` must be a non-negative number",
                    seen=value,
                    remedy="Set 0 or more, or `auto` to derive it from measured costs.",
                )
        if self.b_min is not None and self.rp_min is not None and self.b_min > self.rp_min:
            raise LimitError(
                "`b_min` is above `rp_min`: a new table would be removed at once",
                seen=self.b_min,
                limit=self.rp_min,
                remedy="Lower `b_min` or raise `rp_min`.",
            )


class FormGroups(msgspec.Struct, tag="form_groups", frozen=True):
    """Coordinator: form up to `group_count` multicast groups of `owners`, as of (counts, version).

    `number` is the sequence number of the request and of the resulting segment.
    """

    number: int
    counts: Counts
    version: int
    catalogue_segment: str
    owners: list[int]
    group_count: int


class GroupsFormed(msgspec.Struct, tag="groups_formed", frozen=True):
    """Tuner: the groups are complete; ownership of `segment` passes to the coordinator.

    `segment` is empty if there are too few owners or events, or no attribute distinguishes the owners.
    """

    number: int
    segment: str
    summary: dict[str, Any]


class GroupsFailed(msgspec.Struct, tag="groups_failed", frozen=True):
    """Tuner: grouping failed; the previous groups stay active."""

    number: int
    error: dict[str, Any]


class FrozenTable(msgspec.Struct, frozen=True):
    """A table identified by attribute names, which are stable across generations and epochs.

    Attributes
    ----------
    attributes : tuple of str
        Names.
    slices : tuple of int
        Slice count per attribute; 0 if it is looked up by label.
    """

    attributes: tuple[str, ...]
    slices: tuple[int, ...]

    def __post_init__(self) -> None:
        """Validate the table, which may come from a hand-edited file."""
        if len(set(self.attributes)) != len(self.slices) or len(self.attributes) != len(self.slices):
            raise ValueError(f"a frozen table has {self.slices} for the slices of {self.attributes}")


class Tune(msgspec.Struct, tag="tune", frozen=True):
    """Coordinator: tuning settings, effective from the next build.

    `frozen` fixes the set of tables. `statistics` names a file to use instead of the live event sample.
    """

    thresholds: Thresholds
    frozen: tuple[FrozenTable, ...] | None = None
    statistics: str | None = None


class DropSegment(msgspec.Struct, tag="drop_segment", frozen=True):
    """Coordinator: release this layout or catalogue segment, which has been unlinked."""

    segment: str


class TunerHeartbeat(msgspec.Struct, tag="tuner_heartbeat", frozen=True):
    """Tuner: alive and idle."""


class TunerShutdown(msgspec.Struct, tag="tuner_shutdown", frozen=True):
    """Coordinator: exit."""


ToTuner: TypeAlias = (
    TunerSetup
    | SchemaExtended
    | Sample
    | SampleReports
    | CheckFeeds
    | Tune
    | BuildLayout
    | FormGroups
    | DropSegment
    | TunerShutdown
)
FromTuner: TypeAlias = (
    TunerHello
    | TunerReady
    | Measured
    | SampleTaken
    | ReportsTaken
    | FeedFaults
    | Built
    | BuildFailed
    | GroupsFormed
    | GroupsFailed
    | TunerHeartbeat
)

encode = msgspec.msgpack.encode
decode_to_tuner = msgspec.msgpack.Decoder(ToTuner).decode
decode_from_tuner = msgspec.msgpack.Decoder(FromTuner).decode
