"""The commands that move data through a running cluster: they subscribe, publish, listen and consume.

They reach the cluster through the Python client, and read files with `pubsub_cluster.readers`. Start with
`publish` for events and `load` for subscriptions.
"""
