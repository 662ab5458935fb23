"""An update ignores read-only members only if it is a description that is sent back."""

from typing import Any

import pytest

from pubsub_cluster import CallerError, Engine


@pytest.mark.parametrize("member", [{"state": "active"}, {"revision": 9}, {"set": "other"}, {"handle": 2}])
def test_an_update_refuses_a_member_that_it_would_ignore(member: dict[str, Any]) -> None:
    engine = Engine()
    engine.subscribe("n = 1", id="a", enabled=False)
    [result] = engine.update_many([{"id": "a", "metadata": {"x": 1}} | member], strict=False)
    assert isinstance(result, Exception)
    with pytest.raises(CallerError):
        engine.update("a", metadata={"x": 1}, **member)
    description = engine.describe("a")
    assert description.pop("owner") == "default" and description["metadata"] is None
    engine.update_many([description | {"enabled": True}])
    assert engine.match({"n": 1}) == ["a"]
