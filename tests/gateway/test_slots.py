"""No tenant or owner takes all of the gateway's streams and waits."""

import contextlib

import pytest

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.gateway.http.slots import Slots


def test_each_party_leaves_room_for_the_next_and_gives_its_slots_back() -> None:
    slots = Slots(100, "too many streams", "Close some.")
    parties = [
        ("acme", "ann", 64, "for this owner"),
        ("acme", None, 16, "in this tenant"),
        ("default", "bob", 16, "for this owner"),
        ("default", None, 4, "too many streams"),
    ]
    for _ in range(2):
        with contextlib.ExitStack() as held:
            for tenant, owner, count, reason in parties:
                for _ in range(count):
                    held.enter_context(slots.hold({"tenant": tenant, "owner": owner}))
                with pytest.raises(BusyError, match=reason):
                    held.enter_context(slots.hold({"tenant": tenant, "owner": owner}))
