"""Looks after published batches, from their acceptance to their replies.

`intake` validates a request and makes a *publication* of it. A batch has a fixed cost far above that of
matching one event, so `publish_queue` combines small publications into one batch. `batches` puts the payload
where workers can read it, and turns their result into replies and notifications. Batches finish in any order,
so `publisher_order` restores each publisher's order for the queues that depend on it.

`coordinator.handlers.publish` drives these steps. Start with `batches`.
"""
