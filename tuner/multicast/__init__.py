"""Clusters subscribers with similar interests into multicast groups.

The coordinator can then send an event once to a whole group, but members without a matching subscription have
to discard it. To keep that waste small, the event space is divided into a grid, and cells that interest
nearly the same owners get the same group.

Start with `groups`.
"""
