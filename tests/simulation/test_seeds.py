"""Fixed seeds of the simulation keep its invariants, reach every request, and notice planted faults."""

import warnings
from collections import Counter

import pytest

from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.timers import Timers
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.requests import DECLARATIONS
from pubsub_cluster.protocol.queues import ACTIONS
from tests.simulation import run
from tests.simulation.plants import PLANTS
from tests.simulation.violation import Violation
from tests.simulation.world import run_seed
from tests.support.scale import scaled

SEEDS, GROUP = 200, 10
SITUATIONS = (
    "large batch", "full queue", "failed write", "repeated batch", "leaver", "notified", "cleared",
    "restart by crash", "restart by stop", "shared record", "read of state", "merge", "journal", "narrowed",
    "timer", "quota subscriptions", "quota event_rate", "quota durable_backlog", "expired key",
    "kept event", "reported early", "event time", "silence",
    "start from a full backup", "host outlived", "second start from a backup", "readers that a backup lacks",
    "late request", "edit given up", "split digest",
)  # fmt: skip
# Each with the seed to try first. Any change of the coordinator may move it, which only costs time.
NOTICED = {
    "hold-in-milliseconds": 7,
    "delay-ignored": 36,
    "expired-keys-kept": 0,
    "no-final-checkpoint": 36,
    "failed-checkpoint-forgotten": 5,
    "newest-kept-after-failure": 159,
    "kept-event-deleted": 4,
    "once-ended-by-edit": 20,
    "digest-not-updated": 0,
    "illegal-state": 0,
    "no-renumbering": 11,
    "receiver-backlog-not-moved": 11,
    "old-connection-served": 2,
    "lease-out-of-turn": 9,
    "unchanged-alert-overlooked": 19,
    "withdrawn-by-one-bucket": 11,
    "cooldown-lets-go": 27,
    "leased-not-withdrawn": 12,
}


def checked(seed, trace=None):
    try:
        return run_seed(seed, trace)
    except Exception as error:
        error.add_note(f"repeat with: {run.command_for(seed)}")
        raise


@pytest.mark.parametrize(
    "first",
    [pytest.param(at, marks=[pytest.mark.long] if at else []) for at in range(0, scaled(SEEDS), GROUP)],
)
def test_the_invariants_hold(first):
    assert sum(map(checked, range(first, first + GROUP)), Counter())["notified"]


@pytest.mark.slow
def test_every_request_and_situation_occurs():
    missing = {*map(str, DECLARATIONS), *SITUATIONS, *(f"queue {action}" for action in ACTIONS)}
    missing |= {f"settle {action}" for action in ("ack", "nack", "release", "extend")}
    for seed in range(SEEDS, 2 * SEEDS):
        missing -= (+checked(seed)).keys()
        if not missing:
            break
    assert not missing


@pytest.mark.long
def test_a_refused_large_batch_is_not_written_again_after_another_one_was_stored():
    assert checked(708981)["full queue"]


@pytest.mark.long
def test_an_alert_expires_in_the_pass_that_drops_its_kept_event():
    assert checked(755599839)["expired key"]


def test_a_seed_repeats_every_event_at_the_same_time():
    def events(seed):
        found = []
        checked(seed, lambda at_s, kind, *_: found.append((at_s, kind)))
        return found

    first = list(map(events, range(3)))
    assert first == list(map(events, range(3))) and first[0] != first[1]


@pytest.mark.long
def test_alerts_that_outlive_a_failed_write_are_noticed(monkeypatch):
    monkeypatch.setattr(AlertState, "failed", lambda *_: None)
    with pytest.raises(Violation):
        for seed in range(SEEDS):
            run_seed(seed)


@pytest.mark.long
def test_a_wrong_last_message_is_noticed(monkeypatch):
    monkeypatch.setattr(Timers, "tick", lambda *_: None)
    with pytest.raises(
        Violation, match=r"newest reading|reports what is due|a kept event replaces|state expires"
    ):
        for seed in range(SEEDS):
            run_seed(seed)


@pytest.mark.parametrize(("name", "likely_seed"), NOTICED.items())
def test_a_planted_fault_is_noticed(monkeypatch, name, likely_seed):
    PLANTS[name].apply(monkeypatch)
    with pytest.raises(Violation):
        for seed in (likely_seed, *range(4 * SEEDS)):
            run_seed(seed)
    if seed != likely_seed:
        warnings.warn(f"to save time, give {name} the seed {seed} in NOTICED", stacklevel=1)


@pytest.mark.long
def test_the_command_names_a_failure_and_its_seed(monkeypatch, capsys):
    monkeypatch.setattr(outbox_format, "delete_records", lambda *_: None)
    assert run.main(["--seed", "7", "--seeds", "1"]) == 1
    output = capsys.readouterr().out
    assert "space returns" in output and run.command_for(7) in output
