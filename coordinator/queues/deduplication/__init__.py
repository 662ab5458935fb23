"""Keeps queues that have a ``key`` or a ``cooldown_s`` from reporting the same alert again and again.

Such a queue remembers an *alert* for each key and subscription that has matched. The rules that decide which
matches are reported are in `pubsub_cluster.alerts`, and do no I/O, so that Spark streams can share them. The
alerts are stored by `store.state`. This package connects the two: it looks up the alerts of a publication's
keys, has the decision made, and hands the changed alerts on to be committed with the notifications.

Start with `alert_state`.
"""
