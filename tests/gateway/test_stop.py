"""What open requests get when the gateway stops."""

import json
import os
import signal

import pytest

from pubsub_cluster import Cluster
from tests.support.clusters import wait_until
from tests.support.gateways import listening, raw_request, raw_response, tenant_client, waiting_receive

pytestmark = pytest.mark.cluster


def test_open_requests_finish_or_get_a_problem(capfd: pytest.CaptureFixture[str]) -> None:
    with (
        Cluster(http="127.0.0.1:0", pin=False) as served,
        tenant_client(served) as http,
        served.client() as client,
        raw_request(http, "POST", "/v1/events", length=2) as finishing,
        raw_request(http, "POST", "/v1/events", length=2) as stalled,
        listening(http, owner="ann") as events,
    ):
        assert next(events).kind == "ready"
        http.put("/v1/queues/q").raise_for_status()
        waiting = waiting_receive(http, "q")
        os.kill(client.status()["http"]["pid"], signal.SIGTERM)
        assert next(events).kind == "reconnect"
        finishing.sendall(b"{}")
        assert json.load(raw_response(finishing))["event_count"] == 1
        with waiting:
            assert json.load(raw_response(waiting)) == {"items": []}
        response = raw_response(stalled)
        assert (response.status, response.headers["retry-after"]) == (503, "1")
        assert response.headers["content-type"] == "application/problem+json"
        assert "stopping" in json.load(response)["detail"]
        wait_until(lambda: client.status()["http"]["restarts"] == 1, "the gateway has exited")
    log = capfd.readouterr().err
    assert "Traceback" not in log and "ERROR" not in log
