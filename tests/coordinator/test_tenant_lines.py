"""Each tenant's deliveries stay in order, and hold up no other tenant's."""

import math

import pytest

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator import tenant_lines
from pubsub_cluster.coordinator.tenant_lines import WAITING_SIZE_BYTES_MAX, TenantLines


def test_tenants_take_turns_and_each_keeps_its_order(monkeypatch):
    monkeypatch.setattr(tenant_lines, "WORK_S", 0)
    lines, done, disk = TenantLines(lambda _: False), [], []

    def steps(name, *conditions):
        yield from conditions
        done.append(name)

    lines.add("a", steps("storm", *[None] * 50, lambda: disk), 2 * WAITING_SIZE_BYTES_MAX)
    lines.check_room("a")
    lines.add("a", steps("next"), WAITING_SIZE_BYTES_MAX)
    with pytest.raises(BusyError):
        lines.check_room("a")
    lines.add("b", steps("neighbour", None), 0)
    for turn_count in (4, 100):
        for _ in range(turn_count):
            lines.work()
        assert done == ["neighbour"]
    assert lines.wait_s(0) == math.inf
    disk.append("written")
    while not lines.wait_s(0):
        lines.work()
    assert done == ["neighbour", "storm", "next"] and not lines
