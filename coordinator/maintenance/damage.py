"""Reads every stored file of a data directory and counts what is damaged or missing.

It changes nothing, so it can run beside the coordinator.
"""

import contextlib
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.access.account_file import ACCOUNTS_FILE, read_accounts, read_server_key
from pubsub_cluster.coordinator.queues.store import command_log, outbox_format, silence_times
from pubsub_cluster.coordinator.queues.store.alert_migration import scan_log
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE, check_outbox
from pubsub_cluster.coordinator.queues.store.state import reading
from pubsub_cluster.coordinator.queues.store.state.jobs import Correction, Reset
from pubsub_cluster.coordinator.storage.change_log import check_change_log
from pubsub_cluster.coordinator.storage.change_log_format import Damage, scan_rows
from pubsub_cluster.coordinator.storage.poison_file import POISON_DIR, POISON_PATTERN, read_poison_file
from pubsub_cluster.coordinator.storage.reserve import Reserve
from pubsub_cluster.coordinator.storage.settings_file import SETTINGS_FILE
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    SQLITE_ERRORS,
    check_structure,
    is_damage,
    read_state,
    table_definitions,
)
from pubsub_cluster.coordinator.storage.sqlite_file import WAL_SIZE_BYTES_KEPT
from pubsub_cluster.coordinator.storage.statistics_file import STATISTICS_PATTERN
from pubsub_cluster.protocol.paths import FACTS_FILE
from pubsub_cluster.registry.snapshots import SNAPSHOT_DIR, SNAPSHOT_KIND, SNAPSHOT_PATTERN
from pubsub_cluster.storage.checked_json import decode_checked
from pubsub_cluster.storage.packed_file import opened
from pubsub_cluster.storage.watermarks import MARKS_FILE, read_marks
from pubsub_cluster.tuner.messages import STATISTICS_KIND

PROMPT_ALERTS_MAX = 1_000_000  # reading more would compete with a cluster that is catching up after its start
INSTRUCTIONS_PER_LOOK = 100_000  # of SQLite, between looks at the free space
EXAMPLES_MAX = 8
EXAMPLE_LENGTH_MAX = 500
RECORD_NUMBERS_MAX = 1_000  # the report must fit into a pipe


class DamageReport(msgspec.Struct):
    """Counts of damaged or missing records. A file or a gap in the log that hides its count counts as one.

    Attributes
    ----------
    change_log, outbox, other_files : int
    examples : list of str
        Descriptions of the first few.
    outbox_records : list of int
        Numbers of the first damaged outbox records.
    alert_repair : Reset, Correction or None
    is_partial : bool
        Some of the outbox was skipped.
    is_outbox_unreadable : bool
        The damage is not confined to single records.
    """

    change_log: int = 0
    outbox: int = 0
    other_files: int = 0
    examples: list[str] = []
    outbox_records: list[int] = []
    alert_repair: Reset | Correction | None = None
    is_partial: bool = False
    is_outbox_unreadable: bool = False

    @property
    def total(self) -> int:
        """All damaged or missing records."""
        return self.change_log + self.outbox + self.other_files

    def add(self, part: str, description: str, count: int = 1) -> None:
        """Add to one of the counts."""
        setattr(self, part, getattr(self, part) + count)
        if len(self.examples) < EXAMPLES_MAX:
            self.examples.append(description[:EXAMPLE_LENGTH_MAX])

    def add_record(self, number: int) -> None:
        """Count a damaged part of an outbox record."""
        self.add("outbox", f"{OUTBOX_FILE}: record {number} has a wrong checksum")
        if len(self.outbox_records) < RECORD_NUMBERS_MAX:
            self.outbox_records.append(number)

    @contextlib.contextmanager
    def counting(self, part: str) -> Iterator[None]:
        """Count a `StoreError` of the block."""
        try:
            yield
        except StoreError as error:
            self.add(part, f"{error.condition}: {error.seen}")
            self.is_outbox_unreadable |= part == "outbox"


def find_damage(data_dir: Path, may_skip_alerts: bool = False, may_stop: bool = False) -> DamageReport:
    """Check all stored files. The flags allow a report that `is_partial`."""
    report = DamageReport()
    with report.counting("change_log"):
        _check_change_log(data_dir, report)
    with report.counting("outbox"):
        _check_outbox(data_dir, report, may_skip_alerts, may_stop)
    checks: dict[str, Callable[[Path], object]] = {
        MARKS_FILE: lambda _: read_marks(data_dir),
        ACCOUNTS_FILE: lambda _: read_server_key(data_dir, read_accounts(data_dir)),
        SETTINGS_FILE: lambda path: _check_json(path, needs_checksum=False),
        FACTS_FILE: lambda path: _check_json(path, needs_checksum=True),
        f"{SNAPSHOT_DIR}/{SNAPSHOT_PATTERN}": lambda path: _check_packed(path, SNAPSHOT_KIND),
        STATISTICS_PATTERN: lambda path: _check_packed(path, STATISTICS_KIND),
        f"{POISON_DIR}/{POISON_PATTERN}": read_poison_file,
    }
    for pattern, check in checks.items():
        for path in sorted(data_dir.glob(pattern)):
            try:
                check(path)
            except StoreError as error:
                if path.exists():  # otherwise the coordinator has just removed it
                    report.add("other_files", f"{error.condition}: {error.seen}")
    return report


