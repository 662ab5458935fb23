"""The commands for operators: they start, stop, inspect, tune and back up a cluster, and manage its accounts.

Most modules are named after their command. Read `start` first, because it shows how options become a running
coordinator. `status` is a short example of a command that asks a running cluster.
"""
