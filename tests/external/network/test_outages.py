"""Dead connections are replaced, and what is resent after an outage is still true."""

import asyncio
import contextlib
import re
import time
from pathlib import Path

import pytest

from pubsub_cluster import AsyncClient, Client, ReplyTimeoutError
from tests.external.network.hosts import ROOT
from tests.external.network.sites import OUTAGE_S, WAIT_S_MAX
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.external, pytest.mark.cluster, pytest.mark.xdist_group("network")]
RECOVERY_S_MAX = 20  # five times what it should take; the kernel alone needs a quarter of an hour
LEASE_S = 5
REMEMBERED_BATCHES = 4096  # by count alone


def publish_until_confirmed(client):
    end_s = time.monotonic() + RECOVERY_S_MAX
    while time.monotonic() < end_s:
        with contextlib.suppress(ReplyTimeoutError):
            client.publish({"n": 1})
            return True
    return False


@pytest.mark.parametrize("timeout_s", [1, 2, 10])
@pytest.mark.quick
def test_a_forgotten_connection_is_replaced_whatever_the_timeout(site, timeout_s):
    host = site.host()
    app = site.program(host, timeout_s=timeout_s)
    assert app.call(publish_until_confirmed)
    host.forget_connections()
    assert app.call(publish_until_confirmed)


def publish_under_a_deadline(_, options):
    async def publish():
        async with AsyncClient(**options) as client:
            await client.publish({"n": 0})
            await asyncio.to_thread(wait_until, Path("forgotten").exists, "the fault")
            for _ in range(RECOVERY_S_MAX):
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(client.publish({"n": 1}), 1)
                    return True
            return False

    return asyncio.run(publish())


def test_a_forgotten_connection_is_replaced_although_every_call_is_cancelled(site):
    site.make_queue()
    host = site.host()
    app = site.program(host)
    app.begin(publish_under_a_deadline, app.options)
    wait_until(site.backlog, "the first event")
    host.forget_connections()
    (host.folder / "forgotten").touch()
    assert app.result()


def take(client, queue, wait_s=1):
    items = client.queue_receive(queue, wait_s=wait_s, lease_s=LEASE_S)
    client.queue_ack(queue, items)
    return [item.state for item in items]


def test_a_resent_receive_returns_no_lease_that_has_ended(site):
    site.make_alarm()
    site.local.publish({"room": "cellar", "celsius": 9})
    host = site.host()
    cut_off, handled = site.connected_program(host, timeout_s=WAIT_S_MAX), []

    def has_cleared():
        handled.extend(take(site.local, "alarms"))
        return "cleared" in handled

    with host.outage(outward=None):
        cut_off.begin(take, "alarms")
        wait_until(lambda: site.local.queue_get("alarms")["leased"], "the lease")
        site.local.publish({"room": "cellar", "celsius": 5})
        wait_until(has_cleared, "the end of the alarm")
    assert handled + cut_off.result() == ["matched", "cleared"]


def test_a_retry_does_not_notify_twice_on_a_busy_tenant(site):
    site.make_queue()
    host = site.host()
    app = site.connected_program(host, timeout_s=WAIT_S_MAX)
    with host.outage(6, outward=None):  # long enough for the client to reconnect and resend
        app.begin(Client.publish, {"n": 1})
        assert len(take(site.local, "mail", wait_s=20)) == 1
        for number in range(REMEMBERED_BATCHES + 100):
            site.local.publish_soon({"other": number}, answer="none")
        site.local.flush()
    app.result()
    assert take(site.local, "mail") == []


def run_the_durable_loop_of_the_guide(client):
    """Return the numbers of the events that it has mailed, up to the event 1."""
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/delivery.md").read_text(), re.DOTALL)
    [loop] = [block for block in blocks if "send_mail" in block]
    mailed = []

    def send_mail(notification):
        mailed.append(notification.event["n"])
        Path("mailed").touch()
        if mailed[-1] == 1:
            raise SystemExit

    with contextlib.suppress(SystemExit):
        exec(loop, {"client": client, "send_mail": send_mail})
    return mailed


def test_the_durable_loop_of_the_guide_survives_an_outage(site):
    site.local.subscribe("n >= 0", owner="ann")
    site.local.listen("ann", durable="mailer").close()
    site.local.publish({"n": 0})
    host = site.host()
    app = site.program(host)
    app.begin(run_the_durable_loop_of_the_guide)
    wait_until((host.folder / "mailed").exists, "the first mail")
    with host.outage(OUTAGE_S + 5):
        site.local.publish({"n": 1})
    assert app.result() == [0, 1]
