"""Connects clients and the coordinator in memory. A connection keeps the order of its messages."""

import itertools
import time
from collections import deque
from pathlib import Path

from pubsub_cluster.coordinator.transport import frontend
from pubsub_cluster.coordinator.transport.connections import Connections
from pubsub_cluster.coordinator.transport.peers import identity_of, split_identity, take_local_credential
from pubsub_cluster.coordinator.transport.send_backlog import SendBacklog


class Network:
    """The connections, and their faults.

    Attributes
    ----------
    loss_rate, late_rate : float
        The shares of the coordinator's messages that are lost, and that take about `late_s`.
    on_request, on_reply : callable
        Get the identity and each parsed request just before it is handled, or the frames of each message as
        the coordinator sends it.
    on_late_request : callable
        Gets a request instead, if its client has since greeted the coordinator on a newer connection.
    """

    def __init__(self, clock):
        self.clock = clock
        self.latency_s, self.late_s = 100e-6, 1.0
        self.loss_rate = self.late_rate = 0.0
        self.on_request = self.on_reply = lambda identity, message: None
        self.on_late_request = lambda request: None
        self.frontend = None
        self.links = {}
        self._routes = itertools.count(1)

    def connect(self):
        link = Link(self, b"%d" % next(self._routes))
        if not link.is_lost:
            self.links[link.route] = link
        return link

    def disconnect_all(self):
        """End every connection, after the messages that are in transit to it."""
        self.frontend = None
        for link in self.links.values():
            self.clock.at(link.replied_s, link.close)
        self.links = {}


class Link:
    """One connection to one run of the coordinator."""

    def __init__(self, network, route):
        self._network, self._frontend = network, network.frontend
        self.route = route
        self.is_lost = network.frontend is None
        self.inbox = deque()
        self.on_change = lambda: None
        self.requested_s = self.replied_s = 0.0
        self.earlier = None  # the same client's previous connection
        self.is_replaced = self._is_held = False

    def request(self, frames):
        if not self.is_lost:
            clock = self._network.clock
            self.requested_s = max(self.requested_s, clock.now_s + clock.about(self._network.latency_s))
            clock.at(self.requested_s, self._frontend.inbox.append, (self, list(map(bytes, frames))))

    def hold(self, end_s, delay_s):
        """Like a proxy that ends the client's side in `end_s`, and passes on its requests in `delay_s`."""
        clock = self._network.clock
        self._is_held, self.requested_s = True, max(self.requested_s, clock.now_s + delay_s)
        clock.after(end_s, self.close)

    def note_greeting(self):
        link = self
        while (link := link.earlier) is not None:
            link.is_replaced = True

    def reply(self, frames):
        """Return False if the message is lost."""
        network, clock = self._network, self._network.clock
        if clock.chance(network.loss_rate):
            return False
        delay_s = network.late_s if clock.chance(network.late_rate) else network.latency_s
        self.replied_s = max(self.replied_s, clock.now_s + clock.about(delay_s))
        clock.at(self.replied_s, self._arrive, frames)
        return True

    def _arrive(self, frames):
        if self._is_held and self.is_lost:
            return
        self.inbox.append(frames)
        self.on_change()

    def close(self):
        self.is_lost = True
        if not self._is_held:
            self._network.links.pop(self.route, None)
        self.on_change()


class MemoryFrontend(frontend.Frontend):
    """The local socket, with the real parsing and credentials."""

    def __init__(self, network, endpoints, limits, is_valid):
        self._network, self._limits, self._is_valid = network, limits, is_valid
        self.socket = object()
        self.sockets = [self.socket]
        self.inbox = deque()
        self.dropped_replies = 0
        self._multipart_peers = set()
        self.unread = SendBacklog()
        self.connections = Connections()
        Path(endpoints[0].removeprefix("ipc://")).touch()  # clients give up early without the file
        network.frontend = self

    def listen(self, endpoint, server_key, admit_key):
        raise NotImplementedError("TCP needs a real cluster")

    def receive(self, socket):
        until_s = time.monotonic() + frontend.TURN_S
        for _ in range(frontend.MESSAGES_PER_TURN):
            link, frames = self.inbox.popleft()
            identity = identity_of(take_local_credential(frames), link.route)
            for request in frontend._requests_of(frames):
                if getattr(request, "op", None) == "hello":
                    link.note_greeting()
                if link.is_replaced:
                    self._network.on_late_request(request)
                else:
                    self._network.on_request(identity, request)
                yield identity, request
            if time.monotonic() >= until_s or not self.inbox:
                return

    def _transmit(self, identity, frames):
        link = self._network.links.get(split_identity(identity)[1])
        if link is None:
            raise ConnectionError("the peer is gone")
        frames = list(map(bytes, frames))
        if link.is_replaced and b"its client has replaced" in frames[1]:
            return True  # it says nothing about the same request on the newer connection
        self._network.on_reply(identity, frames)
        if not link.reply(frames):
            self.connections.note_loss(identity)
        return True

    def close(self):
        self._network.disconnect_all()


class MemoryTransport:
    """Stands in for the blocking client's sockets. The simulation runs while the client waits."""

    records = tcp = None
    unsent_count = 0

    def __init__(self, network, run_until, endpoint, login):
        self._network, self._run_until = network, run_until
        self._login = [] if login.frame is None else [login.frame]
        self.link = network.connect()
        self._drained = None  # the link whose loss the client has seen

    def reopen(self):
        self.link.close()
        earlier, self.link = self.link, self._network.connect()
        self.link.earlier = earlier

    def send(self, frames):
        self.link.request([*self._login, *frames])

    def wait(self, timeout_s):
        self._run_until(lambda: self.readable, max(timeout_s, 1e-5))
        return {}

    def receive(self):
        if self.link.inbox:
            return self.link.inbox.popleft()
        if self.is_lost:
            self._drained = self.link
        return None

    @property
    def readable(self):
        return bool(self.link.inbox) or (self.is_lost and self._drained is not self.link)

    @property
    def is_lost(self):
        return self.link.is_lost

    def close(self):
        self.link.close()

    def refusal(self):
        return None

    def wake_on(self, descriptor):
        """There is no other thread that could wake this one."""
