"""A receive tests its notifications against rules that may be edited again during each test."""

from types import SimpleNamespace

import pytest

from pubsub_cluster.coordinator.queues.deduplication.retest import StoredMatch
from pubsub_cluster.coordinator.subscriptions.rule_facts import ROUNDS_MAX, RuleFacts, _Test

MATCH = StoredMatch("r", 1, 0, b"{}", 1)


class EditedInEveryRound(RuleFacts):
    def __init__(self, matching_versions):
        self._registry, self._workers = SimpleNamespace(version=0), SimpleNamespace(deadline_s=1)
        self._matching_versions = matching_versions

    def _compare(self, tenant, matches):
        yield
        return [], [_Test(MATCH, bytes([self._registry.version]))]

    def _test_in_turn(self, tenant, tests, end_s):
        yield
        self._registry.version += 1
        return [one for one in tests if one.expression[0] not in self._matching_versions]


@pytest.mark.parametrize(
    ("matching_versions", "stale"), [((), [MATCH]), ((0,), [MATCH]), ((ROUNDS_MAX - 1,), [])]
)
def test_the_last_tested_form_decides(matching_versions, stale):
    steps = EditedInEveryRound(matching_versions).stale("default", [MATCH])
    with pytest.raises(StopIteration) as ended:
        while True:
            next(steps)
    assert ended.value.value == stale
