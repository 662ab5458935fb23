"""Gives stored notifications to their consumers, and finds or erases the notifications of one owner.

The consumers of a named queue ask for notifications and get them under a lease (`consumers`). A durable
receiver has its notifications pushed to it (`sender`). Nothing on disk is indexed by owner, because every
publication would then need one write for each owner. So `searches` and `erasure` may have to read the
backlog.

Import from the submodules; the package exports nothing.
"""
