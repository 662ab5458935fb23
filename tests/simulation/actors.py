"""Runs many real clients side by side, as coroutines that the virtual clock resumes."""

import contextlib
import types
from asyncio import CancelledError

from pubsub_cluster.client.operations.calls import Calls
from pubsub_cluster.client.session import Session
from pubsub_cluster.client.transport.credentials import login_for
from pubsub_cluster.protocol.paths import client_endpoint

TIMEOUT_S = 600.0  # longer than a run's faults, so that no request is given up while it may still count


@types.coroutine
def pause(seconds, link=None):
    """Wait so long, or until something happens on the link."""
    yield seconds, link


class Actor:
    """One coroutine. Its exception is raised where the simulation is run."""

    def __init__(self, clock, coroutine):
        self._clock, self.coroutine = clock, coroutine
        self.is_done = False
        self._wait = 0
        clock.after(0.0, self._resume, 0)

    def cancel(self):
        self._wait = None
        if self.coroutine.cr_frame is not None:
            with contextlib.suppress(CancelledError):  # `close` would not unwind asynchronous generators
                self.coroutine.throw(CancelledError())

    def _resume(self, wait):
        if wait != self._wait:
            return
        self._wait = wait = wait + 1
        try:
            seconds, link = self.coroutine.send(None)
        except StopIteration:
            self.is_done = True
            return
        self._clock.after(max(seconds, 1e-6), self._resume, wait)
        if link is not None:
            link.on_change = lambda: self._clock.after(0.0, self._resume, wait)


class ActorSession(Session):
    def __init__(self, cluster, tenant):
        endpoint, self._clock = client_endpoint(cluster.data_dir), cluster.clock
        super().__init__(endpoint, TIMEOUT_S, "unicast", login_for(endpoint, None, None, tenant))
        self.calls = Calls(self, None, None)

    async def pause(self, pause_s):
        await pause(pause_s)

    @property
    def link(self):
        return self._transport.link

    async def ask_again(self, request):
        """Send a finished request once more under its id, as if its reply had been lost."""
        connection = self.connection
        connection._next_id = lambda: request.request_id
        again, _ = connection.submit(request.op, {}, (), self._clock.now_s, TIMEOUT_S)
        del connection._next_id
        again.frames = request.frames
        self._transport.send(again.frames)
        return await self.finish(again)

    def _greeted(self, start_s):
        return self.connection.hello is not None  # it waits for a stopped cluster, too

    async def _pump(self, done, deadline_s):
        while not done():
            if not self._transport.readable:
                await pause(min(self._wake_at_s(), deadline_s) - self._clock.now_s, self._transport.link)
            if self._turn() >= deadline_s:
                break
