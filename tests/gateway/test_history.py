"""The routes that `test_replies.py` leaves out answer truly on a cluster with a history."""

import json

import pytest

from pubsub_cluster.gateway.api import operations
from pubsub_cluster.gateway.console import routes
from tests.support.gateways import tenant_client
from tests.support.history import ODD, has
from tests.support.history import history as history

TRIAL = {"event": json.dumps({"price": 101, "note": "other"})}
# A request, its JSON body, and a part of the answer (see `has`). They are sent in this order.
STEPS = [
    ("GET /healthz", None, {"alive": True}),
    ("GET /readyz", None, {"ready": True}),
    ("GET /metrics", None, lambda text: 'queue_dead_letters{queue="mail",tenant="default"} 2.0' in text),
    ("GET /console/overview", None, {"status": {"subscriptions": 957}, "health": {"verdict": bool}}),
    ("GET /console/tail?id=cheap", None, {"events": []}),
    ("GET /console/search?query=note", None, {"items": [{"id": f"odd{ODD}", "matches": 3}]}),
    ("GET /console/most-matched", None, {"items": [{"id": "high", "matches": 3}]}),
    ("GET /console/queues", None, {"items": [{"name": "mail", "dead_letters": 2}]}),
    ("GET /console/queue?name=hook", None, {"dead_letters": [{"sequence": 2, "error": "HTTP 422"}]}),
    ("GET /console/active?name=alarms", None, {"items": [{"id": "hot", "owner": "eve"}]}),
    ("GET /console/waiting?name=daily&owner=ann", None, {"items": [{"sequence": 5, "owner": "ann"}]}),
    ("GET /console/queue-subscriptions?name=alarms", None, {"is_complete": True}),
    ("GET /console/at-stake?id=hot", None, {"alarms": 1, "is_complete": True}),
    ("GET /console/queue-settings?name=daily", None, {"stored": {"digest_s": 86_400}}),
    ("POST /console/preview", {"text": "price > 101"}, {"match_count": 2}),
    ("POST /console/matches", TRIAL, {"count": 1, "items": [{"queues": [{"waits_for": "digest"}]}]}),
    ("POST /console/nearest", TRIAL | {"query": "note"}, {"misses": [{"id": f"odd{ODD}", "misses": 1}]}),
    ("POST /console/draft", {"id": "new", "text": "n = 1"}, {"id": "new"}),
    ("PUT /console/draft", {"id": "new", "text": "n = 2"}, {"id": "new"}),
    ("GET /console/draft?id=new", None, {"text": "n = 2", "state": "active"}),
    ("DELETE /console/draft?id=new", None, {"id": "new"}),
    ("GET /console/search?query=new", None, {"items": []}),
    ("DELETE /console/session", None, {"is_revoked": False}),
]  # fmt: skip


def test_every_route_outside_v1_has_an_entry():
    served = [*routes.router.routes, *operations.router.routes]
    names = {f"{method} {one.path}" for one in served for method in one.methods if "/v1/" not in one.path}
    assert names == {request.partition("?")[0] for request, _, _ in STEPS}


@pytest.mark.cluster
def test_every_route_outside_v1_answers_truly(history):
    wrong = []
    with tenant_client(history.cluster, "default") as http:
        for request, body, part in STEPS:
            response = http.request(*request.split(), json=body)
            if not (response.is_success and has(response.text if callable(part) else response.json(), part)):
                wrong.append(f"{request}: {response.status_code}; expected {part}\n{response.text}")
    assert not wrong, "\n".join(wrong)
