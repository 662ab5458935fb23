"""Defines a queue, and receives and acknowledges its items."""

from pathlib import Path

from pubsub_cluster.protocol.queues import whole_settings

ROOT = Path(__file__).parents[2]


def put_whole(client, name, **settings):
    """Put a queue, and reset the settings that are omitted."""
    return client.queue_put(name, **whole_settings(settings))


def drain(client, name, wait_s=0):
    found = []
    while items := client.queue_receive(name, max=1_000, wait_s=wait_s):
        found += items
        client.queue_ack(name, items)
    return found
