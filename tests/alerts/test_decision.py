"""A batch gives what its events give one by one, whether or not NumPy copies and skips alerts."""

import contextlib
import itertools
import random

import numpy as np
import pytest
from msgspec.structs import replace

from pubsub_cluster.alerts import copying, newcomers
from pubsub_cluster.alerts.at_rest import at_rest
from pubsub_cluster.alerts.columns import NO_ALERTS, joined
from pubsub_cluster.alerts.decision import decide
from pubsub_cluster.alerts.history import Batch, Matches, histories_of
from pubsub_cluster.alerts.policies import Policies
from pubsub_cluster.alerts.transitions import SECOND_US, Now, Policy
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.protocol.queues import read_settings
from tests.support.scale import scaled

RULES = range(1, 6)
CHOICES = {
    "cooldown_s": [0, 5],
    "hold_s": [None, 0, 4],
    "silence_s": [None, 4],
    "key_ttl_s": [3, 90],
    **{name: [False, True] for name in ("repeat", "notify_cleared", "notify_once", "event_time")},
}


def all_policies():
    for values in itertools.product(*CHOICES.values()):
        with contextlib.suppress(CallerError):
            given = dict(zip(CHOICES, values, strict=True), key="k", order_by="t")
            yield Policies({1: Policy.of(read_settings(given))})


def decided(policies, stored, events, now):
    """Return the messages and the new state. An event is a number, a key and the rules that it matches."""
    keys = np.array([key for _, key, _ in events], np.uint64)
    event, rule = (
        np.array([(at, one) for at, own in enumerate(events) for one in own[2]], int).reshape(-1, 2).T
    )
    matches = Matches(event, (rule << 32 | 1).view(np.uint64), np.ones(len(rule), np.uint32))
    known = stored.take(is_known := np.isin(stored.key, keys))
    times_us = {1: np.array([SECOND_US * number for number, *_ in events])}
    copies = copying.Copies(
        Batch(keys, matches, known, np.zeros(known.size, int), policies, now, times_us=times_us)
    )
    found = copies.expand(decide(copies.models, histories_of(copies.models)[0]))
    messages = [(events[at][0], handle, "cleared") for handle, _, at in found.cleared]
    messages += [(events[event[at]][0], rule[at], "matched") for at in found.is_notified.nonzero()[0]]
    unchanged = known.take(np.delete(np.arange(known.size), found.replaced))
    return messages, joined([stored.take(~is_known), unchanged, found.after.take(~found.after.is_blank())])


def batches(seed):
    draw, numbers, now_us = random.Random(seed), itertools.count(1), 10**15
    for _ in range(scaled(40, at_least=8)):
        now_us += draw.choice([0, 0, 1, 3, 7]) * SECOND_US
        events = [
            (next(numbers), draw.randrange(4), draw.sample(RULES, draw.choice([0, 3, 5, 5])))
            for _ in range(draw.choice([1, 3, 12]))
        ]
        yield events, Now(now_us, now_us, now_us)


def rows(alerts):
    return sorted(zip(*[column.tolist() for column in alerts], strict=True))


def test_a_batch_sends_what_its_events_send_in_turn():
    for seed, policies in enumerate(all_policies()):
        if policies.of(1).notifies_once and policies.of(1).cooldown_us:
            continue  # between batches, the cooldown of an expired key counts as a report
        together = in_turn = NO_ALERTS
        for events, now in batches(seed):
            (messages, together), expected = decided(policies, together, events, now), []
            for event in events:
                own, in_turn = decided(policies, in_turn, [event], now)
                expected += own
            assert sorted(messages) == sorted(expected), policies.of(1)


def test_copying_changes_no_result():
    for seed, policies in enumerate(all_policies()):
        stored = NO_ALERTS
        for events, now in batches(seed):
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(copying, "COPIED_MIN", 1)
                messages, copied = decided(policies, stored, events, now)
            expected, stored = decided(policies, stored, events, now)
            assert (sorted(messages), rows(copied)) == (sorted(expected), rows(stored)), policies.of(1)


