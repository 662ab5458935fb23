"""Heartbeats let an idle listener distinguish a quiet cluster from a dead one."""

import math
from collections.abc import Callable

from pubsub_cluster.client.notifications import ListenKey
from pubsub_cluster.client.transport.connection import NOTHING, Connection, Instructions
from pubsub_cluster.protocol.messages import ALL_OWNERS

# Interval between probes, which also detect a restart.
HEARTBEAT_S = 2.0
# How long a probe may go unanswered before `on_silence` is called.
SILENCE_REPORTED_S = HEARTBEAT_S
# The interval starts at the probe's reply; this slack keeps a punctual check from being too early.
HEARTBEAT_FRACTION = 0.75  # of `HEARTBEAT_S`


class HeartbeatMonitor:
    """The heartbeat state of one listener. Does no I/O.

    Parameters
    ----------
    connection : Connection
    key : (str, str or None)
        The listener's owner and durable name.
    timeout_s : float
        A probe unanswered for this long is an error, unless `on_silence` is given.
    on_silence, on_return : callable or None
        Called once at the start and the end of each outage.
    """

    def __init__(
        self,
        connection: Connection,
        key: ListenKey,
        timeout_s: float,
        on_silence: Callable[[], None] | None,
        on_return: Callable[[], None] | None = None,
    ) -> None:
        self._connection = connection
        self._key = key
        self._timeout_s = timeout_s
        self._on_silence = on_silence
        self._on_return = on_return
        self._looked_s = -math.inf
        self._asked_s = math.inf  # time of the first unanswered probe
        self._reported = False

    def look(self, now_s: float) -> Instructions:
        """Return the probe to send, if one is due. Call at least every `HEARTBEAT_S` while waiting.

        Raises
        ------
        ReplyTimeoutError
            A probe went unanswered for `timeout_s`.
        PubSubError
            The cluster rejected the listener after a restart.
        """
        error = self._connection.listen_errors.pop(self._key, None)
        if error is not None:
            raise error
        is_back = now_s - self._looked_s > 2 * HEARTBEAT_S  # the caller was not polling
        is_heard = self._connection.alive_at_s >= self._asked_s
        if is_back or is_heard:
            self._asked_s = math.inf
        if is_heard and self._reported:
            self._reported = False
            if self._on_return is not None:
                self._on_return()
        self._looked_s = now_s
        silence_s = now_s - self._asked_s  # negative if no probe is out
        if self._on_silence is not None:
            if silence_s >= SILENCE_REPORTED_S and not self._reported:
                self._reported = True
                self._on_silence()
        elif silence_s >= self._timeout_s:
            self._looked_s = -math.inf  # the next wait gets a full timeout
            whom = "all owners" if self._key[0] == ALL_OWNERS else f"`{self._key[0]}`"
            raise self._connection.no_reply(f"the cluster stopped responding while listening for {whom}")
        if (
            now_s - self._connection.greeted_at_s < HEARTBEAT_FRACTION * HEARTBEAT_S
        ):  # only `hello` replies count
            return NOTHING
        self._asked_s = min(self._asked_s, now_s)
        return self._connection.probe(now_s)
