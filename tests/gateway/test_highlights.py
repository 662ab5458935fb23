"""`POST /v1/highlight`."""

import pytest

from pubsub_cluster import LimitError, Limits, Schema, excerpt, highlight
from pubsub_cluster.gateway.api import highlights
from tests.support.gateways import tenant_client

pytestmark = pytest.mark.xdist_group("gateway")
BODY = {"expr": "oil", "dialect": "search", "event": {"t": ["gas", "😀 Oil <😀> oil"]}}


def test_a_queue_item_is_highlighted_with_the_offsets_of_javascript(http):
    http.put("/v1/queues/mail", json={"include": ["expr"]}).raise_for_status()
    http.put("/v1/subscriptions/s", json={"expr": "oil", "dialect": "search"}).raise_for_status()
    http.post("/v1/events", json=BODY["event"]).raise_for_status()
    [item] = http.post("/v1/queues/mail/receive", json={}).json()["items"]
    found = http.post("/v1/highlight", json={"expr": item["expr"], "event": item["event"]}).json()
    assert found["highlights"] == [
        {"attribute": "t", "start": at, "end": at + 3, "path": ["t", 1]} for at in (3, 12)
    ]
    assert found["excerpts"] == {"t": excerpt(item["event"], highlight(item["expr"], item["event"]))}


@pytest.mark.parametrize(
    ("role", "owner", "status"),
    [("publisher", None, 403), ("subscriber", "ann", 200), ("operator", None, 200)],
)
def test_roles(served, role, owner, status):
    with tenant_client(served, roles=[role], owner=owner) as http:
        assert http.post("/v1/highlight", json=BODY).status_code == status


def test_bad_input_is_refused_and_a_reply_is_bounded(http):
    for bad in {"tag": "b x"}, {"dialect": "sq"}, {"expr": [1]}, {"expr": None}, {"passages": 0}:
        assert http.post("/v1/highlight", json=BODY | bad).status_code == 422
    found = http.post("/v1/highlight", json=BODY | {"event": {"t": "oil " * 10_001}}).json()
    assert (len(found["highlights"]), found["complete"]) == (10_000, False)


def test_the_time_is_bounded(monkeypatch):
    monkeypatch.setattr(highlights, "TIME_LIMIT_S", 0)
    with pytest.raises(LimitError, match="shorter texts"):
        highlights._highlighted(highlights.HighlightRequest(**BODY), Schema(), Limits())
