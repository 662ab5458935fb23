"""Commands that prepare data, build layouts and match events on Spark.

Start with `command`.
"""
