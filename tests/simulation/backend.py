"""The coordinator's side of its simulated children, and its poll."""

import select
from collections import deque

from pubsub_cluster.coordinator.transport import backend
from pubsub_cluster.system.cpus import CpuClaims

HEARTBEAT_S = 1.0


class MemoryBackend(backend.Backend):
    """`new_child(key, send)` makes a child, and `wait(find_ready, timeout_s)` runs the simulation."""

    def __init__(self, network, new_child, wait, endpoint, cpus):
        self._clock, self._frontend = network.clock, network.frontend
        self._new_child, self._wait = new_child, wait
        self.socket = object()
        self._inbox = deque()
        self._poller = select.poll()
        self._heartbeat_due_s = self._clock.now_s + HEARTBEAT_S
        self._cpus = CpuClaims([])
        self.children = self._children = {}
        self._due, self._places, self._handlers, self._arguments, self.pinned = {}, {}, {}, {}, {}
        self._low_priority = set()

    def spawn_due(self, now_s):
        for key in [key for key, at_s in self._due.items() if at_s <= now_s]:
            del self._due[key]
            child = self.children[key] = self._new_child(
                key, lambda body, key=key: self._inbox.append((key, body))
            )
            child.work(0.001, child.start)
            if key is not None and key >= 0:
                yield key

    def ended(self, ready):
        found = [key for key, child in self.children.items() if child in ready]
        for key in found:
            del self.children[key]
            self._inbox = deque(one for one in self._inbox if one[0] != key)
            if key in self._handlers:
                self._handlers[key].died()
        return [key for key in found if key not in self._handlers]

    def watch(self, others):
        for other in others:
            if isinstance(other, int):
                self._poller.register(other, select.POLLIN)

    def unwatch(self, sockets):
        """Only descriptors are registered."""

    def poll(self, timeout_ms, now_s):
        return self._wait(
            self._find_ready, min([timeout_ms / 1_000, *(at_s - now_s for at_s in self._due.values())])
        )

    def _find_ready(self):
        ready = dict(self._poller.poll(0))
        if is_heartbeat_due := self._clock.now_s >= self._heartbeat_due_s:
            self._heartbeat_due_s = self._clock.now_s + HEARTBEAT_S
        for child in self.children.values():
            child.wake()
            if not child.is_alive:
                ready[child] = select.POLLIN
            elif is_heartbeat_due and not (child.is_busy or child.is_paused):
                child.heartbeat()
        if self._inbox:
            ready[self.socket] = select.POLLIN
        if self._frontend.inbox:
            ready[self._frontend.socket] = select.POLLIN
        return ready

    def receive(self):
        for _ in range(min(len(self._inbox), backend.MESSAGES_PER_TURN)):
            key, body = self._inbox.popleft()
            if key in self._handlers:
                self._handlers[key].heard(body)
            else:
                yield key, body

    def send(self, child, body, *large):
        if child in self.children:
            self.children[child].inbox.append((body, *large))

    def close(self):
        for child in self.children.values():
            child.kill()
        self.children.clear()
