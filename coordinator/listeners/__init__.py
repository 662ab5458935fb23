"""Turns matches into notifications for each owner, and sends them to the connections that are listening.

This *live* delivery stores nothing and never waits for a slow listener, so it can lose notifications. Each
owner's notifications are therefore numbered consecutively, which lets the client detect a loss. Notifications
that must not be lost go through `coordinator.queues` instead.

Start with `notifications`, which groups the matches, and then read `dispatcher`, which sends them.
"""
