"""Sends an event once to a whole group of listeners, instead of pushing it to each listener.

The tuner forms the groups from owners with similar interests. An interested owner whom a group does not cover
still gets a push, so outdated groups lose no notification. Multicast saves the coordinator's time but costs
the listeners more, so it is used only if the operator sets ``multicast_threshold``.

Start with `sender`.
"""
