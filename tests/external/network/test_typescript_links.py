"""The TypeScript client on the same links, through the gateway."""

import shutil
import time

import pytest

from tests.external.network.hosts import ROOT
from tests.external.network.programs import Program
from tests.external.network.sites import OUTAGE_S, let_old_requests_arrive

SOURCE = ROOT / "clients" / "typescript"
PROGRAM = ROOT / "tests/external/network/typescript_program.mjs"
TSC = SOURCE / "node_modules" / ".bin" / "tsc"
pytestmark = [
    pytest.mark.external,
    pytest.mark.cluster,
    pytest.mark.xdist_group("network"),
    pytest.mark.skipif(not (shutil.which("node") and TSC.exists()), reason="needs `make node-modules`"),
]
RECOVERY_S_MAX = 30


def start(site, host, **options):
    (host.folder / "package.json").write_text('{"type": "module"}')
    host.run(TSC, "--project", SOURCE, "--noCheck", "--declaration", "false", "--outDir", "client")
    command = ["node", PROGRAM, host.folder / "client/index.js"]
    return Program(host, command, {"url": site.url, "token": site.credentials["token"]} | options)


def test_typescript_publishes_and_receives_on_a_slow_link(site):
    site.make_queue()
    host = site.host(mbit=2.8)
    app = start(site, host)
    with host.crossing_once(2000 * 1000):
        app.call("publishListings", 2000)
    with host.crossing_once(2000 * 1200):  # with the other fields of an item
        assert app.call("receive", 2000) == [1] * 2000


def test_typescript_sends_and_listens_on_a_slow_and_distant_link(site):
    site.local.subscribe("n >= 0", owner="ann")
    app = start(site, site.host(mbit=1.4, round_trip_ms=1000))
    app.call("listen")
    app.call("sendListings", 600)
    assert app.call("read", 600) == list(range(600))


@pytest.mark.parametrize("options", [{"timeoutMs": 1000}, {}], ids=["short timeout", "default timeout"])
def test_typescript_replaces_a_forgotten_connection(site, options):
    site.make_queue()
    host = site.host()
    app = start(site, host, **options)
    app.call("publish", {"n": 0})
    app.call("publish", {"n": 1})  # so that `fetch` has all the connections that it would take turns with
    host.forget_connections()
    began_s = time.monotonic()
    app.call("publish", {"n": 2})
    assert time.monotonic() - began_s < RECOVERY_S_MAX
    assert site.backlog() == 3


def test_typescript_resumes_a_stream_on_a_forgotten_connection(site):
    site.local.subscribe("n >= 0", owner="ann")
    host = site.host()
    app = start(site, host)
    app.call("listen")
    host.forget_connections()
    site.publish_listings(3)
    assert app.call("read", 3) == [0, 1, 2]


def test_typescript_opens_no_alarm_for_a_reading_that_it_has_given_up(site):
    site.make_alarm()
    host = site.host()
    sensor = start(site, host, timeoutMs=5000, retryForMs=0)
    sensor.call("sendReading", 4)
    with host.outage(OUTAGE_S):
        sensor.failure("sendReading", 9)
    sensor.call("sendReading", 5)
    let_old_requests_arrive(host)
    assert list(site.local.queue_active("alarms")) == []


def test_typescript_protects_an_edit_from_a_late_one_with_if_match(site):
    """Without the condition the late edit would win: `fetch` cannot discard it."""
    host = site.host()
    app = start(site, host, timeoutMs=5000, retryForMs=0)
    condition = {"ifMatch": app.call("put", "cheap", {"expr": "price < 100", "owner": "ann"})["etag"]}
    with host.outage(OUTAGE_S):
        app.failure("put", "cheap", {"expr": "price < 200"}, condition)
    app.call("put", "cheap", {"expr": "price < 300"})
    let_old_requests_arrive(host)
    assert [rule.expression for rule in site.local.subscriptions()] == ["price < 300"]
