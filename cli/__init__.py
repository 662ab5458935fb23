"""The `pubsub-cluster` command: parse arguments, call the library, print.

Start with `main`.
"""
