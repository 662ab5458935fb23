"""Drains a queue after a failure."""


def drain(client, name="q", wait_s=0):
    found = []
    while items := client.queue_receive(name, wait_s=wait_s):
        found += items
        client.queue_ack(name, items)
    return found
