"""The parts of a Spark stream around the matching: its sources, its outputs and its checkpoint.

Spark replays a micro-batch after a crash, and the replay must give the same result. Start with `records`,
which stores what that needs. `files` and `kafka` supply events, and `sinks` writes results. `pipeline.source`
lets Spark publish to a running cluster and read its notifications.
"""