def test_deciding_new_keys_once_changes_no_part_of_a_decision(monkeypatch):
    every, copied_count = [one.of(1) for one in all_policies()], 0
    monkeypatch.setattr(newcomers, "NEWCOMERS_MIN", 2)

    def by_alert(decision):
        columns = *decision.after, *decision.before, decision.source, decision.digested, decision.noted
        return decision.is_notified.tolist(), decision.cleared, rows(columns)

    for seed, policy in enumerate(every * 2):
        draw, stored, now_us = random.Random(seed), NO_ALERTS, 10**15
        is_digest = seed >= len(every) and not policy.notifies_cleared
        policies = Policies({1: replace(policy, is_digest=is_digest), 2: draw.choice(every)})
        for _ in range(scaled(12, at_least=3)):
            now_us += draw.choice([0, 3, 7]) * SECOND_US
            keys = np.array([draw.randrange(25) for _ in range(draw.choice([1, 8]))], np.uint64)
            found = [one for one in itertools.product(range(len(keys)), RULES, (1, 2)) if draw.random() < 0.7]
            event, rule, queue = np.array(found, int).reshape(-1, 3).T
            matches = Matches(event, (rule << 32 | 1).view(np.uint64), queue.astype(np.uint32))
            known = stored.take(is_known := np.isin(stored.key, keys))
            times_us = dict.fromkeys((1, 2), now_us + SECOND_US * np.arange(len(keys)))
            now, states = Now(now_us, now_us, now_us), np.zeros(known.size, int)
            batch = Batch(keys, matches, known, states, policies, now, times_us=times_us)
            plain = decide(batch, histories_of(batch)[0])
            monkeypatch.setattr(copying, "COPIED_MIN", draw.choice([1, 1_000]))
            copies = copying.Copies(batch)
            decision = copies.expand(decide(copies.models, histories_of(copies.models)[0]))
            assert by_alert(decision) == by_alert(plain), (policies.of(1), policies.of(2))
            copied_count += len(event) - len(newcomers.Newcomers(batch).models.matches.event)
            unchanged = known.take(np.delete(np.arange(known.size), plain.replaced))
            stored = joined([stored.take(~is_known), unchanged, plain.after.take(~plain.after.is_blank())])
    assert copied_count > 1_000


def test_an_alert_at_rest_is_one_that_the_decision_leaves_alone():
    counts = [0, 0]
    for seed, policies in enumerate(all_policies()):
        stored = NO_ALERTS
        for events, now in batches(seed):
            numbers = [events[0][0] - 4 * (events[0][0] % 3 == 0), events[-1][0]]  # a clock may step back
            span_us = min(numbers) * SECOND_US, max(numbers) * SECOND_US
            for at, rests in enumerate(at_rest(stored, policies, now, span_us)):
                resting = stored.take(rests & (stored.key == 1))
                own = [(number, 1, [] if at else resting.handles().tolist()) for number in numbers]
                messages, after = decided(policies, resting, own, now)
                assert not messages and rows(after) == rows(resting), policies.of(1)
                counts[at] += resting.size
            _, stored = decided(policies, stored, events, now)
    assert min(counts) > 20


def test_alerts_rest_during_a_cooldown_in_event_time():
    settings = read_settings({"key": "k", "order_by": "t", "event_time": True, "cooldown_s": 60})
    policies, now = Policies({1: Policy.of(settings)}), Now(10**15, 10**15)
    _, stored = decided(policies, NO_ALERTS, [(100, 1, [1, 2]), (101, 1, [1])], now)
    for seconds, steady in ([100, 159], [1, 2]), ([99, 110], []), ([110, 160], []):
        rests = at_rest(stored, policies, now, tuple(one * SECOND_US for one in seconds))
        assert [stored.take(mask).handles().tolist() for mask in rests] == [steady, [2]]
