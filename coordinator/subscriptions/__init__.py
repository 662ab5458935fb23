"""Takes changes of subscriptions through validation and the commit, and applies them to the catalogue.

A change first becomes durable, then visible to matching, and is acknowledged last. So no event matches a rule
that a crash could take back, and a batch that is published after the acknowledgement sees the change. The
work is done in short slices, so that a bulk load does not hold up events.

Start with `pubsub_cluster.registry`, which validates changes for `Engine` too, and then read `change_queue`.
"""
