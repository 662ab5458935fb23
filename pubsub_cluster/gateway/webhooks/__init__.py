"""Posts the notifications of queues that have a webhook, from a process of its own.

The process consumes from queues by leases, as other consumers do. The queue therefore keeps a notification
until it is settled, even if this process dies. Start with `process`, which runs a sender for each queue with
a backlog, and then read `sender`.
"""
