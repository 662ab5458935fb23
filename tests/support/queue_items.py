"""Receives and acknowledges a queue's items."""

from pathlib import Path

ROOT = Path(__file__).parents[2]


def drain(client, name, wait_s=0):
    found = []
    while items := client.queue_receive(name, max=1_000, wait_s=wait_s):
        found += items
        client.queue_ack(name, items)
    return found
