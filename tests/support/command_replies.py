"""Sends a command on a new connection."""

from pubsub_cluster.protocol.messages import Op

READS = {
    Op.HELLO, Op.PING, Op.WHOAMI, Op.DESCRIBE, Op.LIST, Op.SETS, Op.SAMPLE, Op.SEARCH, Op.HISTORY, Op.TAIL,
    Op.STATUS, Op.STATS, Op.JOB, Op.CHANGES, Op.ROWS, Op.ORDERS, Op.EXPLAIN, Op.PREVIOUS,
}  # fmt: skip


def ask_on_new_connection(cluster, frames):
    link = cluster.network.connect()
    link.request(frames)
    assert cluster.run_until(lambda: link.inbox)
    link.close()
    return link.inbox.popleft()
