"""The commands ``match``, ``check`` and ``explain``, with which users try rules on events.

They evaluate the rules in their own process, so they work without a cluster. Start with `match`, which runs
rules over files by means of `pubsub_cluster.file_matching`.
"""
