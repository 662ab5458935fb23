"""Connects queues that have a ``key`` or a ``cooldown_s`` to the decision and to the stored state.

Start at `alert_state`. The rules are in `pubsub_cluster.alerts`, and the storage is in `store.state`.
"""
