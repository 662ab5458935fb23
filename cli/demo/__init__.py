"""The command ``demo flights``, which matches a year of flights against generated alerts.

The demo is an ordinary client of a real cluster, so it shows what a user's own program can do. Start with
`run`, which lists the steps. The flights and alerts come from `pubsub_cluster.demo`.
"""
