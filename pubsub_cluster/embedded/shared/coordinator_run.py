"""Finds the shared memory of the coordinator that runs on a data directory."""

from pathlib import Path

from pubsub_cluster.base.errors import ClusterError, SegmentError
from pubsub_cluster.protocol.paths import FACTS_FILE, data_flag
from pubsub_cluster.shm.index.state import IndexState, attach_record, decode_state
from pubsub_cluster.shm.segments.lease import LeaseProbe
from pubsub_cluster.shm.segments.owner import Owner, parse_name
from pubsub_cluster.storage.checked_json import decode_checked
from pubsub_cluster.system.shared_memory import SHM_PLACE

READS_MAX = 8  # of a record whose copies were both being written


class CoordinatorRun:
    """One run of a coordinator, from its start or restore to its end; raises `ClusterError`."""

    def __init__(self, data_dir: Path) -> None:
        self.run_id, self.owner = _identify(data_dir)
        try:
            # The lease comes first: while it is held, a name cannot belong to a later run's segment.
            self.lease = LeaseProbe(self.owner)
            if not self.lease.is_held():
                raise unavailable(data_dir, "the coordinator has ended")
            self.record = attach_record(self.owner)
        except (OSError, SegmentError) as error:
            raise ClusterError(
                f"cannot map the index of the cluster in {data_dir}",
                seen=error.condition if isinstance(error, SegmentError) else str(error),
                remedy="Check that the cluster is running, with the same version of pubsub-cluster, the same "
                f"user and the same {SHM_PLACE} as this process.",
            ) from None

    def read(self) -> tuple[bytes, IndexState] | None:
        """Return the record's bytes and meaning, or None if this run is not serving."""
        for _ in range(READS_MAX):
            copies = self.record.tobytes()
            if (state := decode_state(copies)) is not None:
                return (copies, state) if self.lease.is_held() else None
        return None


def _identify(data_dir: Path) -> tuple[str, Owner]:
    """Return the id of the current run, and the owner of its segments."""
    try:
        facts = decode_checked((data_dir / FACTS_FILE).read_bytes())
        name = parse_name(facts["counters_segment"])
    except OSError as error:
        if isinstance(error, FileNotFoundError) and data_dir.is_dir():
            raise unavailable(data_dir, "no coordinator is running") from None
        raise ClusterError(
            f"cannot read the data directory {data_dir}",
            seen=error.strerror,
            remedy="Give the cluster's data directory, and run as the cluster's user.",
        ) from None
    except ValueError, KeyError:
        name = None
    if name is None:
        raise unavailable(data_dir, f"{FACTS_FILE} is incomplete")
    return facts["life"], name.owner


def unavailable(data_dir: Path, reason: str) -> ClusterError:
    """Return the error for a cluster that shares nothing now."""
    return ClusterError(
        f"the cluster in {data_dir} is not serving: {reason}",
        remedy=f"Start it (pubsub-cluster start {data_flag(data_dir)}) or wait for it, then try again.",
    )
