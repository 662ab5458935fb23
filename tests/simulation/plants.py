"""One-line faults that can be planted in the running process, to see whether the simulation notices them."""

import functools
import importlib
import inspect
import types
from typing import NamedTuple

QUEUES = "coordinator.queues"


class Plant(NamedTuple):
    """Replaces a text that occurs once in a function."""

    module: str
    function: str
    correct: str
    faulty: str

    def apply(self, patch):
        module = importlib.import_module(f"pubsub_cluster.{self.module}")
        function = functools.reduce(getattr, self.function.split("."), module)
        function = getattr(function, "__func__", function)  # a class method
        source = inspect.getsource(function)
        assert source.count(self.correct) == 1, f"{self.function} has changed; adapt {self}"
        changed = inspect.getsource(module).replace(source, source.replace(self.correct, self.faulty))
        codes = _codes_in(compile(changed, module.__file__, "exec", dont_inherit=True))
        # Unlike a new function, new code also reaches the modules that have imported the old one.
        patch.setattr(function, "__code__", next(one for one in codes if one.co_qualname == self.function))


def _codes_in(code):
    for inner in code.co_consts:
        if isinstance(inner, types.CodeType):
            yield inner
            yield from _codes_in(inner)


PLANTS = {
    "hold-in-milliseconds": Plant("alerts.transitions", "Policy.of", "or 0) * 1e6", "or 0) * 1e3"),
    "delay-ignored": Plant(f"{QUEUES}.backlog.leases", "Leases.nack", "now_s + delay_s", "now_s"),
    "expired-keys-kept": Plant(
        f"{QUEUES}.deduplication.expiry",
        "Expiry._is_needed",
        "select(matters, alerts, now)",
        "select(matters, alerts, now._replace(at_us=0))",
    ),
    "no-final-checkpoint": Plant(
        f"{QUEUES}.service", "DurableService.close", "self._checkpoint(is_final=True)", "pass"
    ),
    "failed-checkpoint-forgotten": Plant(
        f"{QUEUES}.backlog.outbox", "Outbox.checkpoint_again", "self._failed = checkpoint", "pass"
    ),
    "newest-kept-after-failure": Plant(
        f"{QUEUES}.deduplication.alert_state", "AlertState.failed", "self.newest.failed()", "pass"
    ),
    "kept-event-deleted": Plant(
        "alerts.transitions", "after_left_out", "stored.alarm == Alarm.UPDATED", "False"
    ),
    "once-ended-by-edit": Plant("alerts.transitions", "_on_edit", "policy.notifies_once", "False"),
    "digest-not-updated": Plant("alerts.transitions", "_on_match", "Action.REPLACE", "Action.NOTHING"),
    "illegal-state": Plant("alerts.transitions", "store", " if alert.alarm else 0", ""),
    "no-renumbering": Plant(
        "coordinator.components", "Components._open_outbox", "if self._is_recovering:", "if False:"
    ),
    "receiver-backlog-not-moved": Plant(
        f"{QUEUES}.store.renumbering", "renumber", "if row.owner}", "if False}"
    ),
    "old-connection-served": Plant(
        "coordinator.transport.connections", "Connections.check", "newest.identity != identity", "False"
    ),
    "lease-out-of-turn": Plant(f"{QUEUES}.consuming.consumers", "Consumers._serve", "not has_turn", "False"),
    "unchanged-alert-overlooked": Plant("alerts.decision", "_Changes.add", " and not earlier", ""),
    "withdrawn-by-one-bucket": Plant(
        f"{QUEUES}.recording.large_batches.deduplication",
        "LargeBatchDeduplication.complete",
        "if not parts or",
        "if True or",
    ),
    "cooldown-lets-go": Plant("alerts.transitions", "keeps_notification", "alert.told_us != 0 or ", ""),
    "leased-not-withdrawn": Plant(
        f"{QUEUES}.backlog.leases",
        "Leases.withdraw",
        "self.deliverable(sequence) is not None",
        "self.state_of(sequence) == NotificationState.WAITING",
    ),
    # These are at or beside statements that were drawn at random. The seeds do not notice all of them.
    "edited-alert-kept": Plant(
        "alerts.decision", "_Changes.add", "history.rule, BLANK,", "history.rule, history.alert.stored,"
    ),
    "due-when-indexed": Plant(
        f"{QUEUES}.consuming.consumers", "Consumers._index_ahead", "-math.inf", "math.inf"
    ),
    "short-page-of-keys": Plant(
        f"{QUEUES}.store.state.reading", "read_page", "LISTED_KEYS", "LISTED_KEYS - 1"
    ),
    "failed-record-confirmed": Plant(
        f"{QUEUES}.recording.recorder",
        "Recorder.on_record",
        "done(error)",
        "done(None)",
    ),
    "uncommitted-chunks-read": Plant(
        f"{QUEUES}.store.chunk_cache", "chunks_since", "not share.record.is_committed", "False"
    ),
    "digest-never-split": Plant(
        f"{QUEUES}.backlog.leases", "Leases._take", "self._last_whole_attempt()", "math.inf"
    ),
    "newest-not-moved": Plant(
        f"{QUEUES}.store.outbox_store", "_write_alerts", "newest_rows.move(connection, job)", "pass"
    ),
    "thinned-before-checkpoint": Plant(
        f"{QUEUES}.consuming.scrubbing", "thin_all", "yield from checkpoint()  # or", "pass  # or"
    ),
    "any-time-separator": Plant("alerts.ordering", "_time_us", 'value[10:11] not in ("T", " ", "")', "False"),
    "skip-does-nothing": Plant(
        f"{QUEUES}.consuming.searches", "Search._visit", '!= "waiting"', '== "discard"'
    ),
}
