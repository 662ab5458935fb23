"""Matches one input on Spark: the driver plans the tasks, and Python workers run the engine.

Tasks are plain functions over Arrow batches, so they can be tested without Spark. Start with `job` for the
driver's side and `task` for the workers' side. `feeds` brings the events to the workers, and `engine` matches
them.
"""
