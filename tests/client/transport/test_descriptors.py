"""ZeroMQ reports a connection's descriptor by its number, which may be the application's by then."""

import contextlib
import fcntl
import os
import socket
import subprocess
import sys

import pytest

from pubsub_cluster.client.transport.sockets import Transport
from tests.support.clusters import wait_until
from tests.support.proxy import LOOPBACK

LOCK = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB)"


def peer_port(descriptor):
    with contextlib.suppress(OSError):
        view = socket.socket(fileno=descriptor)
        try:
            return view.getpeername()[1] if view.family == socket.AF_INET else None
        finally:
            view.detach()
    return None


class Link:
    """A transport that is connected, but has not yet read its monitor."""

    def __init__(self, stack):
        self.stack, server = stack, stack.enter_context(socket.create_server((LOOPBACK, 0)))
        self.port, self.copy = server.getsockname()[1], os.dup
        self.transport = Transport(f"tcp://{LOOPBACK}:{self.port}")
        self.far_end = stack.enter_context(server.accept()[0])
        self.far_end.recv(1)  # the greeting, which follows the monitor's event
        (self.number,) = [one for one in map(int, os.listdir("/dev/fd")) if peer_port(one) == self.port]

    def end_and_reuse_number(self, descriptor):
        self.far_end.close()
        wait_until(lambda: not os.path.exists(f"/dev/fd/{self.number}"), "ZeroMQ's close")
        assert fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, self.number) == self.number
        self.stack.callback(os.close, self.number)

    def give_up_and_close(self):
        self.transport.refusal()  # it reads the monitor
        self.transport.tcp.discard_at_close(True)
        self.transport.close()


@pytest.fixture
def link(monkeypatch):
    with contextlib.ExitStack() as stack:
        link, link.copied = Link(stack), []
        stack.enter_context(monkeypatch.context()).setattr(
            os, "dup", lambda number: link.copied.append(link.copy(number)) or link.copied[-1]
        )
        yield link


@pytest.fixture(params=["before the first call", "just before the copy"])
def reuse(request, link):
    def arrange(descriptor):
        def reuse_and_copy(number):
            link.end_and_reuse_number(descriptor)
            return copy(number)

        if request.param == "before the first call":
            link.end_and_reuse_number(descriptor)
        else:
            copy, link.copy = link.copy, reuse_and_copy
        link.give_up_and_close()
        assert len(link.copied) == (request.param == "just before the copy")

    return arrange


def test_a_file_keeps_its_lock(link, reuse, tmp_path):
    with open(tmp_path / "site.sqlite", "w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        reuse(file.fileno())
        other = subprocess.run([sys.executable, "-c", LOCK, file.name], capture_output=True, text=True)
        assert "BlockingIOError" in other.stderr
    for copy in link.copied:
        os.close(copy)


def test_another_socket_keeps_its_options(reuse):
    def options():
        return database.getsockopt(socket.SOL_SOCKET, socket.SO_LINGER, 8), os.get_blocking(database.fileno())

    with socket.socket() as database:
        before = options()
        socket.setdefaulttimeout(5)  # Python then makes each socket that it wraps non-blocking
        try:
            reuse(database.fileno())
        finally:
            socket.setdefaulttimeout(None)
        assert options() == before


def test_the_clients_own_connection_is_reset_if_a_request_was_given_up(link):
    link.give_up_and_close()
    with pytest.raises(ConnectionResetError):
        while link.far_end.recv(1_000):
            pass