def _check_change_log(data_dir: Path, report: DamageReport) -> None:
    file = check_change_log(data_dir, "full")
    with file.peeking() as connection, _doubting_sizes(connection):
        for row in scan_rows(connection):
            if isinstance(row, Damage):
                report.add("change_log", f"{file.path.name}: {row.description}")
        if not report.change_log:
            check_structure(connection)


def _check_outbox(
    data_dir: Path, report: DamageReport, may_skip_alerts: bool = False, may_stop: bool = False
) -> None:
    if not (data_dir / OUTBOX_FILE).exists():
        if read_marks(data_dir).outbox_commit:
            report.add("outbox", f"{OUTBOX_FILE} is missing")
        return
    with (
        check_outbox(data_dir, "full").peeking() as connection,
        _doubting_sizes(connection),
        _sparing_disk(connection, data_dir, report) if may_stop else contextlib.nullcontext(),
    ):
        connection.execute("BEGIN")  # the counts and the rows must be of one moment
        state = read_state(connection, outbox_format.OutboxState)
        outbox_format.read_queues(connection, state)
        missing_count = state.record_count
        for number, header in outbox_format.scan_headers(connection):
            missing_count -= 1
            if header is None or outbox_format.read_chunk(connection, number, 0) is None:
                report.add_record(number)
        if missing_count > 0:
            description = f"{missing_count} of {state.record_count} records are missing"
            report.add("outbox", f"{OUTBOX_FILE}: {description}", missing_count)
        missing_count = state.chunk_count
        for number, is_intact in outbox_format.scan_chunks(connection):
            missing_count -= 1
            if not is_intact:
                report.add_record(number)
        if missing_count > 0:
            report.add("outbox", f"{OUTBOX_FILE}: {missing_count} chunks are missing", missing_count)
        damaged_count = sum(one is None for _, one in outbox_format.scan_journal(connection))
        if damaged_count := damaged_count + sum(
            one is None for one in outbox_format.scan_progress(connection)
        ):
            report.add("outbox", f"{OUTBOX_FILE}: {damaged_count} progress rows are damaged", damaged_count)
        report.is_partial = may_skip_alerts and state.alerts.pair_count > PROMPT_ALERTS_MAX
        if not report.is_partial and (damaged_count := _damaged_alerts(connection, state, report)):
            report.add("outbox", f"{OUTBOX_FILE}: the alert state is damaged", damaged_count)
        if damaged_count := sum(one is None for one in command_log.scan(connection)):
            report.add("outbox", f"{OUTBOX_FILE}: {damaged_count} stored requests are damaged", damaged_count)
        if damaged_count := silence_times.read(connection)[1]:
            report.add("outbox", f"{OUTBOX_FILE}: {damaged_count} stored times are damaged", damaged_count)
        if state.alerts.has_tables and not (report.outbox or report.is_partial):
            check_structure(connection)


@contextlib.contextmanager
def _doubting_sizes(connection: sqlite3.Connection) -> Iterator[None]:
    """Tell a real lack of memory from a damaged row, whose size can be more than SQLite will allocate."""
    try:
        yield
    except MemoryError:
        check_structure(connection)
        raise


@contextlib.contextmanager
def _sparing_disk(connection: sqlite3.Connection, data_dir: Path, report: DamageReport) -> Iterator[None]:
    """End the block once the write-ahead log, which grows during a read, has taken half of the free space."""
    wal, reserve = data_dir / f"{OUTBOX_FILE}-wal", Reserve(data_dir)
    connection.set_progress_handler(
        lambda: wal.exists() and wal.stat().st_size > max(reserve.free_bytes(), WAL_SIZE_BYTES_KEPT),
        INSTRUCTIONS_PER_LOOK,
    )
    try:
        yield
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
            raise
        report.is_partial = True


def _damaged_alerts(
    connection: sqlite3.Connection, state: outbox_format.OutboxState, report: DamageReport
) -> int:
    count = sum(one is None for one in scan_log(connection, state.pairs))
    try:
        if "alerts" in table_definitions(connection):
            with _doubting_sizes(connection):
                damaged_count, report.alert_repair = reading.check(connection, state.alerts)
            count += damaged_count
        return count
    except SQLITE_ERRORS as error:
        if not is_damage(error):
            raise
        report.alert_repair = Reset(state.alerts.reset_count)
        return count + 1


def _check_json(path: Path, needs_checksum: bool) -> None:
    try:
        decode_checked(path.read_bytes(), needs_checksum)
    except (OSError, ValueError) as error:
        raise StoreError(f"{path} cannot be read", seen=str(error)) from None


def _check_packed(path: Path, kind: str) -> None:
    with opened(path, kind) as file:
        file.check()
