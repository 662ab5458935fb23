"""Of the rules that share a slow test, the one that the events needed it for is blamed."""

import pytest

from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.workers.deadline_cause import first_reached
from tests.support.tenant_rules import Rules


@pytest.mark.parametrize("tenant", ["default", "shop"])
@pytest.mark.parametrize("clauses_max", [1, 64], ids=["programs", "clauses"])
@pytest.mark.parametrize(("value", "row"), [(0, 0), (2, 2), (7, None)])
def test_the_rule_whose_other_conditions_hold_is_chosen(tenant, clauses_max, value, row):
    texts = [f"(s = {number} OR u = {number}) AND t MATCHES 'a.*b?c'" for number in range(3)]
    rules = Rules([(tenant, text) for text in texts], 0, clauses_max)
    payload = payload_from_documents("json", [b'{"s": %d, "t": "ac"}' % value])
    raw = rules.engine.read(*payload[:2], rules.counts).raw
    assert first_reached(rules.engine._catalogue, range(3), raw, lambda one: one.attribute == "t") == row
