"""A connection may take long to come up, and an error says at which step it did not."""

import contextlib
import socket
import sys

import psutil
import pytest
import zmq

from pubsub_cluster import Client, ReplyTimeoutError
from tests.external.network import name_server
from tests.external.network.sites import PORT
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.external, pytest.mark.cluster, pytest.mark.xdist_group("network")]


def start_name_server(site):
    host = site.host()
    host.start(sys.executable, name_server.__file__, host.address, site.address)
    wait_until(lambda: "ready" in host.log, "the name server")
    return host


def test_a_client_connects_while_the_first_name_server_is_down(site):
    """Each look-up then takes the resolver's five seconds."""
    silent, host = site.host(), site.host()
    silent.drop()
    host.use_name_servers(silent.address, start_name_server(site).address)
    site.program(host, endpoint=f"tcp://alerts.test:{PORT}").call(Client.publish, {"n": 1})


def close_during_the_look_up(client):
    """Return whether the look-up outlasts `close`. Its socket to the name server is the only one for UDP."""
    with contextlib.suppress(ReplyTimeoutError):
        client.ping()
    client.close()
    return bool(psutil.Process().net_connections("udp"))


def test_close_does_not_wait_for_a_silent_name_server(site):
    silent, host = site.host(), site.host()
    silent.drop()
    host.use_name_servers(silent.address)
    assert site.program(host, endpoint=f"tcp://alerts.test:{PORT}", timeout_s=1).call(
        close_during_the_look_up
    )


@pytest.mark.parametrize("round_trip_ms", [600, 1000])
def test_a_distant_client_connects_within_the_default_timeout(site, round_trip_ms):
    site.make_queue()
    app = site.program(site.host(round_trip_ms=round_trip_ms))
    for n in range(3):
        app.call(Client.publish, {"n": n})
    assert site.backlog() == 3


def open_a_mute_port(_):
    """Return a port on which the kernel accepts connections, until the program ends."""
    server = socket.create_server(("", 0))
    port = server.getsockname()[1]
    server.detach()
    return port


@pytest.mark.quick
def test_an_error_names_the_step_that_failed(site):
    host, other, firewalled = site.host(), site.host(), site.host()
    host.use_name_servers(start_name_server(site).address)
    firewalled.drop()
    mute_port = site.program(other).call(open_a_mute_port)
    addresses = {
        "name": f"alrets.test:{PORT}",
        "refused the connection": f"{other.address}:{PORT}",
        "did not accept a connection": f"{firewalled.address}:{PORT}",
        "handshake": f"{other.address}:{mute_port}",
    }
    texts = {}
    for step, address in addresses.items():
        error = site.program(host, endpoint=f"tcp://{address}", timeout_s=5).failure(Client.queue_list)
        assert (error.kind, error.code) == ("ReplyTimeoutError", "no_reply")
        assert (f"tcp://[alrets.test]:{PORT}" in error.text) == (step == "name")
        texts[step] = error.text.replace(address, "").replace(address.partition(":")[0], "")
    assert len(set(texts.values())) == len(texts), texts
    for step, text in texts.items():
        assert step in text and "--data" not in text


def test_an_error_names_the_key_of_a_revoked_account(site):
    site.operator.account_revoke(site.account)
    error = site.program(site.host(), timeout_s=5).failure(Client.queue_list)
    assert (error.kind, error.code) == ("AuthenticationError", "unauthenticated")
    assert "key" in error.text and "--data" not in error.text


def test_an_error_names_the_handshake_if_the_credentials_are_from_another_cluster(site):
    credentials = site.credentials | {"server_key": zmq.curve_keypair()[0].decode()}
    error = site.program(site.host(), credentials=credentials, timeout_s=5).failure(Client.queue_list)
    assert (error.kind, error.code) == ("ReplyTimeoutError", "no_reply")
    assert "handshake" in error.text and "--data" not in error.text
