"""The last step of ``demo flights --serve``: replay the flights for the web console."""

from __future__ import annotations

import itertools
import os
import sys
import threading
import time
import webbrowser
from typing import TYPE_CHECKING

from pubsub_cluster.cli.demo.screen import Screen
from pubsub_cluster.demo.dataset import Flights
from pubsub_cluster.gateway.login_links import new_login_link
from pubsub_cluster.protocol.paths import data_flag

if TYPE_CHECKING:
    from pubsub_cluster.client import Client
    from pubsub_cluster.cluster import Cluster

EVENTS_PER_BATCH = 2_000
BUSY_SHARE = 0.25
"""Of the time, a batch is in flight. The rate thus follows the cluster's speed without occupying the host."""


def replay(cluster: Cluster, client: Client, flights: Flights, screen: Screen) -> None:
    """Open the console and publish the flights in a loop, until interrupted."""
    link = new_login_link(cluster.data_dir, cluster.started["http"]["url"])
    screen.step("Console", "replaying the flights until you press Ctrl-C.")
    screen.verbatim(f"open {link}")
    screen.verbatim(f"the link works once; for another: pubsub-cluster login {data_flag(cluster.data_dir)}")
    # Without a display, `webbrowser` would start a text browser in this terminal.
    if sys.stdout.isatty() and (os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")):
        threading.Thread(target=webbrowser.open, args=[link], daemon=True).start()
    for first in itertools.cycle(range(0, len(flights), EVENTS_PER_BATCH)):
        started_s = time.monotonic()
        client.publish(flights.batch(slice(first, first + EVENTS_PER_BATCH)), answer="none")
        time.sleep(min(1.0, (time.monotonic() - started_s) * (1 / BUSY_SHARE - 1)))
